package assembly

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/onelease/onelease/backend/owner"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/internal/liveness"
)

func (o *oneleasePath) leader() *controlpb.Status {
	c := o.cluster
	clientStatus := c.client.Status()
	if plan := o.site.spec.Caretaker.Plan(); plan != nil {
		return withPlan(clientStatus.Site, plan, clientStatus.Owner)
	}
	return clientStatus.Site
}

func (o *oneleasePath) awaitRouter(ctx context.Context) error { return o.endpoint.Ready(ctx) }

func (o *oneleasePath) awaitReady(ctx context.Context) error {
	return o.site.pollReady(ctx, func() bool {
		s := o.status()
		if s.StandsBy {
			return s.Owner != "" && s.Owner != o.site.member.info.Name && s.Unfit == nil && !o.cluster.attaching()
		}
		return s.Unreachable == nil && !s.LeaseSet.Published.IsZero()
	})
}

func (o *oneleasePath) atPublisher() bool { return !o.status().LeaseSet.Found.IsZero() }

func (o *oneleasePath) dropCounts() map[string]uint64 { return o.endpoint.Drops() }

func (o *oneleasePath) status() *OwnStatus {
	leader := o.site.Leader()
	s := &OwnStatus{Drops: o.endpoint.Drops(), Usage: o.endpoint.Usage()}
	o.drops.AddTo(s.Drops)
	own, published := o.current()
	if c := o.cluster; c != nil {
		clientStatus := c.client.Status()
		s.LeaderErr = clientStatus.Err
		s.Owner = clientStatus.Owner
		s.Copies = clientStatus.Copies
		s.StandsBy = own == nil
		if s.StandsBy {
			s.Unfit = cmp.Or(clientStatus.Err, c.routersErr(), o.site.host.Health())
		}
		s.Shares = c.sharing != nil && !clientStatus.Exclusive
		s.Detached = c.detachedErr()
	}
	if own == nil {
		for _, r := range o.site.Routers() {
			s.Routers = append(s.Routers, OwnRouterStatus{Name: r.Name, Err: errStandsBy})
		}
		return s
	}
	routes := withoutBriefSuspicions(own.Routes())
	s.LeaseSet = leaseSetStatus(leader)
	s.Routers = o.routerStatus(routes, leader)
	s.Unreachable = ctlwire.WithCause(controlpb.Cause_CAUSE_ROUTERS, routesErr(routes))
	if s.Unreachable == nil && o.cluster != nil {
		s.Unreachable = o.cluster.permitErr()
	}
	switch {
	case s.Unreachable != nil:
	case leader == nil || leader.GetOwner() != s.Owner || (published && leader.GetUnpublished()):
		s.Unreachable = errUnpublished
	case leader.GetUnreachable() != "":
		s.Unreachable = outageOf(leader)
	case leader.GetMerged() != nil && time.Now().After(s.LeaseSet.Expires):
		s.Unreachable = errNoLeaseSet
	}
	return s
}

var (
	errUnpublished = ctlwire.WithCause(controlpb.Cause_CAUSE_NO_OWNER, errors.New("the leader has not published a LeaseSet for this backend yet"))
	errNoLeaseSet  = ctlwire.WithCause(controlpb.Cause_CAUSE_LEASE_SET, errors.New("this machine knows of no valid LeaseSet, and no leader has sent it another"))
)

// outageOf returns the reason of a leader that counts a site as unreachable.
func outageOf(leader *controlpb.Status) error {
	return ctlwire.WithCause(roster.CauseOf(leader), errors.New(leader.GetUnreachable()))
}

// withoutBriefSuspicions clears the suspicions that are too young for an alarm. It modifies routes.
func withoutBriefSuspicions(routes []owner.RouteStatus) []owner.RouteStatus {
	now := time.Now()
	for i, r := range routes {
		routes[i].Suspected = r.Suspected && liveness.IsLasting(r.SuspectedAt, now)
	}
	return routes
}

func leaseSetStatus(leader *controlpb.Status) endpoint.PublisherStatus {
	s := endpoint.PublisherStatus{Unpublished: leader.GetUnpublished()}
	if m := leader.GetMerged(); m != nil {
		s.Published = time.Unix(m.GetPublished(), 0)
		s.Expires = time.Unix(m.GetExpires(), 0)
		s.Leases = int(m.GetLeases())
		s.Routers = int(m.GetRouters())
	}
	if ms := leader.GetNetDb().GetFoundMs(); ms != 0 {
		s.Found = time.UnixMilli(ms)
	}
	if text := leader.GetNetDb().GetError(); text != "" {
		s.Err = errors.New(text)
	}
	return s
}

func (o *oneleasePath) routerStatus(routes []owner.RouteStatus, leader *controlpb.Status) (all []OwnRouterStatus) {
	traffic := o.endpoint.Stats()
	for _, route := range routes {
		r := OwnRouterStatus{
			Name:       route.Name,
			Up:         route.Err == nil,
			Err:        route.Err,
			Draining:   route.Drained,
			Suspected:  route.Suspected,
			Suspicions: route.Suspicions,
			Losses:     route.Losses,
		}
		for _, f := range leader.GetFrontends() {
			if f.GetName() == r.Name {
				r.Leases, _ = ctlwire.ParseLeases(f.GetLeases()) // the leader has validated them
				r.Serving = r.Up && f.GetServing()
				r.Draining = r.Draining || f.GetDraining()
				r.Tunnels = ctlwire.ParseSpec(f.GetSpec())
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
	rank := func(r OwnRouterStatus) uint { // routers that are not configured sort last
		return uint(slices.IndexFunc(configured, func(c Router) bool { return c.Name == r.Name }))
	}
	slices.SortStableFunc(all, func(a, b OwnRouterStatus) int { return cmp.Compare(rank(a), rank(b)) })
	return all
}
