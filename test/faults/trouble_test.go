package faults

import (
	"fmt"
	"testing"
	"time"

	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// One machine's trouble stays on that machine: a stream between a visitor and a healthy machine is never reset, and
// new visitors are served. That holds during the trouble, and after it.

// A trouble is a fault during which a machine goes on running, and from which it returns.
type trouble struct {
	name    string
	disturb disturbance
}

var (
	cutOff    = trouble{"cut off", lostLink}
	offline   = trouble{"offline", both(lostLink, lostUplink)}
	paused    = trouble{"paused", both(lostLink, pausedEdge)}
	lateClock = trouble{"behind time", wrongClock(-3 * time.Minute)}
	troubles  = []trouble{cutOff, offline, paused, lateClock}
	// troubleTimes lie before, between and after the timeouts of the machines' connections, and those of visitors.
	troubleTimes = []time.Duration{10 * time.Second, 22 * time.Second, 45 * time.Second, 90 * time.Second, 3 * time.Minute}
)

// lostLink separates one machine from the others. Unlike lostLAN, its end leaves other partitions in place.
func lostLink(w *mt.World, m *mt.Machine, on bool) {
	if on {
		w.LAN.Hang(m.Name)
	} else {
		w.LAN.Unblock(m.Name, "")
		w.LAN.Unblock("", m.Name)
	}
}

func wrongClock(offset time.Duration) disturbance {
	return func(_ *mt.World, m *mt.Machine, on bool) {
		if on {
			m.SetClock(offset)
		} else {
			m.SetClock(0)
		}
	}
}

func both(first, second disturbance) disturbance {
	return func(w *mt.World, m *mt.Machine, on bool) {
		first(w, m, on)
		second(w, m, on)
	}
}

// TestOwnerIsCutOff is the part of the troubles of TestLossAtEveryMoment that every change must pass.
func TestOwnerIsCutOff(t *testing.T) {
	runTrouble(t, 1, victimRoles[0], cutOff, 45*time.Second, time.Minute)
}

func runTrouble(t *testing.T, seed uint64, role victimRole, kind trouble, duration, age time.Duration) {
	name := fmt.Sprintf("%s/%s for %v/%v", role.name, kind.name, duration, age)
	runAtLeaseAge(t, name, seed, role, age, func(c *webCluster, a *audience, victim *mt.Machine) {
		checkTrouble(a, victim, kind, duration)
	})
}

// aftermath is how long a machine's return may have effects. Its probes would last for a minute.
const aftermath = 75 * time.Second

// checkTrouble gives a machine a trouble before an audience, and checks the visitors of the other machines.
func checkTrouble(a *audience, victim *mt.Machine, kind trouble, duration time.Duration) {
	a.t.Helper()
	a.admitNewcomers(duration + aftermath - waitLimit)
	kind.disturb(a.w, victim, true)
	time.Sleep(duration)
	if duration > 30*time.Second && victim.HasWrongClock() && a.w.Owner(a.site) == victim {
		a.t.Errorf("%s is still the owner after %v with a wrong clock", victim.Name, duration)
	}

	kind.disturb(a.w, victim, false)
	time.Sleep(aftermath)
	a.checkSurvivors(victim)
	a.checkNewcomers(waitLimit)
	a.checkWaits(waitLimit)
}
