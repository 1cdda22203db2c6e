package transport

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/internal/retry"
)

// A fake is a transport with one peer, which it dials with a given delay and result.
type fake struct {
	Transport
	delay time.Duration
	err   error

	mu        sync.Mutex
	connected bool
	sent      []byte // the first byte of each message
}

func (f *fake) Close() error                   { return nil }
func (f *fake) Stats() Stats                   { return Stats{} }
func (f *fake) Reachable(*i2p.RouterInfo) bool { return f.err != ErrNoAddress }

func (f *fake) Connect(ctx context.Context, _ *i2p.RouterInfo) error {
	if !retry.Sleep(ctx, f.delay) {
		return ctx.Err()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.connected = f.err == nil
	return f.err
}

func (f *fake) Remote(i2p.Hash) (netip.Addr, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return netip.Addr{}, f.connected
}

func (f *fake) SendConnected(_ i2p.Hash, m i2np.Message) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.sent = append(f.sent, m.Body[0])
	return nil
}

func TestFallback(t *testing.T) {
	const second = time.Second
	for name, test := range map[string]struct {
		transports [2]*fake
		winner     int
		took       time.Duration
	}{
		"both work":           {[2]*fake{{delay: second}, {}}, 0, second},
		"first is refused":    {[2]*fake{{err: ErrRefused}, {delay: second}}, 1, second},
		"first hangs":         {[2]*fake{{delay: time.Hour}, {delay: second}}, 1, fallbackDelay + second},
		"first is unlisted":   {[2]*fake{{err: ErrNoAddress}, {delay: second}}, 1, second},
		"only the slow works": {[2]*fake{{delay: 5 * second}, {err: ErrRefused}}, 0, 5 * second},
	} {
		synctest.Test(t, func(t *testing.T) {
			x := NewMux(func(i2p.Hash, error) { t.Errorf("%s: unexpected failure callback", name) }, test.transports[0], test.transports[1])
			defer x.Close()
			peer, body, start := &i2p.RouterInfo{}, []byte{0}, time.Now()
			send := func() error {
				body[0]++
				return x.Send(peer, i2np.New(i2np.TypeData, body))
			}
			err := errors.Join(send(), send(), x.Connect(t.Context(), peer), send())
			if got := test.transports[test.winner].sent; err != nil || !slices.Equal(got, []byte{1, 2, 3}) || time.Since(start) != test.took {
				t.Errorf("%s: sent %v after %v, error %v; want [1 2 3] after %v", name, got, time.Since(start), err, test.took)
			}
		})
	}
}

func TestFailureIsReportedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failures := make(chan error, 9)
		x := NewMux(func(_ i2p.Hash, err error) { failures <- err }, &fake{delay: time.Second, err: ErrRefused}, &fake{err: ErrRefused})
		defer x.Close()
		for x.Send(&i2p.RouterInfo{}, i2np.Message{}) != ErrFull {
		}
		if time.Sleep(time.Minute); len(failures) != 1 || x.Stats().Dropped != maxWaiting {
			t.Errorf("%d failures reported, Stats = %+v; want 1 failure and maxWaiting dropped", len(failures), x.Stats())
		}
	})
}
