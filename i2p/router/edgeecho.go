package router

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/internal/liveness"
)

const (
	// An echo request without a reply is sent again, because i2pd can leave a message in its netDB
	// queue until the next message arrives. The interval doubles up to maxEchoInterval.
	maxEchoInterval = 2 * time.Second
	// maxTimedEcho is the longest round trip after which the time in a reply is still compared with
	// ours.
	maxTimedEcho = time.Second
)

// An echo asks the edge for signs of life. The request is a DatabaseStore message with the edge's own
// RouterInfo, which the edge acknowledges and discards. Unless i2pd is a floodfill, it replies to no
// other kind of request.
type echo struct {
	pulse   liveness.Pulse
	pending atomic.Bool // a request is outstanding
	answers atomic.Uint64

	mu     sync.Mutex
	token  uint32 // of the latest request
	sentAt time.Time
}

// sendEcho sends an echo request. edgeInfo is the edge's RouterInfo in its stored form.
func (s *edgeSession) sendEcho(edgeInfo []byte) error {
	token := 1 + i2np.RandomID()>>1
	s.echo.mu.Lock()
	s.echo.token = token
	s.echo.sentAt = time.Now()
	s.echo.mu.Unlock()
	store := i2np.DatabaseStore{
		Key:     s.hash,
		Type:    i2p.StoreRouterInfo,
		Token:   token,
		Gateway: s.info.Load().Hash(),
		Data:    edgeInfo,
	}
	m := i2np.New(i2np.TypeDatabaseStore, store.Body())
	m.Urgent = true
	return s.SendConnected(s.hash, m)
}

// answer records a reply. If the reply is prompt, answer returns how far the edge's clock is ahead
// of now.
func (e *echo) answer(m i2np.Message, now time.Time) (offset time.Duration, ok bool) {
	e.answers.Add(1)
	if e.pending.Swap(false) {
		e.pulse.Answered()
	}
	status, err := i2np.ParseDeliveryStatus(m.Body)
	e.mu.Lock()
	defer e.mu.Unlock()
	if err != nil || status.ID != e.token || time.Since(e.sentAt) > maxTimedEcho {
		return 0, false
	}
	return status.At.Sub(now), true
}
