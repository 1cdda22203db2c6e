package cluster_test

import (
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit/tallytest"
)

// TestClusterAway kills all balancers under traffic. It checks that the frontends keep their
// current LeaseSets, switch to the fallback LeaseSets before those expire, and resume automatically
// when the balancers return.
func TestClusterAway(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	outage := 70 * time.Second
	if soak() {
		outage = 5 * time.Minute
	}
	w := newWorld(t, newLoopback(t, balancers), 3)
	w.startTraffic()
	w.settle()
	w.sleep(30 * time.Second) // a newly started service has no fallback LeaseSets yet
	lastToken, outageStart := w.history.highestToken(), time.Now()
	w.forEachBalancer((*process).kill)
	w.watchOutage(outage)
	restarted := time.Now()
	w.forEachBalancer((*process).start)
	first := w.history.awaitTerm(t, lastToken, 2*time.Minute)
	publishDelay := w.until(2*time.Minute, "publishing resumes", func() bool { return w.history.publishedSince(restarted) > 0 })
	w.settle()
	sum := w.traffic.finishLossless()
	w.verifyHistory()
	t.Logf("SUMMARY cluster down for %v: %d requests, %d lost, %d streams broken, longest echo %v, on fallback: %d of %d routers; after restart: first LeaseSet after %v, in the netDB after %v",
		time.Since(outageStart).Round(time.Second), sum.Sent, sum.Lost, sum.Broken, sum.Gap.Round(time.Millisecond),
		w.history.fallbacksBetween(outageStart, restarted), w.members+1, first.at.Sub(restarted).Round(time.Millisecond), publishDelay.Round(time.Millisecond))
	if w.history.fallbacksBetween(outageStart, restarted) == 0 {
		t.Error("no frontend used a fallback LeaseSet during the outage, want at least one")
	}
}

// sleep waits for d or until the test finishes.
func (w *world) sleep(d time.Duration) {
	select {
	case <-time.After(d):
	case <-w.t.Context().Done():
	}
}

// watchOutage waits for the given duration and periodically logs request counts.
func (w *world) watchOutage(outage time.Duration) {
	const window = 30 * time.Second
	for began := time.Now(); time.Since(began) < outage; {
		from := time.Now()
		w.sleep(min(window, time.Until(began.Add(outage))))
		if w.t.Context().Err() != nil {
			return
		}
		q := tallytest.Since(w.traffic.tally, from)
		w.t.Logf("down for %3.0f s: %d requests, %d answered", time.Since(began).Seconds(), q.Sent, q.Answered)
	}
}

// fallbacksBetween returns the number of frontends that accepted a LeaseSet between from and to,
// while no balancer was running to send one.
func (h *history) fallbacksBetween(from, to time.Time) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	frontends := map[string]bool{}
	for _, o := range h.offers {
		if !o.refused && o.at.After(from.Add(time.Second)) && o.at.Before(to) {
			frontends[o.frontend] = true
		}
	}
	return len(frontends)
}
