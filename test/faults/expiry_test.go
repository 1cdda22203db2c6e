package faults

import (
	"testing"
	"time"

	"github.com/onelease/onelease/machine/upprocess"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// An absence takes a machine away while its tunnels grow old, and lets it return with them.
type absence struct {
	name     string
	role     victimRole
	fault    disturbance
	duration time.Duration
	// hasYoungLeases gives another machine younger leases beforehand. Otherwise all end together, as after a cold start.
	hasYoungLeases bool
	// meanwhile, if set, runs 5 s before the return, and afterwards when the machine is back.
	meanwhile, afterwards func(w *mt.World, away *mt.Machine)
}

func frozenMachine(w *mt.World, m *mt.Machine, on bool) {
	lostLAN(w, m, on)
	pausedEdge(w, m, on)
}

// lostLinks cuts all machines off from each other.
func lostLinks(w *mt.World, _ *mt.Machine, on bool) {
	for _, m := range w.Machines {
		lostLAN(w, m, on)
	}
}

// passLeadership lets a machine lead that neither leads nor has been away.
func passLeadership(w *mt.World, away *mt.Machine) {
	leader := w.Leader()
	for _, m := range w.Machines {
		if m != leader && m != away {
			insist(w, m.Name+" to lead", m.Lead)
			return
		}
	}
}

func leadAfterReturn(w *mt.World, away *mt.Machine) { insist(w, away.Name+" to lead", away.Lead) }

// TestReturnKeepsTheExpiry checks that a machine which returns with old leases does not shorten the published LeaseSet.
func TestReturnKeepsTheExpiry(t *testing.T) {
	leadingOwner, owner, leader, follower := victimRoles[0], victimRoles[1], victimRoles[2], victimRoles[3]
	const long, short = 135 * time.Second, 12 * time.Second
	for _, a := range []absence{
		{name: "leading owner is cut off", role: leadingOwner, fault: lostLAN, duration: long},
		{name: "leading owner is cut off briefly", role: leadingOwner, fault: lostLAN, duration: short},
		{name: "leading owner is frozen", role: leadingOwner, fault: frozenMachine, duration: long},
		{name: "owner is cut off", role: owner, fault: lostLAN, duration: long},
		{name: "owner is cut off briefly", role: owner, fault: lostLAN, duration: short},
		{name: "leader is cut off", role: leader, fault: lostLAN, duration: long},
		{name: "follower is cut off", role: follower, fault: lostLAN, duration: long},
		{name: "follower misses an election", role: follower, fault: lostLAN, duration: long, meanwhile: passLeadership},
		{name: "all are cut off", role: leadingOwner, fault: lostLinks, duration: long, hasYoungLeases: true},
		{name: "all are cut off briefly", role: owner, fault: lostLinks, duration: short, hasYoungLeases: true},
		{name: "leading owner is killed", role: leadingOwner, fault: killedProcess, duration: long},
		{name: "election after the return", role: leadingOwner, fault: lostLAN, duration: long, afterwards: passLeadership},
		{name: "former leader leads again", role: leadingOwner, fault: lostLAN, duration: long, afterwards: leadAfterReturn},
	} {
		t.Run(a.name, func(t *testing.T) {
			t.Parallel()
			runWorld(t, a.run)
		})
	}
}

func (a absence) run(t *testing.T, w *mt.World) {
	const leftAtReturn = 100 * time.Second
	c := &webCluster{w, t, w.NewSite(upprocess.MainSite)}
	w.StartCluster(3, c.site)
	time.Sleep(time.Minute) // for the leases to reach their machines
	m := c.assign(a.role, 1)
	returnAt := c.lastLeaseEnd(m).Add(-leftAtReturn)
	if a.hasYoungLeases {
		time.Sleep(time.Minute)
		disturb(w, killedEdge, 10*time.Second, w.Machines[1])
	}
	time.Sleep(time.Until(returnAt) - a.duration)

	a.fault(w, m, true)
	time.Sleep(a.duration - 5*time.Second)
	if a.meanwhile != nil {
		a.meanwhile(w, m)
	}
	time.Sleep(5 * time.Second)

	watched := make(chan struct{})
	go func() {
		defer close(watched)
		c.expectNoSetback(2 * time.Minute)
	}()
	a.fault(w, m, false)
	if a.afterwards != nil {
		a.afterwards(w, m)
	}
	<-watched
}

// expectNoSetback checks for a time that the expiry of the LeaseSet in the netDB never moves back.
func (c *webCluster) expectNoSetback(duration time.Duration) {
	var expires time.Time
	for range duration / (100 * time.Millisecond) {
		ls := c.Lookup(c.site)
		if ls == nil || ls.Expires.Before(expires) {
			c.t.Errorf("at %v: LeaseSet in the netDB = %+v, want one that lasts until %v", time.Now(), ls, expires)
			return
		}
		expires = ls.Expires
		time.Sleep(100 * time.Millisecond)
	}
}
