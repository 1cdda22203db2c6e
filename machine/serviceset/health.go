package serviceset

import (
	"cmp"
	"context"
	"net"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/internal/beat"
)

const healthInterval = 250 * time.Millisecond

// reportHealth periodically reports the health of each port, so that a failed service loses only
// its own visitors.
func (set *Set) reportHealth(ctx context.Context, node backend.Node) {
	var reported map[uint16]error
	for beat.Sleep(ctx, healthInterval) {
		ports, portless := set.health()
		if _, served := ports[0]; !served {
			ports[0] = net.ErrClosed
		}
		for port := range reported {
			if _, served := ports[port]; !served {
				backend.ReportPortHealth(node, port, net.ErrClosed)
			}
		}
		for port, err := range ports {
			backend.ReportPortHealth(node, port, err)
		}
		backend.ReportHealth(node, portless)
		reported = ports
	}
}

// Withhold reports all ports as unhealthy, until it is called with nil.
func (set *Set) Withhold(reason error) { set.withheld.Store(&reason) }

// health returns the failure or nil for each port that has a service. The failure of a service that
// has never opened a port concerns all ports, since it is unknown which visitors need it.
func (set *Set) health() (ports map[uint16]error, portless error) {
	if reason := set.withheld.Load(); reason != nil {
		portless = *reason
	}

	ports = map[uint16]error{}
	for _, u := range set.current() {
		if u.finished.Load() {
			continue
		}
		if u.bridge() != nil {
			u.addBridgeHealth(ports)
			continue
		}
		err := u.Health()
		if err != nil && u.isResuming() {
			err = errResuming
		}
		if u.isManaged() && set.mover.isRestarting.Load() {
			err = nil
		}
		if err != nil {
			err = healthcheck.ServiceError{Service: u.Name, Err: err}
		}
		numbers := u.portNumbers()
		if len(numbers) == 0 {
			portless = cmp.Or(portless, err)
		}
		for _, port := range numbers {
			ports[port] = cmp.Or(ports[port], err) // streams and datagrams may share a number
		}
	}
	return ports, portless
}

// portNumbers returns the ports of a built-in service, or those that a plugin has open. One that fails may have
// closed them, so its last ones count until it has others.
func (u *unit) portNumbers() (all []uint16) {
	claims := u.claims()
	if u.plugin != nil {
		claims = u.set.ports.heldBy(u)
	}
	for _, c := range claims {
		all = append(all, c.port)
	}
	if len(all) > 0 {
		u.lastPorts = all
	}
	return u.lastPorts
}

// Health returns why the service cannot serve visitors, or nil.
func (u *unit) Health() error {
	if err := u.awaitedData(); err != nil {
		return err
	}
	if err := u.startErr.Load(); err != nil {
		return *err
	}
	if u.isHeld() {
		return nil
	}
	if u.plugin != nil {
		return u.plugin.Health()
	}
	if u.bridge() != nil {
		return u.bridgeHealth()
	}
	if u.linkedHealth != nil {
		return u.linkedHealth()
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.healthErr
}
