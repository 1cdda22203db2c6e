package faults

import (
	"time"

	ct "github.com/onelease/onelease/test/testkit/clustertest"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// A disturbance is a fault of one machine that can be switched on and off.
type disturbance func(w *mt.World, m *mt.Machine, on bool)

func pausedEdge(_ *mt.World, m *mt.Machine, on bool) { m.Edge.SetPaused(on) }

func killedEdge(_ *mt.World, m *mt.Machine, on bool) {
	if on {
		m.Edge.Kill()
	} else {
		m.Edge.Start()
	}
}

func lostUplink(_ *mt.World, m *mt.Machine, on bool) {
	if on {
		m.Edge.SetLoss(1)
	} else {
		m.Edge.SetLoss(0)
	}
}

func lostLAN(w *mt.World, m *mt.Machine, on bool) {
	if on {
		w.LAN.Hang(m.Name)
	} else {
		w.LAN.Heal()
	}
}

func killedProcess(_ *mt.World, m *mt.Machine, on bool) {
	if on {
		m.Kill()
	} else {
		ct.Check(m.Start())
	}
}

// application disturbs the application of the first site.
func application(condition mt.Condition) disturbance {
	return func(w *mt.World, m *mt.Machine, on bool) {
		if on {
			m.Application(w.Sites[0]).Set(condition)
		} else {
			m.Application(w.Sites[0]).Set(mt.Healthy)
		}
	}
}

// disturb applies a disturbance to the machines for a time.
func disturb(w *mt.World, d disturbance, duration time.Duration, machines ...*mt.Machine) {
	for _, m := range machines {
		d(w, m, true)
	}
	time.Sleep(duration)
	for _, m := range machines {
		d(w, m, false)
	}
}
