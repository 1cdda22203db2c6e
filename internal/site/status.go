package site

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/delegate"
	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/internal/ownrouter/ctlwire"
	"github.com/onelease/onelease/internal/ownrouter/owner"
)

// Status is a snapshot of all parts that a Site runs or knows of.
type Status struct {
	// Leader is the leading balancer's status, or nil if it is unknown. A backend of a cluster has it only
	// on Onelease routers, as last received. It must not be modified.
	Leader *controlpb.Status
	// StoreErr is why a balancer in this process could not commit, or nil.
	StoreErr error
	// Frontends are those in this process, in the order of their routers.
	Frontends []frontend.Status
	// Backend is the first backend. Routers that it cannot reach are included.
	Backend backend.Stats
	// Delegation is nil without a Cluster, and Own on stock routers.
	Delegation *delegate.Status
	Own        *OwnStatus
}

// OwnStatus is the status of a Destination on Onelease routers.
type OwnStatus struct {
	// LeaseSet is the one that all routers share.
	LeaseSet endpoint.PublisherStatus
	// Routers are in the order of Config, followed by those that the leader names.
	Routers []OwnRouterStatus
	// Owner is the backend that owns the Destination, if Config has a Cluster; empty while none is
	// known. StandsBy means that it is another one: this Node uses no router then.
	Owner    string
	StandsBy bool
	// Copies is the number of the owner's sessions with visitors that this Node holds as a standby.
	Copies int
	// Unreachable is why new visitors cannot be served, nil if they can or the Node stands by.
	Unreachable error
	// Unfit is why a Node that stands by could not take over, or nil.
	Unfit error
	// Shares means that the Node has Cluster.SAM, and so serves visitors even while it StandsBy.
	// Detached is why it is not attached to the owner, or nil.
	Shares   bool
	Detached error
	// LeaderErr is why the leader of the Cluster cannot be reached, or nil. Owner may be outdated then.
	LeaderErr error
	// Drops counts dropped messages by reason: see endpoint.Endpoint.Drops.
	Drops map[string]uint64
	// Usage reports sessions, refusals and bottlenecks.
	Usage endpoint.Usage
}

// OwnRouterStatus is the status of one Onelease router.
type OwnRouterStatus struct {
	Name string
	// Up means that the router accepts messages. Leases are its inbound tunnels, which follow seconds
	// later.
	Up     bool
	Leases []i2p.Lease
	// Serving means that visitors can arrive through it. It may briefly have no lease, because a
	// lost one is replaced as slowly as on i2pd.
	Serving bool
	// Err is why it is not Up.
	Err error
	// Draining means that it was taken out of service, by Node.Drain.
	Draining bool
	// Traffic counts the router's messages in both directions.
	Traffic endpoint.RouterStats
	// Suspected is set while the router is Up but unresponsive. Suspicions counts how often that began,
	// and Losses how often its connection failed.
	Suspected          bool
	Suspicions, Losses uint64
	// Tunnels are the tunnels requested from the router.
	Tunnels i2p.TunnelSpec
	// Embedded is the router if it runs in this process, for its Status.
	Embedded *router.Router
}

// Status returns a snapshot.
func (s *Site) Status() Status {
	status := Status{Leader: s.Leader(), Backend: s.host.Stats(), Own: s.OwnRouters()}
	if b := s.Balancer(); b != nil {
		status.StoreErr = b.StoreError()
	}
	if s.member != nil {
		status.Delegation = new(s.member.delegate.Status())
	}
	if status.Own != nil && status.Own.StandsBy {
		return status
	}
	running := s.running()
	for _, r := range s.Routers() {
		if f := running[r.Name]; f != nil {
			status.Frontends = append(status.Frontends, f.Status())
			status.Frontends[len(status.Frontends)-1].Destination = status.Backend.Destination.Base32()
		}
	}
	if status.Own != nil {
		addDisconnected(&status.Backend, status.Own.Routers)
	}
	return status
}

// addDisconnected adds the routers that a Host omits because they are not connected.
func addDisconnected(stats *backend.Stats, routers []OwnRouterStatus) {
	for _, r := range routers {
		if r.Err != nil && !slices.ContainsFunc(stats.Frontends, func(f backend.FrontendStats) bool { return f.Name == r.Name }) {
			stats.Frontends = append(stats.Frontends, backend.FrontendStats{Name: r.Name, State: backend.LinkWaiting, Draining: r.Draining, Error: r.Err.Error()})
		}
	}
}

// Leader returns Status.Leader.
func (s *Site) Leader() *controlpb.Status {
	if b := s.Balancer(); b != nil {
		return b.Status()
	}
	if s.sessions == nil {
		return nil
	}
	c := s.sessions.cluster
	known := c.client.Status()
	if planner := c.fallback.Load(); planner != nil && known.Owns && known.Site == nil {
		known.Site = planner.Status()
		known.Site.Owner = known.Owner
	}
	return known.Site
}

// OwnRouters returns Status.Own.
func (s *Site) OwnRouters() *OwnStatus {
	if s.sessions == nil {
		return nil
	}
	return s.sessions.status()
}

func (o *sessions) status() *OwnStatus {
	leader, s := o.site.Leader(), &OwnStatus{Drops: o.endpoint.Drops(), Usage: o.endpoint.Usage()}
	o.drops.AddTo(s.Drops)
	own, published := o.current()
	if c := o.cluster; c != nil {
		known := c.client.Status()
		s.LeaderErr = known.Err
		if s.Owner, s.Copies, s.StandsBy = known.Owner, known.Copies, own == nil; s.StandsBy {
			s.Unfit = cmp.Or(known.Err, c.routersErr(), o.site.host.Health())
		}
		s.Shares, s.Detached = c.sharing != nil, c.detached()
	}
	if own == nil {
		for _, r := range o.site.Routers() {
			s.Routers = append(s.Routers, OwnRouterStatus{Name: r.Name, Err: errStandsBy})
		}
		return s
	}
	routes := own.Routes()
	s.LeaseSet, s.Routers = leaseSetStatus(leader), o.routerStatus(routes, leader)
	switch s.Unreachable = cmp.Or(routesErr(routes), o.endpoint.CheckStore()); {
	case s.Unreachable != nil:
	case leader == nil || leader.GetOwner() != s.Owner || published && leader.GetUnpublished():
		s.Unreachable = errors.New("the leader has not published a LeaseSet for this backend yet")
	case leader.GetUnreachable() != "":
		s.Unreachable = errors.New(leader.GetUnreachable())
	case leader.GetMerged() != nil && time.Now().After(s.LeaseSet.Expires):
		s.Unreachable = errors.New("the LeaseSet has expired, and no leader has signed another")
	}
	return s
}

func leaseSetStatus(leader *controlpb.Status) endpoint.PublisherStatus {
	s := endpoint.PublisherStatus{Unpublished: leader.GetUnpublished()}
	if m := leader.GetMerged(); m != nil {
		s.Published, s.Expires = time.Unix(m.GetPublished(), 0), time.Unix(m.GetExpires(), 0)
		s.Leases, s.Routers = int(m.GetLeases()), int(m.GetRouters())
	}
	if ms := leader.GetNetDb().GetFoundMs(); ms != 0 {
		s.Found = time.UnixMilli(ms)
	}
	if text := leader.GetNetDb().GetError(); text != "" {
		s.Err = errors.New(text)
	}
	return s
}

func (o *sessions) routerStatus(routes []owner.RouteStatus, leader *controlpb.Status) (all []OwnRouterStatus) {
	traffic := o.endpoint.Stats()
	for _, route := range routes {
		r := OwnRouterStatus{
			Name: route.Name, Up: route.Err == nil, Err: route.Err, Draining: route.Drained,
			Suspected: route.Suspected, Suspicions: route.Suspicions, Losses: route.Losses,
		}
		for _, f := range leader.GetFrontends() {
			if f.GetName() == r.Name {
				r.Leases, _ = ctlwire.ParseLeases(f.GetLeases()) // the leader has checked them
				r.Serving, r.Draining, r.Tunnels = r.Up && f.GetServing(), r.Draining || f.GetDraining(), ctlwire.ParseSpec(f.GetSpec())
			}
		}
		for _, stats := range traffic {
			if stats.Name == r.Name {
				r.Traffic = stats
			}
		}
		o.mu.Lock()
		if config := o.routers[r.Name]; config != nil {
			r.Embedded = config.Embedded
		}
		o.mu.Unlock()
		all = append(all, r)
	}
	configured := o.site.Routers()
	place := func(r OwnRouterStatus) uint { // last if it is not configured
		return uint(slices.IndexFunc(configured, func(c Router) bool { return c.Name == r.Name }))
	}
	slices.SortStableFunc(all, func(a, b OwnRouterStatus) int { return cmp.Compare(place(a), place(b)) })
	return all
}

const readyPoll = 100 * time.Millisecond

// Ready waits until visitors can find the Destination, as far as this process can know.
func (s *Site) Ready(ctx context.Context) error {
	if s.member != nil && s.sessions == nil {
		return s.host.WaitReady(ctx)
	}
	for !s.ready() {
		select {
		case <-time.After(readyPoll):
		case <-s.done:
			return s.Err()
		case <-s.served:
			return cmp.Or(s.Err(), net.ErrClosed)
		case <-ctx.Done():
			return fmt.Errorf("wait until the Destination can be found: %w", context.Cause(ctx))
		}
	}
	return nil
}

func (s *Site) ready() bool {
	switch own := s.OwnRouters(); {
	case own == nil:
		return s.Leader().GetNetDb().GetFoundMs() > 0
	case own.StandsBy:
		return own.Owner != "" && own.Owner != s.member.info.Name && own.Unfit == nil && !s.sessions.cluster.attaching()
	default:
		return own.Unreachable == nil && !own.LeaseSet.Published.IsZero()
	}
}
