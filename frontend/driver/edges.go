package driver

import (
	"context"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
)

// edgeState records which routers are behind an edge. A single directly connected router would
// expose a site whose other routers are behind edges, so such a router carries no traffic unless
// the operator has confirmed it.
type edgeState struct {
	routerHasEdge bool // this router had an edge when it was last seen
	siteHasEdge   bool // at least one of the Destination's routers has an edge
	// inherited means that only an earlier leader has reported an edge.
	inherited bool
}

// applyOrders updates e from a leader's orders. A new leader discovers the routers one at a time,
// so its claim that no router has an edge is trusted only after it has signed a LeaseSet.
func (e *edgeState) applyOrders(o *controlpb.RouterOrders) {
	e.inherited = e.inherited && !o.GetEdges() && o.GetLeaseSet() == nil
	e.siteHasEdge = o.GetEdges() || e.inherited
}

// firstEdgeTimeout is how long a newly started embedded router may take to connect to its edge
// before a failure is reported.
const firstEdgeTimeout = time.Second

// awaitEdge returns an error if the embedded router is not connected to its edge. At startup it
// first waits up to firstEdgeTimeout for the connection.
func (d *Driver) awaitEdge(ctx context.Context) error {
	state, changed := d.config.Embedded.Availability()
	if state.Err != nil && d.Status().Err == errConnecting {
		select {
		case <-changed:
		case <-time.After(firstEdgeTimeout):
		case <-ctx.Done():
		}
		state, _ = d.config.Embedded.Availability()
	}
	return state.Err
}

// checkEdge returns ctlwire.ErrDirect if the router of a session must not be used.
func (d *Driver) checkEdge(s session) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.edges.routerHasEdge = s.HasEdge()
	exposesSite := d.edges.siteHasEdge && !d.edges.routerHasEdge
	if exposesSite && !d.config.AllowDirect {
		return ctlwire.ErrDirect
	}
	return nil
}

// Edge reports whether the router was behind an edge when it was last seen, and whether the router
// itself has confirmed that.
func (d *Driver) Edge() (hasEdge, confirmed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.edges.routerHasEdge, d.status.Err == nil || d.status.Err == ctlwire.ErrDirect
}
