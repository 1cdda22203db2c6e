package cluster_test

import (
	"math/rand/v2"
	"syscall"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/i2p"
)

// suspendLeader suspends the leader for longer than any timeout, so that it resumes believing that
// it still leads. The history shows that no frontend accepts the LeaseSets that it then signs.
func (w *chaosWorld) suspendLeader() {
	pause := 10 * time.Second
	if soak() {
		pause = 30 * time.Second
	}
	leader, before, began := w.leader(), w.history.highestToken(), time.Now()
	leader.signal(syscall.SIGSTOP)
	w.awaitFailover(before, began)
	w.holdFault(time.Until(began.Add(pause)))
	leader.signal(syscall.SIGCONT)
}

// clockSlack is how far from the clock LeaseSets may be dated: up to 30 s before non-urgent ones
// are delayed, plus the burst that a new leader signs.
const clockSlack = 75 * time.Second

// wrongClock makes a balancer with a skewed clock the leader. LeaseSets must be dated by the
// frontends' clocks, which are correct, because floodfills refuse a date two minutes in the future.
func (w *chaosWorld) wrongClock(off time.Duration) {
	w.t.Helper()
	next := w.others(w.leader())[0]
	w.restart(next, func() { next.cfg.ClockOffset = off })
	w.settle()
	before, began := w.history.highestToken(), time.Now()
	w.until(consensusTimeout, "leadership is transferred", func() bool { return w.handOver(next) == nil })
	o := w.history.awaitTerm(w.t, before, time.Minute)
	w.settle()
	w.holdFault(2 * time.Second) // heartbeats report the frontends' clocks
	w.ops.setPolicy()
	w.history.mu.Lock()
	for _, o := range w.history.offers {
		if dated := time.Unix(o.published, 0).Sub(o.at); o.at.After(began) && dated.Abs() > clockSlack {
			w.t.Errorf("LeaseSet %v is dated %v from the clock, want at most %v", o.token, dated, clockSlack)
		}
	}
	w.history.mu.Unlock()
	w.t.Logf("first LeaseSet after %v, dated %v from the clock", o.at.Sub(began).Round(time.Millisecond),
		time.Unix(o.published, 0).Sub(o.at).Round(time.Second))
	w.restart(next, func() { next.cfg.ClockOffset = 0 })
}

// restart stops a balancer gracefully, calls change, and starts the balancer again.
func (w *chaosWorld) restart(p *process, change func()) {
	p.stop()
	change()
	p.start()
}

// drainAndKill checks that a drain started by an operator persists under the next leader. In a soak
// run, sessions are old enough for visitors to be migrated.
func (w *chaosWorld) drainAndKill() {
	members := w.frontendNames()[:1]
	if soak() {
		members = w.frontendNames()[:w.members]
	}
	for _, member := range members {
		for _, on := range []bool{true, false} {
			leader := w.leader()
			w.ops.drain(member, on)
			leader.kill()
			w.ops.read()
			leader.start()
			w.settle()
		}
	}
}

// killRandomly kills random balancers at random times while operators write.
func (w *chaosWorld) killRandomly() {
	rounds := 6
	if soak() {
		rounds = 40
	}
	for range rounds {
		p := w.balancers[rand.IntN(balancers)]
		w.holdFault(300*time.Millisecond + rand.N(700*time.Millisecond))
		p.kill()
		w.holdFault(rand.N(300 * time.Millisecond))
		p.start()
	}
}

// killRouterAndLeader kills a serving router together with the leader. It checks that the next
// leader removes the router from the published LeaseSet once it learns of the loss.
func (w *chaosWorld) killRouterAndLeader() {
	w.t.Helper()
	w.settle()
	lost := w.frontendNames()[0]
	pool := assembly.SiteOf(w.node).Frontend(lost).Status().Pool
	owns := func(l i2p.Lease) bool {
		for _, own := range pool {
			if own.SameTunnel(l) {
				return true
			}
		}
		return false
	}
	leader := w.leader()
	w.history.recordLoss(owns)
	w.network.Router(lost).Kill()
	leader.kill()
	began := time.Now()
	w.until(2*time.Minute, "the netDB has a LeaseSet without the router that was lost", func() bool {
		return w.history.newestWithout(owns)
	})
	w.t.Logf("a router and the leader killed: the router's leases left the netDB after %v", time.Since(began).Round(time.Second))
	leader.start()
}
