package faults

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

const (
	// noticeLimit is how soon after a loss has begun the idle visitors must know of it.
	noticeLimit = 20 * time.Second
	// waitLimit is how long a loss may keep a visitor waiting.
	waitLimit = time.Minute
)

// A lossKind is a way to lose a machine for good.
type lossKind struct {
	name string
	lose func(*mt.World, *mt.Machine)
}

var lossKinds = []lossKind{
	{"crash", func(_ *mt.World, m *mt.Machine) { m.Kill() }},
	{"power cut", cutPower},
	{"stop", func(_ *mt.World, m *mt.Machine) { m.Stop() }},
}

func cutPower(w *mt.World, m *mt.Machine) {
	w.LAN.Hang(m.Name)
	m.Kill()
	m.ClearMemory()
	m.Edge.Kill()
}

// A victimRole says what the lost machine is to its cluster.
type victimRole struct {
	name        string
	owns, leads bool
}

var victimRoles = []victimRole{
	{"leading owner", true, true},
	{"owner", true, false},
	{"leader", false, true},
	{"follower", false, false},
}

// leaseAges are the times from a lease's listing to the loss. They cover its ten minutes, and the minute for which
// Java I2P uses it afterwards. They are closest where a renewal can explain its withdrawal.
var leaseAges = []time.Duration{
	time.Second, time.Minute, 3 * time.Minute, 5 * time.Minute, 7 * time.Minute,
	490 * time.Second, 510 * time.Second, 530 * time.Second, 550 * time.Second, 570 * time.Second, 590 * time.Second, 610 * time.Second,
}

// TestLossAtEveryMoment loses a machine of each role at each age of one of its leases. The kinds of loss take turns,
// so that each also meets every role and every age. So do the troubles from which a machine returns, and their
// durations. With ONELEASE_SOAK it tries each kind at each age.
func TestLossAtEveryMoment(t *testing.T) {
	var seed uint64
	for r, role := range victimRoles {
		for k, kind := range lossKinds {
			for a, age := range leaseAges {
				seed++
				if hasTurn := (r+a)%len(lossKinds) == k; hasTurn || isSoak() {
					runLoss(t, seed, role, kind, age)
				}
			}
		}
	}

	for r, role := range victimRoles {
		for k, kind := range troubles {
			for a, age := range leaseAges {
				seed++
				if hasTurn := (r+a)%len(troubles) == k; hasTurn || isSoak() {
					runTrouble(t, seed, role, kind, troubleTimes[(2*r+k+a)%len(troubleTimes)], age)
				}
			}
		}
	}
}

// TestLossOfOldLeases is the part of TestLossAtEveryMoment that every change must pass.
func TestLossOfOldLeases(t *testing.T) {
	powerCut := lossKinds[1]
	for _, role := range victimRoles[:2] {
		runLoss(t, 1, role, powerCut, 530*time.Second)
	}
}

func runLoss(t *testing.T, seed uint64, role victimRole, kind lossKind, age time.Duration) {
	name := fmt.Sprintf("%s/%s/%v", role.name, kind.name, age)
	runAtLeaseAge(t, name, seed, role, age, func(c *webCluster, a *audience, victim *mt.Machine) { c.loseBefore(a, victim, kind) })
}

// runAtLeaseAge calls play when a lease of a machine with the role has that age, and an audience has gathered.
func runAtLeaseAge(t *testing.T, name string, seed uint64, role victimRole, age time.Duration, play func(*webCluster, *audience, *mt.Machine)) {
	t.Run(name, func(t *testing.T) {
		switches.SkipUnlessLong(t) // simulates a cluster for minutes
		t.Parallel()
		mt.Run(t, seed, func(t *testing.T, w *mt.World) {
			c := &webCluster{w, t, w.NewSite(upprocess.MainSite)}
			w.StartCluster(3, c.site)
			victim := c.assign(role, seed)
			a := c.newAudience()
			defer a.close()

			c.awaitLeaseAge(victim, age, a)
			play(c, a, victim)
		})
	})
}

// assign returns a machine that has the role. The seed chooses among the candidates.
func (c *webCluster) assign(role victimRole, seed uint64) *mt.Machine {
	owner := c.Machines[0]
	other := c.Machines[1+seed%2]
	if role.owns != role.leads {
		testkit.Check(c.t, other.Lead())
		c.Await(other.Name+" to lead", time.Minute, func() bool { return c.Leader() == other })
	}
	if role.owns {
		return owner
	}
	return other
}

func (c *webCluster) newAudience() *audience {
	var seed atomic.Uint64
	return newAudience(c.t, c.World, c.site, func() *mt.Visitor { return c.NewPublicVisitor(medianProfile, seed.Add(1)) })
}

// awaitLeaseAge gathers an audience, and returns when one of the machine's leases has that age. One idle visitor
// gets its LeaseSet earlier than the others, so that it holds leases which are no longer listed.
func (c *webCluster) awaitLeaseAge(m *mt.Machine, age time.Duration, a *audience) {
	const (
		leaseLifetime = 10 * time.Minute
		earlyLead     = 150 * time.Second
	)
	time.Sleep(time.Minute) // for the leases to reach their machines
	lossAt := c.lastLeaseEnd(m).Add(age - leaseLifetime)
	if time.Until(lossAt) < earlyLead {
		lossAt = lossAt.Add(leaseLifetime - 30*time.Second) // the lease's successor
	}

	time.Sleep(time.Until(lossAt) - earlyLead)
	a.rest(a.newVisitor())
	time.Sleep(time.Until(lossAt) - audienceLead)
	a.gather()
}

// lastLeaseEnd waits until the machine has a lease. If the leader has changed while the leases were being
// spread, that can take until their renewal.
func (c *webCluster) lastLeaseEnd(m *mt.Machine) time.Time {
	c.Await(m.Name+" to have a lease", i2p.MaxLeaseSetLife, func() bool { return len(c.leasesOf(m)) > 0 })
	return slices.MaxFunc(c.leasesOf(m), func(a, b i2p.Lease) int { return a.End.Compare(b.End) }).End
}

// loseBefore loses a machine before an audience, and checks what each visitor gets.
func (c *webCluster) loseBefore(a *audience, victim *mt.Machine, kind lossKind) {
	if len(a.idle) == 0 || len(a.browsers) == 0 || len(a.downloads) == 0 {
		c.t.Fatalf("the audience has %d idle, %d browsing and %d downloading visitors, want some of each", len(a.idle), len(a.browsers), len(a.downloads))
	}
	leases := a.leasesByMachine()[victim]
	gone := make(chan struct{})
	go func() {
		defer close(gone)
		kind.lose(c.World, victim)
	}()

	time.Sleep(noticeLimit)
	a.checkNotices(leases)

	<-gone
	time.Sleep(waitLimit)
	a.checkWaits(waitLimit)
	a.checkSurvivors(victim)
}
