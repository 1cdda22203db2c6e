package simulated

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/test/testkit/netsim"
)

var seeds = flag.Int("seeds", 0, "number of seeds for TestDisturbances; by default a few, or 500 in a soak run")

// usualBuildSuccess is above the public network's rate, so that the time limits measure the site's
// reaction instead of its luck with builds.
const usualBuildSuccess = 0.7

// These are the times within which each visitor must get a page. A round trip takes about 1.2 s, and
// a visitor tries another lease after three.
const (
	// keptLimit applies from the end of a disturbance that costs no tunnel, and during a disturbance
	// of one of three routers.
	keptLimit = 30 * time.Second
	// rebuildLimit applies from the end of any other disturbance.
	rebuildLimit = 3 * time.Minute
	// staleLimit applies instead to a visitor that keeps a LeaseSet whose tunnels are all lost, or that
	// cannot find one.
	staleLimit = i2p.MaxLeaseSetLife
)

// A router may send maxBuildBurst builds, and then maxBuildRate in each second.
const (
	maxBuildBurst = 140
	maxBuildRate  = 1.2
)

// A scenario is a site behind edges, and its visitors.
type scenario struct {
	t       *testing.T
	n       *netsim.Network
	site    *netsim.Site
	members []*member

	mu        sync.Mutex
	rand      *rand.Rand
	published []*i2p.LeaseSet2
}

// A member is one of the site's machines.
type member struct {
	*scenario
	*netsim.Machine
	index  int
	router *router.Router
}

func (s *scenario) between(a, b time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return a + time.Duration(s.rand.Int64N(int64(b-a)))
}

func (m *member) stop() {
	m.site.Detach(m.index)
	if err := m.router.Close(); err != nil {
		m.t.Error(err)
	}
}

func (m *member) start() {
	m.router = m.Start()
	m.site.Attach(m.index, m.router)
}

func (m *member) tunnels() (in, out []*controlpb.RouterReply_Tunnel) { return m.site.Tunnels(m.index) }

func (m *member) wantProblem(kind router.ProblemKind) {
	problems := m.router.Status().Problems
	if !slices.ContainsFunc(problems, func(p router.Problem) bool { return p.Kind == kind }) {
		m.t.Errorf("problems = %v, want one of kind %s", problems, kind)
	}
}

// builds returns the number of builds that the router has sent into the network.
func (m *member) builds() uint64 {
	b := m.router.Status().Builds
	return b.Succeeded + b.Refused + b.TimedOut
}

// checkStore checks the invariants of a LeaseSet that reaches a floodfill.
func (s *scenario) checkStore(store netsim.Store) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(store.Leases); n == 0 || n > i2p.MaxLeases {
		s.t.Errorf("LeaseSet has %d leases, want 1 to %d", n, i2p.MaxLeases)
	}
	if ahead := store.Published.Sub(store.At); ahead > 6*time.Second {
		s.t.Errorf("LeaseSet is dated %v ahead, want at most 6s", ahead)
	}
	for _, earlier := range s.published {
		if earlier.Published.Equal(store.Published) && !slices.Equal(earlier.Leases, store.Leases) {
			s.t.Errorf("two LeaseSets are dated %v, want a later date for each", store.Published)
		}
	}
	s.published = append(s.published, store.LeaseSet2)
}

// leases returns the leases that the site lists now.
func (s *scenario) leases() []i2p.Lease {
	ls, _, err := i2p.ParseLeaseSet2(s.site.Balancer.Status().GetMerged().GetLeaseSet())
	if err != nil {
		return nil
	}
	return ls.Leases
}

// start starts a site on the given number of machines, and waits until it is steady.
func (s *scenario) start(machines int) {
	var routers []*router.Router
	for i := range machines {
		m := &member{scenario: s, Machine: s.n.NewMachineBehindEdge(s.rand.IntN(4) == 0), index: i}
		m.router = m.Start()
		s.members, routers = append(s.members, m), append(routers, m.router)
	}
	s.site = s.n.NewSite(routers...)
	s.wantNewVisitor(rebuildLimit)
	time.Sleep(s.between(2*time.Minute, 4*time.Minute))
}

func (s *scenario) wantPage(who string, v *netsim.Visitor, limit time.Duration) time.Duration {
	took, ok := v.Page(limit)
	if !ok && s.strandedByChurn(v) {
		s.t.Logf("%s must wait for its next lookup: %s", who, v.Explain())
		var longer time.Duration
		longer, ok = v.Page(time.Until(v.LeaseSet().Expires) + keptLimit)
		took, limit = took+longer, limit+longer
	}
	if !ok {
		s.t.Errorf("at %s %s has had no page for %v; status: %q; %s", time.Now().Format(time.TimeOnly), who, limit, s.site.Balancer.Status().GetUnreachable(), v.Explain())
	}
	return took
}

// strandedByChurn reports whether each unexpired lease of a visitor has lost a hop that left the network by
// itself, and the site has unlisted it. That is no effect of a disturbance. A lease that replaced a suspected
// router's outlasts the others by minutes, so a visitor that has rested may have only that one.
func (s *scenario) strandedByChurn(v *netsim.Visitor) bool {
	ls := v.LeaseSet()
	if ls == nil {
		return false
	}
	stranded := false
	for _, lease := range ls.Leases {
		fate, _ := s.n.Fate(lease)
		if fate == netsim.Expired {
			continue
		}
		if fate != netsim.HopLeft || slices.ContainsFunc(s.leases(), lease.SameTunnel) {
			return false
		}
		stranded = true
	}
	return stranded
}

// wantNewVisitor sends new visitors until one gets a page, and returns how long that took. A single one
// might find an outdated LeaseSet, and keep it.
func (s *scenario) wantNewVisitor(limit time.Duration) time.Duration {
	start := time.Now()
	var v *netsim.Visitor
	for time.Since(start) < limit {
		v = s.site.NewVisitor()
		if _, ok := v.Page(10 * time.Second); ok {
			return time.Since(start)
		}
	}
	s.t.Errorf("at %s no new visitor has had a page for %v; status: %q; %s", time.Now().Format(time.TimeOnly), limit, s.site.Balancer.Status().GetUnreachable(), v.Explain())
	return limit
}

// disturb runs a disturbance on the given machines, and checks how visitors fare. One visitor is
// active throughout, one returns after resting for about idle, and one is new.
func (s *scenario) disturb(d disturbance, targets []*member, idle time.Duration) {
	active, resting := s.site.NewVisitor(), s.site.NewVisitor()
	s.wantPage("the visitor that will rest", resting, rebuildLimit)
	resting.Rest()
	time.Sleep(idle)
	s.wantPage("the active visitor", active, rebuildLimit)

	covered := len(targets) < len(s.members) && !d.shared
	activeLimit, knownLimit, newLimit := rebuildLimit, rebuildLimit, rebuildLimit
	switch {
	case covered || d.outcome == kept:
		activeLimit, knownLimit, newLimit = keptLimit, keptLimit, keptLimit
	case d.outcome == lost:
		activeLimit, knownLimit = staleLimit, staleLimit
	case d.outcome == unfindable:
		activeLimit, knownLimit, newLimit = staleLimit, staleLimit, staleLimit
	}
	leases, start := s.leases(), time.Now()
	s.n.Logger().Warn("TEST: disturbance begins", "name", d.name)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		s.run(d, targets)
	}()
	s.browseUntil(ended, active, covered)
	s.n.Logger().Warn("TEST: disturbance has ended", "name", d.name)
	if d.outcome == kept && !covered {
		s.checkLeasesKept(leases)
	}

	var visits sync.WaitGroup
	var took [3]time.Duration
	visits.Go(func() { took[0] = s.wantPage("the active visitor", active, activeLimit) })
	visits.Go(func() { took[1] = s.wantPage("the returning visitor", resting, knownLimit) })
	visits.Go(func() { took[2] = s.wantNewVisitor(newLimit) })
	visits.Wait()
	s.t.Logf("%s at %s on %d of %d machines: active %.0f s, idle %.0f s, new %.0f s",
		d.name, start.Format(time.TimeOnly), len(targets), len(s.members), took[0].Seconds(), took[1].Seconds(), took[2].Seconds())
	s.awaitHealth()
}

// run runs a disturbance on several machines concurrently, and checks their builds and identities.
func (s *scenario) run(d disturbance, targets []*member) {
	var running sync.WaitGroup
	for _, m := range targets {
		running.Go(func() {
			r, builds, identities, start := m.router, m.builds(), m.Edge.Identities(), time.Now()
			d.run(m)
			limit := uint64(maxBuildBurst + maxBuildRate*time.Since(start).Seconds())
			if m.router == r && m.builds()-builds > limit {
				s.t.Errorf("%s: %d builds in %v, want at most %d", d.name, m.builds()-builds, time.Since(start), limit)
			}
			if d.outcome != lost && m.Edge.Identities() != identities {
				s.t.Errorf("%s: the router took a new identity, want the one that its leases lead to", d.name)
			}
		})
	}
	running.Wait()
}

// browseUntil requests pages until ended is closed. If covered is set, each must arrive.
func (s *scenario) browseUntil(ended <-chan struct{}, v *netsim.Visitor, covered bool) {
	for {
		if covered {
			s.wantPage("the active visitor, with other machines undisturbed,", v, keptLimit)
		} else {
			v.Page(2 * time.Second)
		}
		select {
		case <-ended:
			return
		case <-time.After(3 * time.Second):
		}
	}
}

// checkLeasesKept checks that the site still lists earlier leases that are not due for renewal. One
// or two may have died by chance.
func (s *scenario) checkLeasesKept(before []i2p.Lease) {
	now := s.leases()
	missing := slices.DeleteFunc(before, func(l i2p.Lease) bool {
		return time.Until(l.End) < 2*time.Minute || slices.ContainsFunc(now, l.SameTunnel)
	})
	if len(missing) > 2 {
		s.t.Errorf("%d leases were unlisted, want all kept while no router can replace them", len(missing))
	}
}

// awaitHealth checks that all routers return to service, and that the status says so.
func (s *scenario) awaitHealth() {
	var fault error
	for deadline := time.Now().Add(rebuildLimit); time.Now().Before(deadline); time.Sleep(5 * time.Second) {
		if fault = s.health(); fault == nil {
			return
		}
	}
	s.t.Errorf("%v after the last page: %v", rebuildLimit, fault)
}

func (s *scenario) health() error {
	status := s.site.Balancer.Status()
	if text := status.GetUnreachable(); text != "" {
		return fmt.Errorf("status = %q, want the site reachable", text)
	}
	for i, f := range status.GetFrontends() {
		problems := s.members[i].router.Status().Problems
		if len(problems) > 0 || f.GetSuspected() || !f.GetServing() {
			return fmt.Errorf("router %d: serving = %v, suspected = %v, problems %v; want it in service", i, f.GetServing(), f.GetSuspected(), problems)
		}
	}
	return nil
}

// quickSeeds begin with a pause and a cut of the only edge, a pause of one of three, a new edge, a busy
// thread, a closed connection, a wrong clock, and stalled outbound tunnels.
var quickSeeds = []int{1, 19, 2, 7, 8, 9, 27, 36}

func chooseSeeds() (all []int) {
	count := cmp.Or(*seeds, shortOrSoak(0, 500))
	if count == 0 {
		return quickSeeds
	}
	for seed := range count {
		all = append(all, seed)
	}
	return all
}

// TestDisturbances runs sites behind one or three edges through disturbances. The first of a seed's
// disturbances follows the table, and a second one is random. A panic, a deadlock or a goroutine that
// outlives the site fails the test too.
func TestDisturbances(t *testing.T) {
	for _, seed := range chooseSeeds() {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			s := &scenario{rand: rand.New(rand.NewPCG(uint64(seed), 41))}
			config := netsim.Config{Seed: uint64(seed), Routers: 3000, Floodfills: 400, BuildSuccess: usualBuildSuccess, Stored: s.checkStore}
			simulate(t, config, func(t *testing.T, n *netsim.Network) {
				s.t, s.n = t, n
				s.start(choose(seed%3 == 2, 3, 1))
				for _, d := range []disturbance{disturbances[seed%len(disturbances)], disturbances[s.rand.IntN(len(disturbances))]} {
					targets := s.members
					if d.shared || s.rand.IntN(3) != 0 {
						targets = targets[s.rand.IntN(len(targets)):][:1]
					}
					idle := []time.Duration{time.Minute, time.Minute, 5 * time.Minute, 9 * time.Minute}[s.rand.IntN(4)]
					s.disturb(d, targets, idle)
				}
			})
		})
	}
}
