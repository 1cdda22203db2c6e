package ownership_test

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend/ownership"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/tcptest"
)

// A permitHolder is a backend with the setting one-at-a-time.
type permitHolder struct {
	stop    context.CancelFunc
	path    *tcptest.Path
	blocked atomic.Value // the address of a balancer that does not respond to it

	mu      sync.Mutex
	permits permits
}

// permits summarizes the permits that a backend has received.
type permits struct {
	first, until time.Time
	longest      time.Duration // from its arrival
}

// stopDuration is how long the service of a permitHolder takes to stop.
const stopDuration = 4 * time.Second

// startPermitHolder starts a backend, and gives it the time to be chosen.
func startPermitHolder(t *testing.T, balancers *controlplane.Local, name string, roundTrip time.Duration) *permitHolder {
	ctx, stop := context.WithCancel(t.Context())
	h := &permitHolder{stop: stop, path: &tcptest.Path{RoundTrip: roundTrip}}
	client := ownership.New(ownership.Config{
		Name: name, Balancers: balancers.Addresses(), Exclusive: true, Logger: slog.New(slog.DiscardHandler),
		TLS: pki.ClientTLS(testkit.Must(balancers.Join(ctx, pki.Backend, name)), pki.Balancer, ""),
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			if h.blocked.Load() == addr {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return h.path.Connect(balancers.Dial(ctx, addr))
		},
		Begin:      func(ownership.Ownership) {},
		End:        func() {},
		Health:     func() *controlpb.Health { return &controlpb.Health{Preference: []string{"a", "b"}} },
		ServeUntil: h.serveUntil,
		AwaitStop:  func() { time.Sleep(stopDuration) },
	})
	go client.Run(ctx)
	time.Sleep(15 * time.Second)
	return h
}

func (h *permitHolder) serveUntil(t time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	p := &h.permits
	if p.first.IsZero() && time.Until(t) > 0 {
		p.first = time.Now()
	}
	if time.Until(t) > 0 || time.Until(p.until) > 0 {
		p.until = t
	}
	p.longest = max(p.longest, time.Until(t))
}

func (h *permitHolder) received() permits {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.permits
}

// withBalancers runs test in virtual time, with a leader that takes two seconds to miss its majority.
func withBalancers(t *testing.T, n int, test func(*testing.T, *controlplane.Local)) {
	synctest.Test(t, func(t *testing.T) {
		slow := raftstate.Preset{Heartbeat: 2 * time.Second, LeaderLease: 2 * time.Second, Commit: 50 * time.Millisecond}
		balancers := testkit.Must(controlplane.StartLocal(t.Context(), controlplane.LocalConfig{
			Dir: t.TempDir(), Balancers: n, Keys: testkit.Keys(t), Preset: slow, Logger: slog.New(slog.DiscardHandler),
		}))
		t.Cleanup(func() {
			balancers.Close()
			time.Sleep(time.Minute) // until no dial is in progress
		})
		test(t, balancers)
	})
}

func TestPermitCountsFromItsRequest(t *testing.T) {
	withBalancers(t, 1, func(t *testing.T, balancers *controlplane.Local) {
		const roundTrip = 300 * time.Millisecond
		got := startPermitHolder(t, balancers, "a", roundTrip).received().longest
		if want := ctlwire.PermitLifetime - roundTrip; got <= 0 || got > want {
			t.Errorf("the longest permit lasted %v from its arrival, want up to %v", got, want)
		}
	})
}

func TestPermitNeedsAMajority(t *testing.T) {
	switches.SkipUnlessSlow(t)
	withBalancers(t, 3, func(t *testing.T, balancers *controlplane.Local) {
		a, leader := startPermitHolder(t, balancers, "a", time.Millisecond), balancers.Leader()
		for _, n := range balancers.Nodes() {
			if n != leader {
				n.Kill()
			}
		}
		lostAt := time.Now()
		time.Sleep(5 * time.Second)
		if got := a.received().until.Sub(lostAt); got <= 0 || got > ctlwire.PermitLifetime {
			t.Errorf("the permit outlasts the majority by %v, want up to %v", got, ctlwire.PermitLifetime)
		}
	})
}

func TestPermitsNeverOverlap(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for name, test := range map[string]struct {
		move func(*testing.T, *controlplane.Local, *permitHolder)
		gap  time.Duration
	}{
		"owner lost": {move: func(_ *testing.T, _ *controlplane.Local, a *permitHolder) { a.stop() }},
		"owner and leader lost": {move: func(_ *testing.T, balancers *controlplane.Local, a *permitHolder) {
			a.stop()
			balancers.Leader().Kill()
		}},
		"planned": {gap: stopDuration, move: func(t *testing.T, balancers *controlplane.Local, _ *permitHolder) {
			conn := testkit.Must(balancers.Operate(t.Context()))
			defer conn.Close()
			testkit.Must(conn.Nodes().Choose(t.Context(), &nodepb.ChooseRequest{Backend: "b"}))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withBalancers(t, 3, func(t *testing.T, balancers *controlplane.Local) {
				a := startPermitHolder(t, balancers, "a", time.Millisecond)
				b := startPermitHolder(t, balancers, "b", time.Millisecond)
				test.move(t, balancers, a)
				testkit.Within(t, 3*time.Minute, "b has a permit", func() bool { return !b.received().first.IsZero() })
				if gap := b.received().first.Sub(a.received().until); gap < test.gap {
					t.Errorf("b's permit began %v after a's had ended, want at least %v", gap, test.gap)
				}
			})
		})
	}
}

func TestBrokenLinkToTheLeaderMovesNothing(t *testing.T) {
	switches.SkipUnlessSlow(t)
	withBalancers(t, 3, func(t *testing.T, balancers *controlplane.Local) {
		a := startPermitHolder(t, balancers, "a", time.Millisecond)
		b := startPermitHolder(t, balancers, "b", time.Millisecond)
		a.blocked.Store(balancers.Leader().Address())
		a.path.Break()
		time.Sleep(time.Minute)
		if time.Until(a.received().until) <= 0 || !b.received().first.IsZero() {
			t.Errorf("permits of a = %+v, and of b = %+v; want a to stay chosen", a.received(), b.received())
		}
	})
}
