package fleet

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/internal/ownrouter/ctlwire"
	"github.com/onelease/onelease/internal/protocol/mimic"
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
	// supplies means that the router builds tunnels on order. A router or frontend of an earlier
	// release builds a share of the LeaseSet by itself instead.
	supplies bool
	// tunnels are as last reported. They remain valid while a frontend reopens its session.
	tunnels []tunnel.Supplied
	ready   bool // it has been up since it was last known to be down
	reached bool // likewise, an owner has been connected to it
	heard   bool // it has reported its ordered tunnels to this leader
	// displaced means that a failure or a fast drain has cost the router its leases. That was
	// visible already, so it gets them back immediately when it returns.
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

// An order ID has the slot's end in Unix seconds, this flag, and the lane in its lowest byte. Later
// releases must be able to read it.
const unscheduledFlag = 1 << 8

func (s *slot) id() uint64 {
	id := uint64(s.End.Unix())<<16 | uint64(s.Lane)
	if !s.scheduled() {
		id |= unscheduledFlag
	}
	return id
}

// parseID is the inverse of slot.id. It returns nil for an invalid ID.
func (p *pool) parseID(id uint64) *slot {
	lane, end := int(byte(id)), time.Unix(int64(id>>16), 0)
	s := &slot{Slot: mimic.Slot{Lane: lane, End: end}}
	if id&unscheduledFlag == 0 {
		s.Slot = p.schedule.Slot(lane, end)
	}
	if id == 0 || lane >= i2p.MaxLeases || s.id() != id {
		return nil
	}
	return s
}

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
	return slices.SortedStableFunc(slices.Values(f.pool.homes), func(a, b *router) int { return cmp.Compare(rank(a), rank(b)) })
}

// orderLocked decides which routers build a lane's next tunnel.
func (f *Fleet) orderLocked(i int, now time.Time) {
	p, s := &f.pool, f.pool.lanes[i].next
	if s == nil || !p.due(s.OrderAt(), now) {
		return
	}
	p.due(s.ListAt, now)
	s.builds = slices.DeleteFunc(s.builds, func(b build) bool {
		_, built := b.router.supplied(s.id())
		return !b.router.ready || !b.router.supplies || (b.order == nil && !built)
	})
	ordered := func(r *router) bool {
		return slices.ContainsFunc(s.builds, func(b build) bool { return b.router == r })
	}
	delivered, working := false, false
	for _, b := range s.builds {
		_, built := b.router.supplied(s.id())
		delivered, working = delivered || (built && b.router.reached), working || b.router.responsive()
	}
	if delivered {
		return
	}
	if home := p.home(i); home != nil && home.supplies && !ordered(home) {
		s.builds, s.backupAt = slices.Insert(s.builds, 0, f.newBuildLocked(s, home, now)), now.Add(firstBackupDelay)
		working = working || home.responsive()
	}
	if s.move || len(s.builds) >= maxBuilders || (working && !p.due(s.backupAt, now)) {
		return
	}
	for _, r := range f.candidatesLocked() {
		if r.supplies && r.responsive() && !ordered(r) {
			s.builds, s.backupAt = append(s.builds, f.newBuildLocked(s, r, now)), now.Add(backupInterval)
			p.due(s.backupAt, now)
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
	if l := &f.pool.lanes[s.Lane]; !f.config.SelectHops { // otherwise the hops come from selectHopsLocked
		if s.keepGateway && l.current != nil && l.current.router == r {
			gateways = slices.Repeat([]i2p.Hash{l.current.lease.Gateway}, keptAttempts)
		}
		if l.gatewaysFrom == r {
			gateways = append(gateways, l.gateways...)
			l.sampleAt = time.Time{} // the next order needs others
		}
	}
	r.listedUntil = later(r.listedUntil, s.End)
	return build{r, &controlpb.TunnelOrders_Order{
		Id: s.id(), WithinMs: within.Milliseconds(), Gateways: ctlwire.HashMessages(gateways),
	}}
}

// sampleLocked asks a router for possible gateways, if one of its lanes needs them.
//
// Each router knows other peers, so N routers that chose freely would use more gateways than one
// does. Instead a secret hash assigns each peer to one lane, and a lane stays with one router.
// Together the lanes thus draw from as many peers as one router knows, and no router can name a
// gateway for another.
func (f *Fleet) sampleLocked(r *router) {
	p, c, due := &f.pool, r.conn, false
	for i, l := range p.lanes {
		due = due || (p.home(i) == r && (l.gatewaysFrom != r || !time.Now().Before(l.sampleAt)))
	}
	if !due || r.sampling || !r.responsive() || !r.supplies || !r.report.GetSends() {
		return
	}
	r.sampling = true
	go func() {
		reply, _ := f.request(c.ctx, r, &controlpb.RouterRequest{Method: controlpb.RouterRequest_METHOD_GET_GATEWAYS})
		peers := ctlwire.ParseHashes(reply.GetPeers()[:min(len(reply.GetPeers()), maxTier)])
		f.mu.Lock()
		defer f.mu.Unlock()
		r.sampling = false
		var byLane [i2p.MaxLeases][]i2p.Hash
		for _, peer := range slices.DeleteFunc(peers, f.isSiblingLocked) {
			if i := p.schedule.GatewayLane(peer, len(p.lanes)); len(byLane[i]) < laneGateways {
				byLane[i] = append(byLane[i], peer)
			}
		}
		for i := range p.lanes {
			if l := &p.lanes[i]; p.home(i) == r {
				l.gateways, l.gatewaysFrom, l.sampleAt = slices.Clone(byLane[i]), r, time.Now().Add(sampleInterval)
			}
		}
	}()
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
		id, built := l.next.id(), false
		for _, b := range l.next.builds { // a router stops building once a preferred one has the tunnel
			_, ok := b.router.supplied(id)
			if built = built || ok; b.router == r && (built || b.order == nil) {
				all.Orders = append(all.Orders, &controlpb.TunnelOrders_Order{Id: id})
			} else if b.router == r {
				all.Orders = append(all.Orders, b.order)
			}
		}
	}
	return all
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

// share returns the number of listed tunnels that a router of an earlier release must keep. It is at
// least 1, so that the router can stand in for others.
func (p *pool) share(r *router) int {
	if i := slices.Index(p.homes, r); i >= 0 {
		return mimic.Share(len(p.lanes), i, len(p.homes))
	}
	return 1
}
