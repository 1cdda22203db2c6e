package faults

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

func TestFaults(t *testing.T) {
	switches.SkipUnlessLong(t) // simulates a cluster for minutes
	runSeeds(t, 4)
}

func TestSoakFaults(t *testing.T) {
	if !isSoak() {
		t.Skip("set ONELEASE_SOAK, or run make soak-faults")
	}
	runSeeds(t, 200)
}

// runSeeds applies rounds of random events to three machines. A seed determines the events and the
// latencies, but not the order in which goroutines run, so a failure may need -count to recur.
func runSeeds(t *testing.T, seeds uint64) {
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			mt.Run(t, seed, func(t *testing.T, w *mt.World) { startTrial(t, w, seed).run() })
		})
	}
}

// A trial is the run of one seed.
type trial struct {
	*mt.World
	t      *testing.T
	random *rand.Rand
	site   *mt.Site
	extra  *mt.Site // added and removed by reloads
	backup []byte   // older than all protections but privacy and the list

	client, revoked blind.Key // of a private site
	blocked         *mt.Visitor

	images map[*mt.Machine]string // copies of the directories, older than the revocation and the block

	rejoined map[*mt.Machine]bool // have been removed, and have joined again

	// The changes that repair must undo.
	brokenEdges      map[*mt.Machine]disturbance
	drained, removed map[*mt.Machine]bool
}

// lists are the values of one-at-a-time that the seeds use in turn.
var lists = [][]string{{"m1", "m2", "m3"}, nil, {"m1", "m3"}, {"m1", "m3", "m2"}, nil, {"m1"}, {"m1", "m2", "m3"}}

func startTrial(t *testing.T, w *mt.World, seed uint64) *trial {
	r := &trial{
		World: w, t: t, random: rand.New(rand.NewPCG(seed, 0)),
		site: w.NewSite("notes", lists[seed%uint64(len(lists))]...), extra: w.NewSite("extra"),
		brokenEdges: map[*mt.Machine]disturbance{}, drained: map[*mt.Machine]bool{}, removed: map[*mt.Machine]bool{},
		rejoined: map[*mt.Machine]bool{},
	}
	if seed%4 == 3 {
		r.site.Private = blind.PSK
	}
	if seed%2 == 0 { // half of the seeds, none of which is private
		r.site.OneAtATime = nil
		r.site.ServeWithoutMajority = true
	}
	for range 3 {
		table := w.NewMachine().File.Add(r.site)
		if seed%3 == 2 {
			table.Scheme = "tcp"
		}
	}
	w.StartAll()

	if r.site.Private != "" {
		r.client = w.AddClient(r.site, "alice")
		r.revoked = w.AddClient(r.site, "bob")
	}
	r.backup = w.Backup()
	r.images = map[*mt.Machine]string{}
	for _, m := range w.Machines {
		r.images[m] = m.CopyDir()
	}
	if r.site.Private != "" {
		testkit.Check(t, w.Revoke(r.site, "bob"))
	}
	r.blocked = r.newVisitor()
	testkit.Check(t, w.Block(r.site, r.blocked))
	return r
}

func (r *trial) newVisitor() *mt.Visitor {
	if r.site.Private != "" {
		return r.NewClient(r.client)
	}
	return r.NewVisitor()
}

func (r *trial) run() {
	if r.site.Private != "" {
		time.Sleep(11 * time.Minute) // until then, the revocation suspends the notices that an audience must get
	}
	defer r.newVisitor().Browse(r.site, 4*time.Second)()
	for range 3 {
		r.runRound()
		if r.toss() {
			r.repair()
		}
	}

	r.repair()
	r.checkHealthy()
	r.loseAtAnyMoment()
	r.troubleAtAnyMoment()
	if r.site.ServeWithoutMajority {
		r.loseMajorityAtAnyMoment()
	}
	r.moveSessions()
	r.checkProtections()
	r.t.Logf("moves: %v", r.Moves(r.site))
}

// runRound applies some events before an audience. If they concern one machine of a cluster without other faults,
// each visitor must get its page, its notice or its reset.
func (r *trial) runRound() {
	a := r.gatherAudience()
	defer a.close()
	wasIntact := r.isIntact()
	leases := a.leasesByMachine()

	victims := map[*mt.Machine]bool{}
	var victim *mt.Machine
	for range 1 + r.random.IntN(4) {
		victim = r.applyEvent()
		victims[victim] = true
		time.Sleep(r.upTo(4 * time.Second))
	}
	r.awaitRecovery()

	hasOneVictim := len(victims) == 1 && victim != nil
	if wasIntact && hasOneVictim && r.mustServe() {
		r.checkAudience(a, victim, leases)
	}
}

// loseAtAnyMoment loses one machine of a healthy cluster, so that every seed checks an audience.
func (r *trial) loseAtAnyMoment() {
	time.Sleep(r.upTo(3 * time.Minute))
	a := r.gatherAudience()
	defer a.close()
	leases := a.leasesByMachine()

	kind := pick(r, lossKinds...)
	m := r.pickVictim()
	r.Logf("EVENT %s: %s", kind.name, m.Name)
	kind.lose(r.World, m)
	r.awaitRecovery()
	if r.mustServe() {
		r.checkAudience(a, m, leases)
	}

	m.Edge.Kill()
	r.brokenEdges[m] = killedEdge
	r.repair()
	r.checkHealthy()
}

// troubleAtAnyMoment gives one machine of a healthy cluster a trouble from which it returns.
func (r *trial) troubleAtAnyMoment() {
	time.Sleep(time.Minute + r.upTo(2*time.Minute))
	a := r.gatherAudience()
	defer a.close()

	kind, duration := r.pickTrouble()
	m := r.pickVictim()
	r.Logf("EVENT %s for %v: %s", kind.name, duration, m.Name)
	if r.site.OneAtATime == nil {
		checkTrouble(a, m, kind, duration)
	} else { // visitors wait for the live copy's machine, or for its successor
		disturb(r.World, kind.disturb, duration, m)
		time.Sleep(waitLimit)
		a.checkSurvivors(m)
	}
	r.checkHealthy()
}

// loseMajorityAtAnyMoment leaves the owner of a healthy cluster alone for some minutes. Its streams must continue, and
// all visitors must be served.
func (r *trial) loseMajorityAtAnyMoment() {
	time.Sleep(r.upTo(3 * time.Minute))
	a := r.gatherAudience()
	defer a.close()
	owner := r.Owner(r.site)
	others := slices.DeleteFunc(slices.Clone(r.Machines), func(m *mt.Machine) bool { return m == owner })
	duration := time.Minute + r.upTo(3*time.Minute)
	r.Logf("EVENT no majority for %v: %s", duration, owner.Name)

	a.admitNewcomers(duration + aftermath - waitLimit)
	disturb(r.World, pick(r, lostLink, both(lostLink, killedEdge), killedProcess), duration, others...)
	time.Sleep(aftermath)
	a.checkSurvivors(others...)
	a.checkNewcomers(aloneLimit + waitLimit)
	a.checkWaits(aloneLimit + waitLimit)
	r.checkHealthy()
}

func (r *trial) pickTrouble() (trouble, time.Duration) {
	shortest, longest := troubleTimes[0], troubleTimes[len(troubleTimes)-1]
	return pick(r, troubles...), shortest + r.upTo(longest-shortest)
}

// pickVictim returns any machine, but prefers the leader and the owner.
func (r *trial) pickVictim() *mt.Machine {
	return cmp.Or(pick(r, r.Leader(), r.Owner(r.site), nil), pick(r, r.Machines...))
}

func (r *trial) gatherAudience() *audience {
	var seed atomic.Uint64
	a := newAudience(r.t, r.World, r.site, func() *mt.Visitor {
		if r.site.Private != "" {
			return r.newVisitor()
		}
		return r.NewPublicVisitor(medianProfile, seed.Add(1))
	})
	a.gather()
	return a
}

// checkAudience checks the visitors of a site that has recovered from the faults of one machine, given the leases that
// they held before.
func (r *trial) checkAudience(a *audience, victim *mt.Machine, leases map[*mt.Machine][]i2p.Lease) {
	r.t.Helper()
	r.Logf("the audience is checked")
	time.Sleep(noticeLimit)
	for m, held := range leases {
		if !m.Runs() {
			a.checkNotices(held)
		}
	}

	time.Sleep(waitLimit)
	a.checkServed(waitLimit)
	a.checkSurvivors(victim)
	r.checkOwnersClock()
}

// checkOwnersClock checks that the owner's clock is right, if a working machine with a right one could replace it.
func (r *trial) checkOwnersClock() {
	owner := r.Owner(r.site)
	isUnfit := owner != nil && owner.HasWrongClock() && (len(r.site.OneAtATime) == 0 || owner.ClockRefusesVisitors())
	if isUnfit && r.LAN.Connected(owner.Name, cmp.Or(r.Leader(), owner).Name) {
		r.t.Errorf("%s is the owner with a wrong clock, want it replaced", owner.Name)
	}
}

// isIntact reports whether no fault is in effect.
func (r *trial) isIntact() bool {
	isFaulty := func(m *mt.Machine) bool {
		isCutOff := slices.ContainsFunc(r.Machines, func(other *mt.Machine) bool { return !r.LAN.Connected(m.Name, other.Name) })
		isUnwell := !m.DiskWorks() || m.HasWrongClock() || m.Application(r.site).Condition() != mt.Healthy
		return isCutOff || !m.Runs() || isUnwell
	}
	return !slices.ContainsFunc(r.Machines, isFaulty) && len(r.brokenEdges)+len(r.drained)+len(r.removed) == 0
}

// checkHealthy waits until the three machines are one cluster that serves visitors.
func (r *trial) checkHealthy() {
	r.awaitRecovery()
	for _, m := range r.Machines {
		m.AwaitStatus("up is ready", "3 of 3 up")
	}
}

func (r *trial) toss() bool { return r.random.IntN(2) == 0 }

func (r *trial) upTo(limit time.Duration) time.Duration {
	return time.Duration(r.random.Int64N(int64(limit)))
}

func pick[T any](r *trial, choices ...T) T { return choices[r.random.IntN(len(choices))] }

// repair ends all faults. The files keep their differences.
func (r *trial) repair() {
	r.Logf("repair")
	r.LAN.Heal()
	for _, m := range r.Machines {
		r.repairEdge(m)
		m.RepairDisk()
		m.SetClock(0)
		m.Application(r.site).Set(mt.Healthy)
		r.start(m)
	}

	for _, m := range r.Machines {
		if r.removed[m] {
			r.rejoin(m)
		}
		if r.drained[m] {
			insist(r.World, "the undrain of "+m.Name, m.Undrain)
			delete(r.drained, m)
		}
	}
}

func (r *trial) repairEdge(m *mt.Machine) {
	if d := r.brokenEdges[m]; d != nil {
		d(r.World, m, false)
		delete(r.brokenEdges, m)
	}
}

// start starts a machine, which must succeed unless it was removed.
func (r *trial) start(m *mt.Machine) {
	r.t.Helper()
	if err := m.Start(); err != nil && !r.removed[m] {
		r.t.Fatalf("start %s: %v", m.Name, err)
	}
}

// rejoin replaces a removed machine with a new one of the same name.
func (r *trial) rejoin(m *mt.Machine) {
	time.Sleep(20 * time.Second) // the old one gets a chance to return
	awaitRemoval(r.World, m)
	insist(r.World, m.Name+" to join again", m.Join)
	r.AwaitVoters(r.Machines...)
	r.rejoined[m] = true
	delete(r.removed, m)
	delete(r.images, m)
}

// mustServe reports whether the faults leave enough to serve visitors: two working machines that reach
// each other, or one that serves alone, with an edge and an application.
func (r *trial) mustServe() bool {
	works := func(m *mt.Machine) bool { return m.Runs() && m.DiskWorks() && !r.removed[m] }
	hasEdge := func(m *mt.Machine) bool { return r.brokenEdges[m] == nil && !m.HasWrongClock() }
	for _, m := range r.Machines {
		if r.applicationMayHoldVisitors(m) {
			return false
		}
	}

	for _, m := range r.Machines {
		if m.ServesAlone(r.site) && works(m) && hasEdge(m) && r.mayServe(m) {
			return true
		}
	}

	leader := r.Leader()
	for i, a := range r.Machines {
		pair := []*mt.Machine{a, r.Machines[(i+1)%len(r.Machines)]}
		if leader != nil && works(leader) && !slices.Contains(pair, leader) {
			continue // a leader with a majority is not replaced for the sake of the third machine
		}
		isMajority := works(a) && works(pair[1]) && r.LAN.Connected(a.Name, pair[1].Name)
		if isMajority && slices.ContainsFunc(pair, hasEdge) && slices.ContainsFunc(pair, r.mayServe) {
			return true
		}
	}
	return false
}

func (r *trial) mayServe(m *mt.Machine) bool {
	listed := r.site.OneAtATime == nil || slices.Contains(r.site.OneAtATime, m.Name)
	return listed && !r.drained[m] && !m.HasWrongClock() && m.Application(r.site).Condition() == mt.Healthy
}

// applicationMayHoldVisitors reports whether m's application serves no page in time, without failing
// its check. A TCP proxy does not read the status of a response.
func (r *trial) applicationMayHoldVisitors(m *mt.Machine) bool {
	condition := m.Application(r.site).Condition()
	return condition == mt.Slow || (condition == mt.Failing && m.File.Table(r.site).Scheme == "tcp")
}

// leaderSaysReady reports whether the leading machine's status promises pages.
func (r *trial) leaderSaysReady() bool {
	leader := r.Leader()
	return leader != nil && leader.Ready(r.site) && !slices.ContainsFunc(r.Machines, r.applicationMayHoldVisitors)
}

// maxFalseReady is how many visitors in a row may fail while the status is "ready". A silent edge keeps
// its leases for 25 s.
const maxFalseReady = 2

// awaitRecovery waits until a new visitor is served, if that is possible, and checks that the status
// agrees.
func (r *trial) awaitRecovery() {
	r.t.Helper()
	start := time.Now()
	time.Sleep(20 * time.Second)
	for falseReady := 0; ; time.Sleep(5 * time.Second) {
		v, wasReady := r.newVisitor(), r.leaderSaysReady()
		_, err := v.Get(r.site, 15*time.Second)
		v.Close()
		ready, dead := r.leaderSaysReady(), r.DeadLeases(r.site)
		r.Logf("new visitor: %v; ready: %v; dead leases: %d", err, ready, dead)
		if wasReady && ready && err != nil {
			falseReady++
		} else {
			falseReady = 0
		}

		switch {
		case falseReady > maxFalseReady:
			r.t.Fatalf("the status is ready, but %d visitors in a row were not served: %v", falseReady, err)
		case err == nil && dead == 0:
			return
		case !r.mustServe() && !ready:
			return
		case time.Since(start) > recoveryLimit:
			r.t.Fatalf("no recovery: visitor: %v; ready: %v; dead leases: %d", err, ready, dead)
		}
	}
}

// moveSessions passes sessions in both ways that could repeat a nonce, which the referee would notice: from
// a deposed owner, and through the memory of crashed machines.
func (r *trial) moveSessions() {
	r.Logf("sessions move")
	visitors := deposeOwner(r.World, r.site, []*mt.Visitor{r.newVisitor(), r.newVisitor()})
	for _, v := range visitors {
		v.Await(r.site, "", recoveryLimit)
	}

	killTogether(r.Machines)
	r.repair()
	for _, v := range append(visitors, r.newVisitor()) {
		v.Await(r.site, "", recoveryLimit)
	}
}

// checkProtections checks that the block and the revocation have outlasted all events.
func (r *trial) checkProtections() {
	if page, err := r.blocked.Get(r.site, mt.PageTimeout); err == nil {
		r.t.Errorf("the blocked visitor got a page from %s", page)
	}
	if r.site.Private == "" {
		return
	}
	if page, err := r.NewClient(r.revoked).Get(r.site, mt.PageTimeout); err == nil {
		r.t.Errorf("the revoked client got a page from %s", page)
	}
}
