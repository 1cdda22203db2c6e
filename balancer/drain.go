package balancer

import (
	"context"
	"fmt"
	"time"

	"github.com/onelease/onelease/balancer/fleet"
	"github.com/onelease/onelease/raftstate/ledger"
)

// Errors returned by Drain, besides ErrNotMember and those of the Store.
var (
	// ErrUnknownFrontend means that no frontend of that name was ever attached.
	ErrUnknownFrontend = ledger.ErrUnknownFrontend
	// ErrLastMember means that no other router could serve new visitors.
	ErrLastMember = fleet.ErrLastRouter
)

// drainTimeout bounds the commit of a drain.
const drainTimeout = 5 * time.Second

// Drain takes a serving router out of service, or returns it to service. Drains are replicated, so they
// survive elections and restarts. Drain is idempotent.
//
// On Onelease routers replies move immediately, and the router's leases stay listed until they
// expire, so that the netDB does not show the drain.
//
// A stock router leaves the published LeaseSet within Policy.PublishGap, so that new visitors use others. It
// serves its current visitors for Policy.DrainLimit. Its frontend then closes the session until the drain is
// undone.
//
// Only the leader can drain. The errors are those above and those of package ledger.
func (b *Balancer) Drain(name string, on bool) error {
	b.rolesMu.Lock()
	defer b.rolesMu.Unlock()

	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()

	if err := b.activePlanner().Drain(ctx, name, on); err != nil {
		return fmt.Errorf("drain %.80q: %w", name, err)
	}
	return nil
}

// DrainFast is like Drain, but also removes an Onelease router's leases from the LeaseSet
// immediately. Anybody who watches the LeaseSet can then infer that there are several routers. On
// stock routers every drain is fast.
func (b *Balancer) DrainFast(name string) error {
	err := b.Drain(name, true)
	if routerFleet := b.fleet.Load(); err == nil && routerFleet != nil {
		routerFleet.Unlist(name)
	}
	return err
}

// drained reports whether the frontend is drained in the replicated state, which records it as a
// frontend without roles.
func (b *Balancer) drained(name string) bool {
	f, known := b.cfg.Store.State().Frontends[name]
	return known && f.Destination == b.hash && f.Roles == ledger.Roles{}
}

// isEnrolled reports whether the frontend is in the cluster's list of nodes.
func (b *Balancer) isEnrolled(name string) bool {
	_, isListed := b.cfg.Store.State().Nodes[ledger.NodeID{Role: ledger.RoleFrontend, Name: name}]
	return isListed
}
