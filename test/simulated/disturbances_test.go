package simulated

import (
	"time"

	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/i2p"
)

// An outcome is what a disturbance of all of a site's routers leaves of its tunnels.
type outcome int

const (
	// kept: no tunnel is lost, and the site must not give any up.
	kept outcome = iota
	// damaged: some tunnels or LeaseSets may be lost.
	damaged
	// lost: all tunnels are gone, so a visitor that kept the LeaseSet waits until that expires.
	lost
	// unfindable: the floodfills that visitors ask may lack the LeaseSet until the next one is published.
	unfindable
)

// A disturbance is a fault of one machine or of the network.
type disturbance struct {
	name    string
	outcome outcome
	// shared means that the fault affects the whole site or network, so other routers do not help.
	shared bool
	// run starts the fault, and returns once its cause is gone.
	run func(*member)
}

// during returns a function that switches a fault on for the given time.
func during(d time.Duration, set func(m *member, on bool)) func(*member) {
	return func(m *member) {
		set(m, true)
		time.Sleep(d)
		set(m, false)
	}
}

func pauseEdge(m *member, on bool)   { m.Edge.SetPaused(on) }
func pauseRouter(m *member, on bool) { m.Edge.SetRouterPaused(on) }
func occupyNetDB(m *member, on bool) { m.Edge.SetNetDBBusy(on) }
func refuseAll(m *member, on bool)   { m.SetEdgeRefusing(on) }

// choose returns whenOn while a fault is on, and otherwise whenOff.
func choose[T any](on bool, whenOn, whenOff T) T {
	if on {
		return whenOn
	}
	return whenOff
}

func lose(fraction float64) func(*member, bool) {
	return func(m *member, on bool) { m.Edge.SetLoss(choose(on, fraction, 0)) }
}

func stepClock(step time.Duration) func(*member, bool) {
	return func(m *member, on bool) { m.SetClock(choose(on, step, 0)) }
}

func failBuilds(m *member, on bool) { m.n.SetBuildSuccess(choose(on, 0.02, usualBuildSuccess)) }

func silenceFloodfills(m *member, on bool) { m.n.SetSilentFloodfills(choose(on, 80, 0)) }

func stopEdge(m *member, on bool) {
	if on {
		m.Edge.Kill()
	} else {
		m.Edge.Start()
	}
}

func stopRouter(m *member, on bool) {
	if on {
		m.stop()
	} else {
		m.start()
	}
}

func stopLeader(m *member, on bool) {
	if on {
		m.site.StopBalancer()
	} else {
		m.site.StartBalancer()
		time.Sleep(5 * time.Second) // the routers report, and it signs its first LeaseSet
	}
}

// pauseEdgeAndLeader makes a new leader find a router that is suspected.
func pauseEdgeAndLeader(m *member) {
	m.Edge.SetPaused(true)
	during(5*time.Second, stopLeader)(m)
	time.Sleep(15 * time.Second)
	m.Edge.SetPaused(false)
}

func drainFast(m *member, on bool) { m.site.SetDrained(m.index, on) }

func restartAsFloodfill(m *member, on bool) {
	if !on {
		m.wantProblem("edge")
	}
	m.Edge.Kill()
	m.Edge.SetFloodfill(on)
	m.Edge.Start()
}

// starve makes the router run for only a moment every few seconds.
func starve(m *member) {
	for range 30 {
		during(m.between(time.Second, 3*time.Second), pauseRouter)(m)
		time.Sleep(100 * time.Millisecond)
	}
}

// overflow pauses the router until i2pd closes the connection, whose queue is full.
func overflow(m *member) {
	m.Edge.SetRouterPaused(true)
	time.Sleep(10 * time.Second)
	m.Edge.Disconnect()
	m.Edge.SetRouterPaused(false)
}

// disconnectPausedEdge makes the router's dials time out, so that it must keep its identity without
// a connection.
func disconnectPausedEdge(m *member) {
	m.Edge.SetPaused(true)
	m.Edge.Disconnect()
	time.Sleep(19 * time.Second)
	m.Edge.SetPaused(false)
	time.Sleep(2 * time.Second) // the last dial times out
}

// restartUnnoticed restarts the edge without any dial being refused.
func restartUnnoticed(m *member) {
	m.Edge.Kill()
	m.Edge.Start()
}

// installNewEdge starts the router without caches, beside an i2pd that saves its netDb late.
func installNewEdge(m *member) {
	m.stop()
	m.Edge.Kill()
	m.Edge.SetNetDBEmpty(true)
	m.Edge.Start()
	m.Config.Dir = m.t.TempDir()
	m.start()
	time.Sleep(m.between(130*time.Second, 4*time.Minute))
	m.Edge.SetNetDBEmpty(false)
}

func startWithWrongClock(offset time.Duration) func(*member) {
	return func(m *member) {
		m.stop()
		m.SetClock(offset)
		m.start()
		time.Sleep(time.Minute)
		m.wantProblem("clock")
		m.SetClock(0)
	}
}

// stopHops stops the middle hop of all of the router's tunnels in one direction.
func stopHops(m *member, inbound bool) (restore func()) {
	in, out := m.tunnels()
	var stopped []i2p.Hash
	for _, t := range choose(inbound, in, out) {
		hop := ctlwire.ParseHashes(t.GetHops())[1]
		m.n.SetStopped(hop, true)
		stopped = append(stopped, hop)
	}
	return func() {
		for _, hop := range stopped {
			m.n.SetStopped(hop, false)
		}
	}
}

// stallTunnels makes the tunnels of one direction fail their tests while none can be built, and then
// adds a spell of loss.
func stallTunnels(inbound bool) func(*member) {
	return func(m *member) {
		m.n.SetBuildSuccess(0)
		restore := stopHops(m, inbound)
		time.Sleep(40 * time.Second)
		during(40*time.Second, lose(0.3))(m)
		restore()
		m.n.SetBuildSuccess(usualBuildSuccess)
	}
}

var disturbances = []disturbance{
	{"edge paused for 2 s", kept, false, during(2*time.Second, pauseEdge)},
	{"edge paused for 7 s", kept, false, during(7*time.Second, pauseEdge)},
	{"edge paused for 30 s", kept, false, during(30*time.Second, pauseEdge)},
	{"edge paused for 120 s", kept, false, during(120*time.Second, pauseEdge)},
	{"edge restarted", lost, false, during(2*time.Second, stopEdge)},
	{"edge restarted unnoticed", lost, false, restartUnnoticed},
	{"edge killed", lost, false, during(3*time.Minute, stopEdge)},
	{"edge new", lost, false, installNewEdge},
	{"edge's netDB thread busy", kept, false, during(40*time.Second, occupyNetDB)},
	{"edge closes the connection", kept, false, overflow},
	{"edge paused and disconnected", kept, false, disconnectPausedEdge},
	{"edge refuses builds", damaged, false, during(3*time.Minute, refuseAll)},
	{"router paused for 2 s", kept, false, during(2*time.Second, pauseRouter)},
	{"router paused for 7 s", kept, false, during(7*time.Second, pauseRouter)},
	{"router paused for 30 s", kept, false, during(30*time.Second, pauseRouter)},
	{"router paused for 120 s", kept, false, during(120*time.Second, pauseRouter)},
	{"router restarted", lost, false, during(2*time.Second, stopRouter)},
	{"router starved", damaged, false, starve},
	{"line cut for 5 s", kept, false, during(5*time.Second, lose(1))},
	{"line cut for 20 s", kept, false, during(20*time.Second, lose(1))},
	{"line cut for 120 s", kept, false, during(120*time.Second, lose(1))},
	{"line cut for 900 s", lost, false, during(900*time.Second, lose(1))},
	{"line loses 5 %", damaged, false, during(2*time.Minute, lose(0.05))},
	{"line loses 20 %", damaged, false, during(2*time.Minute, lose(0.2))},
	{"line loses 50 %", damaged, false, during(2*time.Minute, lose(0.5))},
	{"new public address", damaged, false, during(40*time.Second, func(m *member, on bool) {
		if on {
			m.Edge.ChangeAddress()
		}
	})},
	{"clock 90 s behind at the start", lost, false, startWithWrongClock(-90 * time.Second)},
	{"clock 10 minutes ahead at the start", lost, false, startWithWrongClock(10 * time.Minute)},
	{"clock stepped forwards and back", kept, false, during(time.Minute, stepClock(90*time.Second))},
	{"clock stepped back and forwards", kept, false, during(time.Minute, stepClock(-10*time.Minute))},
	{"edge becomes a floodfill", lost, false, during(time.Minute, restartAsFloodfill)},
	{"router drained fast", damaged, false, during(4*time.Minute, drainFast)},
	{"leader replaced", kept, true, during(10*time.Second, stopLeader)},
	{"leader replaced while an edge is paused", damaged, true, pauseEdgeAndLeader},
	{"most builds fail", lost, true, during(10*time.Minute, failBuilds)},
	{"most floodfills silent", unfindable, true, during(10*time.Minute, silenceFloodfills)},
	{"outbound tunnels stall", damaged, true, stallTunnels(false)},
	{"inbound tunnels stall", damaged, true, stallTunnels(true)},
}
