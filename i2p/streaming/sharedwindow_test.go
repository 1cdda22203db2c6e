package streaming

import (
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

// TestLongQueueKeepsItsPackets sends a page that is never acked, after other peers have acked late or in time.
func TestLongQueueKeepsItsPackets(t *testing.T) {
	for _, test := range []struct {
		name       string
		limited    bool
		learned    int
		latePeers  int // of votingPeers
		wantQueued bool
	}{
		{"a long queue", true, memoryPeriods, votingPeers, true},
		{"a few late peers", true, memoryPeriods, fastPeers, false},
		{"distant peers on a free line", false, memoryPeriods, votingPeers, false},
		{"a start on a slow day", true, priorPeriods, votingPeers, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			uniformBubble(t, Config{}, func(t *testing.T, w *wire, visitor, site *end) {
				_, served := connect(t, visitor, site)
				time.Sleep(time.Second)
				w.set(func() { w.cut = true })
				site.crowd.assume(test.limited, test.learned, test.latePeers)
				testkit.Must(served.Write(make([]byte, 5000)))
				time.Sleep(time.Second / 10)
				counted, sent := site.crowd.inFlight.Load(), site.packets()

				time.Sleep(maxKeptRTO - time.Second)
				isQueued := site.crowd.inFlight.Load() == counted
				isResent := site.packets() > sent
				if isQueued != test.wantQueued || isResent == test.wantQueued {
					t.Errorf("before the longest timeout: queued = %t and resent = %t, want %t and %t", isQueued, isResent, test.wantQueued, !test.wantQueued)
				}

				time.Sleep(2 * time.Second)
				if site.packets() == sent {
					t.Error("nothing is resent after the longest timeout")
				}
				time.Sleep(2 * maxKeptRTO)
				if got := site.crowd.inFlight.Load(); got != 0 {
					t.Errorf("packets that a silent peer holds in the window = %d, want 0", got)
				}
			})
		})
	}
}

// assume sets the window's state, and the round trips that it has seen last.
func (c *crowd) assume(limited bool, learned, latePeers int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.window.limited, c.window.learned, c.window.packets = limited, learned, maxPeerBacklog
	c.limiting.Store(limited)
	for i := range votingPeers {
		v := vote{peer: i2p.Hash{byte(i)}, rtt: 2 * time.Second}
		if i < latePeers {
			v.rtt = 2 * messageLifetime
		}
		c.window.roundTrips.add(v)
	}
}

// TestTimeoutsAreNoLongQueue has a queue that drops packets. If their late acks counted, the longer timeouts would
// confirm themselves.
func TestTimeoutsAreNoLongQueue(t *testing.T) {
	for isAmbiguous, want := range map[bool]bool{false: true, true: false} {
		w := newSharedWindow()
		w.learned = memoryPeriods
		for i := range votingPeers {
			w.onAck(vote{peer: i2p.Hash{byte(i)}, rtt: maxKeptRTO, isAmbiguous: isAmbiguous}, 1, peerCounts{}, 0)
		}
		if got := w.outlastsMessages(); got != want {
			t.Errorf("outlastsMessages with ambiguous acks %t = %t, want %t", isAmbiguous, got, want)
		}
	}
}

// TestOnlyAMachineThatIsBehindCatchesUp checks the rule alone. TestMachinesShareALine checks its effect.
func TestOnlyAMachineThatIsBehindCatchesUp(t *testing.T) {
	const now = time.Hour
	for _, test := range []struct {
		name                      string
		peers, learned            int
		limitAge, refusalAge, rtt time.Duration
		want                      float64
	}{
		{"many peers wait", 12, memoryPeriods, 2 * time.Minute, time.Second, 5 * time.Second, 10},
		{"thousands wait", 5000, memoryPeriods, 2 * time.Minute, time.Second, 5 * time.Second, maxClaim - minSharedWindow},
		{"the usual backlog", knownLimit.peers, memoryPeriods, 2 * time.Minute, time.Second, 5 * time.Second, 0},
		{"a new limit", 12, memoryPeriods, 20 * time.Second, time.Second, 5 * time.Second, 0},
		{"no refusals", 12, memoryPeriods, 2 * time.Minute, time.Minute, 5 * time.Second, 0},
		{"a long queue", 12, memoryPeriods, 2 * time.Minute, time.Second, 15 * time.Second, 0},
		{"a start inside the crowd", 12, priorPeriods, 2 * time.Minute, time.Second, 5 * time.Second, 0},
	} {
		w := sharedWindow{changedAt: now - test.limitAge, refusedAt: now - test.refusalAge, roundTrips: ballot{{rtt: test.rtt}}}
		w.learned = test.learned
		if got := w.catchUp(peerCounts{peers: test.peers}, now); got != test.want {
			t.Errorf("%s: catchUp = %v packets, want %v", test.name, got, test.want)
		}
	}
}

// TestLimitAfterALull checks which rate a limit must not cut, if it began when only a few packets were acked.
func TestLimitAfterALull(t *testing.T) {
	const duringLull, beforeLull = 8, 25
	for _, test := range []struct {
		name           string
		now            time.Duration
		meanRate, want float64
	}{
		{"a slower line", time.Hour, 4, duringLull},
		{"longer paths", time.Hour, 12, 12},
		{"more than before", time.Hour, 40, beforeLull},
		{"a new Stack", meanTime, 40, 40},
	} {
		w := sharedWindow{limitedRate: duringLull, earlierRate: beforeLull, meanRate: test.meanRate}
		w.raiseLimitedRate(test.now)
		if w.limitedRate != test.want {
			t.Errorf("%s: limitedRate = %v, want %v", test.name, w.limitedRate, test.want)
		}
	}
}
