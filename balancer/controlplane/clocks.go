package controlplane

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/roster"
)

// The owner checks the dates of new sessions and of visitors' leases against its own clock. A backend whose machine
// has a wrong one is therefore unfit, although it reaches the other machines' routers.

// refusingClockError is the error of the owner's clock from which it refuses new visitors, or takes their leases for expired.
const refusingClockError = 2 * time.Minute

// readRouters records what the routers' reports say of the backends, each of which has its machine's name.
func (o *owners) readRouters() {
	o.mu.Lock()
	backends := slices.Collect(maps.Keys(o.conns))
	o.mu.Unlock()
	if len(backends) == 0 { // the planner may not be needed
		return
	}
	planner, err := o.dest.fleet()
	if err != nil {
		return
	}
	clockErrors := planner.ClockErrors(func(router string) string { return roster.MachineOf(router, backends) })
	allInDoubt := planner.AllInDoubt()

	o.mu.Lock()
	defer o.mu.Unlock()
	o.allInDoubt = allInDoubt
	for name, l := range o.conns {
		l.clockError = clockErrors[name]
	}
}

// clockProblem describes the backend's wrong clock, or returns "".
func (l *backendConn) clockProblem() string {
	if l.clockError == 0 {
		return ""
	}
	direction := "ahead"
	if l.clockError < 0 {
		direction = "behind"
	}
	return fmt.Sprintf("the clock of %s is %v %s: set it, and run NTP", l.name, l.clockError.Abs().Round(time.Second), direction)
}

// refusesVisitors reports whether the backend's clock keeps it from serving new visitors as the owner.
func (l *backendConn) refusesVisitors() bool { return l.clockError.Abs() >= refusingClockError }

// healthWithClock returns the backend's health, in which a wrong clock is the reason why it could use no router.
func (l *backendConn) healthWithClock() *controlpb.Health {
	if l.clockError == 0 || l.health == nil {
		return l.health
	}
	health := proto.CloneOf(l.health)
	health.RoutersError = l.clockProblem()
	return health
}
