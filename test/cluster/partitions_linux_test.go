package cluster_test

import (
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit/tallytest"
)

// A scenario is one kind of balancer failure.
type scenario struct {
	name string
	// inject causes the failure and eventually reverts it.
	inject func(w *chaosWorld)
}

// A chaosWorld is a world with fault injection.
type chaosWorld struct {
	*world
	veth *vethNetwork
	ops  *operators
}

// TestPartitions partitions the balancers in various ways, stops them, skews their clocks, fills
// their disks and kills them during writes. It checks that the history is linearizable, that no
// acknowledged write is lost, and that visitors are unaffected.
func TestPartitions(t *testing.T) {
	switches.SkipUnlessLong(t)
	needNamespaces(t)
	t.Parallel()
	c := newVethNetwork(t, balancers)
	w := &chaosWorld{world: newWorld(t, c, 3), veth: c}
	w.startTraffic()
	w.ops = w.startOperators()
	for _, s := range []scenario{
		{"leader cut off from the other balancers", (*chaosWorld).isolateLeader},
		{"frontends cut off from the leader", (*chaosWorld).cutFrontendsFromLeader},
		{"the leader can send but not receive", (*chaosWorld).dropLeaderInbound},
		{"the leader can receive but not send", (*chaosWorld).dropLeaderOutbound},
		{"the leader's link flaps", (*chaosWorld).flapLeaderLink},
		{"the leader is stopped", (*chaosWorld).suspendLeader},
		{"clock two minutes ahead", func(w *chaosWorld) { w.wrongClock(2 * time.Minute) }},
		{"clock two minutes behind", func(w *chaosWorld) { w.wrongClock(-2 * time.Minute) }},
		{"a follower's disk is full", func(w *chaosWorld) { w.simulateFullDisk(w.others(w.leader())[0]) }},
		{"the leader's disk is full", func(w *chaosWorld) { w.simulateFullDisk(w.leader()) }},
		{"the leader is killed after each drain and undrain", (*chaosWorld).drainAndKill},
		{"killed in the middle of writes", (*chaosWorld).killRandomly},
	} {
		w.runScenario(s)
	}
	w.ops.close()
	sum := w.traffic.finishLossless()
	w.killRouterAndLeader()
	w.verifyHistory()
	acknowledged, tried := w.ops.count()
	t.Logf("SUMMARY partitions: %d requests, %d lost, %d streams broken, longest echo %v; %d of %d invitations acknowledged, none lost; %d LeaseSets offered to frontends",
		sum.Sent, sum.Lost, sum.Broken, sum.Gap.Round(time.Millisecond), acknowledged, tried, len(w.history.offers))
}

// runScenario injects one failure and checks that the cluster recovers.
func (w *chaosWorld) runScenario(s scenario) {
	w.t.Helper()
	scenarioStart := time.Now()
	w.settle()
	w.ops.setPolicy()
	w.settle() // the leader has taken over again
	faultStart := time.Now()
	answeredBefore := tallytest.Since(w.traffic.tally, faultStart.Add(-time.Second)).Answered
	s.inject(w)
	faultDuration := time.Since(faultStart)
	w.veth.heal()
	w.settle()
	recoveryDuration := time.Since(faultStart) - faultDuration
	w.ops.setPolicy()
	w.ops.joinOnce(w.ops.takeInvite())
	w.ops.check()
	if tallytest.Since(w.traffic.tally, faultStart).Answered <= answeredBefore {
		w.t.Errorf("%s: too few requests were answered during the scenario", s.name)
	}
	w.t.Logf("%s: fault lasted %.1f s, recovery %.1f s, total %.1f s", s.name, faultDuration.Seconds(), recoveryDuration.Seconds(), time.Since(scenarioStart).Seconds())
}

// partitionDuration returns how long each partition lasts.
func partitionDuration() time.Duration {
	if soak() {
		return 30 * time.Second
	}
	return 5 * time.Second
}

// holdFault keeps the current fault in place for d. There is no event to wait for instead.
func (w *chaosWorld) holdFault(d time.Duration) {
	select {
	case <-time.After(d):
	case <-w.t.Context().Done():
	}
}

// awaitFailover waits for a LeaseSet from a new leader and logs how long that took.
func (w *chaosWorld) awaitFailover(lastToken fencingToken, began time.Time) {
	w.t.Helper()
	o := w.history.awaitTerm(w.t, lastToken, time.Minute)
	w.t.Logf("the next leader's first LeaseSet after %v", o.at.Sub(began).Round(time.Millisecond))
}

// isolateLeader partitions the leader from the other balancers. It cannot commit, so its signatures
// have no effect, and the frontends move to the newly elected leader.
func (w *chaosWorld) isolateLeader() {
	leader, lastToken, began := w.leader(), w.history.highestToken(), time.Now()
	for _, o := range w.others(leader) {
		w.veth.partition(leader.number, o.number)
	}
	w.awaitFailover(lastToken, began)
	w.holdFault(partitionDuration())
}

// cutFrontendsFromLeader partitions the frontends from the leader. The balancers detect no fault,
// but no frontend can send reports or receive LeaseSets until the leader transfers leadership.
func (w *chaosWorld) cutFrontendsFromLeader() {
	leader, lastToken, began := w.leader(), w.history.highestToken(), time.Now()
	w.veth.partition(hostIndex, leader.number)
	w.awaitFailover(lastToken, began)
	w.holdFault(partitionDuration())
}

func (w *chaosWorld) dropLeaderInbound() {
	leader, lastToken, began := w.leader(), w.history.highestToken(), time.Now()
	for _, o := range w.others(leader) {
		w.veth.cut(o.number, leader.number)
	}
	w.veth.cut(hostIndex, leader.number)
	w.awaitFailover(lastToken, began)
	w.holdFault(partitionDuration())
}

func (w *chaosWorld) dropLeaderOutbound() {
	leader, lastToken, began := w.leader(), w.history.highestToken(), time.Now()
	for _, o := range w.others(leader) {
		w.veth.cut(leader.number, o.number)
	}
	w.veth.cut(leader.number, hostIndex)
	w.awaitFailover(lastToken, began)
	w.holdFault(partitionDuration())
}

// flapLeaderLink cuts and restores the leader's links faster than the cluster can adapt.
func (w *chaosWorld) flapLeaderLink() {
	leader := w.leader()
	for began := time.Now(); time.Since(began) < partitionDuration(); {
		for _, o := range append(w.others(leader), nil) {
			if other := hostIndex; o == nil {
				w.veth.partition(other, leader.number)
			} else {
				w.veth.partition(o.number, leader.number)
			}
		}
		w.holdFault(400 * time.Millisecond)
		w.veth.heal()
		w.holdFault(600 * time.Millisecond)
	}
}
