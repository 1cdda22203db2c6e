package fleet

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/tunnel"
)

// A slot's tunnel is ordered from its lane's home router. If that is slow, other routers get the
// order too, but the home router's tunnel is preferred.

const (
	// firstBackupDelay is how long the home router builds alone. One more router joins after each
	// backupInterval, up to maxBuilders.
	firstBackupDelay = 12 * time.Second
	backupInterval   = 5 * time.Second
	maxBuilders      = 4
	// unscheduledWithin is the deadline that a router gets for an unscheduled slot.
	unscheduledWithin = 20 * time.Second

	// laneGateways is the number of possible gateways that are kept for each lane. A renewal first
	// tries its predecessor's gateway keptAttempts times.
	laneGateways = 16
	keptAttempts = 4
	// sampleInterval is how often a home router is asked for possible gateways.
	sampleInterval = 2 * time.Minute
)

// A supplier holds the leader's information about a router's inbound tunnels.
type supplier struct {
	// tunnels are as last reported. They remain valid while a frontend reopens its session.
	tunnels []tunnel.Supplied
	heard   bool // it has reported its ordered tunnels to this leader
	// displaced means that a failure or a fast drain has cost the router its leases, and that it
	// has not worked since.
	displaced bool

	sampling bool // it is being asked for possible gateways
}

// A build is a slot's order at one router. order is nil if an earlier leader has placed it.
type build struct {
	router *router
	order  *controlpb.TunnelOrders_Order
}

func (r *router) has(lease i2p.Lease) bool {
	return slices.ContainsFunc(r.tunnels, func(t tunnel.Supplied) bool { return t.Lease.SameTunnel(lease) })
}

func (r *router) supplied(order uint64) (i2p.Lease, bool) {
	if i := slices.IndexFunc(r.tunnels, func(t tunnel.Supplied) bool { return t.Order == order }); i >= 0 {
		return r.tunnels[i].Lease, true
	}
	return i2p.Lease{}, false
}

// responsive reports whether an order would reach the router now.
func (r *router) responsive() bool { return r.conn != nil && r.up() && !r.suspected.Load() }

// candidatesLocked returns the routers that can stand in for a home router, the most promising
// first.
func (f *Fleet) candidatesLocked() []*router {
	rank := func(r *router) int {
		rank := f.pool.listedOn(r)
		if !r.report.GetSends() { // it probably cannot build either
			rank += i2p.MaxLeases
		}
		if !r.responsive() {
			rank += 2 * i2p.MaxLeases
		}
		return rank
	}

	candidates := slices.DeleteFunc(slices.Clone(f.pool.homes), func(r *router) bool { return !r.takesLeases() })
	return slices.SortedStableFunc(slices.Values(candidates), func(a, b *router) int { return cmp.Compare(rank(a), rank(b)) })
}

// delivered returns the preferred router that has built the slot's tunnel and can serve visitors,
// and its lease. The router is nil if there is none.
func (s *slot) delivered() (*router, i2p.Lease) {
	for _, b := range s.builds { // the home router is first
		lease, built := b.router.supplied(s.id())
		if built && b.router.reached() && b.router.takesLeases() {
			return b.router, lease
		}
	}
	return nil, i2p.Lease{}
}

func (s *slot) orderedFrom(r *router) bool {
	return slices.ContainsFunc(s.builds, func(b build) bool { return b.router == r })
}

// inProgress reports whether a responsive router has the slot's order.
func (s *slot) inProgress() bool {
	return slices.ContainsFunc(s.builds, func(b build) bool { return b.router.responsive() })
}

// void reports whether a build can no longer yield the slot's tunnel.
func (s *slot) void(b build) bool {
	if !b.router.ready() || !b.router.takesLeases() {
		return true
	}
	_, built := b.router.supplied(s.id())
	return b.order == nil && !built // an earlier leader's order cannot be repeated
}

// orderLocked orders a lane's next tunnel when that is due: first from the home router, and then
// from one backup after another.
func (f *Fleet) orderLocked(i int, now time.Time) {
	p := &f.pool
	s := p.lanes[i].next
	if s == nil {
		return
	}
	if now.Before(s.OrderAt()) {
		p.wakeFor(s.OrderAt(), now)
		return
	}

	p.wakeFor(s.ListAt, now)
	s.builds = slices.DeleteFunc(s.builds, s.void)
	if r, _ := s.delivered(); r != nil {
		return
	}

	home := p.home(i)
	homeTakesOrders := home != nil && home.takesLeases()
	if homeTakesOrders && !s.orderedFrom(home) {
		s.builds = slices.Insert(s.builds, 0, f.newBuildLocked(s, home, now))
		s.backupAt = now.Add(firstBackupDelay)
	}
	f.orderBackupLocked(s, now)
}

// orderBackupLocked gives a slot's order to one more router, if the others are slow or unresponsive.
func (f *Fleet) orderBackupLocked(s *slot, now time.Time) {
	switch {
	case s.move: // only the home router's tunnel is of use
		return
	case len(s.builds) >= maxBuilders:
		return
	case s.inProgress() && now.Before(s.backupAt):
		f.pool.wakeFor(s.backupAt, now)
		return
	}

	for _, r := range f.candidatesLocked() {
		if r.responsive() && !s.orderedFrom(r) {
			s.builds = append(s.builds, f.newBuildLocked(s, r, now))
			s.backupAt = now.Add(backupInterval)
			f.pool.wakeFor(s.backupAt, now)
			return
		}
	}
}

func (f *Fleet) newBuildLocked(s *slot, r *router, now time.Time) build {
	within := unscheduledWithin
	if s.scheduled() {
		within = max(s.ListAt.Sub(now), time.Millisecond)
	}

	var gateways []i2p.Hash
	if !f.config.SelectHops { // otherwise the hops come from selectHopsLocked
		gateways = f.pool.lanes[s.Lane].takeGateways(r, s.keepGateway)
	}

	r.listedUntil = later(r.listedUntil, s.End)
	return build{r, &controlpb.TunnelOrders_Order{
		Id:       s.id(),
		WithinMs: within.Milliseconds(),
		Gateways: ctlwire.HashMessages(gateways),
	}}
}

// takeGateways returns the gateways that a router should try for the lane's next tunnel, in order.
// With keep, the first is the gateway of the current lease.
func (l *lane) takeGateways(r *router, keep bool) (gateways []i2p.Hash) {
	if keep && l.current != nil && l.current.router == r {
		gateways = slices.Repeat([]i2p.Hash{l.current.lease.Gateway}, keptAttempts)
	}
	if l.gatewaysFrom == r {
		gateways = append(gateways, l.gateways...)
		l.sampleAt = time.Time{} // the next order needs others
	}
	return gateways
}

// sampleLocked asks a router for possible gateways, if one of its lanes needs them.
//
// Each router knows other peers, so N routers that chose freely would use more gateways than one
// does. Instead a secret hash assigns each peer to one lane, and a lane stays with one router.
// Together the lanes thus draw from as many peers as one router knows, and no router can name a
// gateway for another.
func (f *Fleet) sampleLocked(r *router) {
	canAnswer := r.responsive() && r.report.GetSends()
	if r.sampling || !canAnswer || !f.pool.needsGateways(r) {
		return
	}

	r.sampling = true
	ctx := r.conn.ctx
	go func() {
		reply, _ := f.request(ctx, r, &controlpb.RouterRequest{Method: controlpb.RouterRequest_METHOD_GET_GATEWAYS})
		peers := ctlwire.ParseHashes(reply.GetPeers()[:min(len(reply.GetPeers()), maxTier)])
		f.mu.Lock()
		defer f.mu.Unlock()
		r.sampling = false
		f.pool.setGateways(r, slices.DeleteFunc(peers, f.isSiblingLocked))
	}()
}

// needsGateways reports whether one of a router's lanes has no recent gateways from it.
func (p *pool) needsGateways(r *router) bool {
	for i, l := range p.lanes {
		recent := l.gatewaysFrom == r && time.Now().Before(l.sampleAt)
		if p.home(i) == r && !recent {
			return true
		}
	}
	return false
}

// setGateways gives each of a router's lanes the peers that the secret hash assigns to it.
func (p *pool) setGateways(r *router, peers []i2p.Hash) {
	var byLane [i2p.MaxLeases][]i2p.Hash
	for _, peer := range peers {
		if i := p.schedule.GatewayLane(peer, len(p.lanes)); len(byLane[i]) < laneGateways {
			byLane[i] = append(byLane[i], peer)
		}
	}

	for i := range p.lanes {
		if p.home(i) != r {
			continue
		}
		l := &p.lanes[i]
		l.gateways = slices.Clone(byLane[i])
		l.gatewaysFrom = r
		l.sampleAt = time.Now().Add(sampleInterval)
	}
}

// gateways returns the possible gateways of all lanes that belong to a router.
func (p *pool) gateways(r *router) (all []i2p.Hash) {
	for _, l := range p.lanes {
		if l.gatewaysFrom == r {
			all = append(all, l.gateways...)
		}
	}
	return all
}

// tunnelOrders returns the tunnels that a router must keep or build.
func (p *pool) tunnelOrders(r *router) *controlpb.TunnelOrders {
	all := &controlpb.TunnelOrders{}
	for _, l := range p.lanes {
		if s := l.current; s != nil && s.router == r && !s.unordered {
			all.Orders = append(all.Orders, &controlpb.TunnelOrders_Order{Id: s.id()})
		}
		if l.next == nil {
			continue
		}
		if order := l.next.orderFor(r); order != nil {
			all.Orders = append(all.Orders, order)
		}
	}
	return all
}

// orderFor returns a router's order for the slot, or nil. An order with only an ID means that the
// router keeps the tunnel if it has it, but stops building.
func (s *slot) orderFor(r *router) *controlpb.TunnelOrders_Order {
	built := false // by r, or by a router that is preferred to it
	for _, b := range s.builds {
		if _, ok := b.router.supplied(s.id()); ok {
			built = true
		}
		if b.router != r {
			continue
		}
		if built || b.order == nil {
			return &controlpb.TunnelOrders_Order{Id: s.id()}
		}
		return b.order
	}
	return nil
}

// digestOrders returns a string that changes whenever a router must be sent its orders again. It
// needs far less memory than the message, and a process may have thousands of Fleets.
func digestOrders(orders *controlpb.TunnelOrders) string {
	if orders == nil {
		return ""
	}
	digest := []byte{1}
	for _, o := range orders.GetOrders() {
		digest = binary.AppendVarint(binary.AppendUvarint(digest, o.GetId()), o.GetWithinMs())
	}
	return string(digest)
}
