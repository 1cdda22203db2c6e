package fleet

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/leaseplan"
	"github.com/onelease/onelease/internal/liveness"
)

var (
	errNoRouters  = errors.New("no router has joined: start a frontend, or give the backends an access file")
	errNoRouterUp = errors.New("no router is connected")
	errNoOutbound = errors.New("no router has an outbound tunnel")
)

const (
	// inheritedGrace is how long the previous leader's LeaseSet is assumed to be valid while this
	// leader has not signed its own.
	inheritedGrace = 45 * time.Second
	// startGrace is how long after a start an unreachable Destination is not logged.
	startGrace  = time.Minute
	logInterval = 5 * time.Minute
)

// Status returns the fields of a leader's status that depend on the routers.
func (f *Fleet) Status() *controlpb.Status {
	plan := f.plan.Status()
	now := f.config.Now()
	outage := f.check()
	s := &controlpb.Status{
		OwnRouters:  true,
		Unreachable: ctlwire.Text(outage),
		Cause:       ctlwire.CauseOf(outage),
		Unpublished: plan.Unpublished,
		Publishes:   plan.Publications,
	}

	if ls := plan.Current; ls != nil {
		s.Merged = Describe(ls)
		s.Merged.Leases = uint32(plan.Leases)
		s.Merged.Routers = uint32(plan.Routers)
		s.Merged.LeaseSet = ls.Bytes
	}
	if by, ok := plan.StoredBy.(*router); ok {
		at := plan.StoredAt.UnixMilli()
		s.Publication = &controlpb.Publication{
			AtMs:       at,
			TakenMs:    at,
			Publishers: []string{by.name},
			TakenBy:    []string{by.name},
		}
	}
	if by, ok := plan.By.(*router); ok {
		s.NetDb = &controlpb.NetDB{
			AtMs:   plan.At.UnixMilli(),
			By:     by.name,
			Error:  ctlwire.Text(plan.Err),
			Misses: uint32(plan.Misses),
		}
		if !plan.Found.IsZero() {
			s.NetDb.Found = plan.Misses == 0
			s.NetDb.FoundMs = plan.Found.UnixMilli()
		}
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	for _, r := range f.routers {
		status := &controlpb.FrontendStatus{
			Name:         r.name,
			Address:      r.address,
			Member:       true,
			Publisher:    true,
			Attached:     r.conn != nil,
			Up:           r.up(),
			Error:        r.errorText(),
			Draining:     r.drained,
			Serving:      r.serving(now),
			Suspected:    liveness.IsLasting(r.suspectedSince, now),
			Listed:       uint32(plan.Listed[r]),
			Spec:         ctlwire.SpecMessage(ctlwire.ParseSpec(r.report.GetSpec())),
			Built:        r.buildsSucceeded,
			BuildsFailed: r.buildsFailed,
			ClockKnown:   r.clock.isKnown,
			ClockOffMs:   r.clock.offset.Milliseconds(),
			DrainUntilMs: f.drainUntilMsLocked(r, now),
		}
		if status.Up {
			leases := r.leases
			if len(r.offeredLeases) > 0 { // omit its spares and the tunnels built in advance
				leases = slices.SortedFunc(slices.Values(r.offeredLeases), func(a, b i2p.Lease) int { return b.End.Compare(a.End) })
			}
			status.Leases = ctlwire.LeaseMessages(leases)
			status.FastPeers = uint32(len(r.tier))
			status.InboundTunnels = uint32(len(r.inbound))
			status.OutboundTunnels = uint32(len(r.outbound))
		}
		if plan.StoredBy == r {
			status.InstalledSeq = plan.Stored.Seq
		}
		s.Frontends = append(s.Frontends, status)
	}
	return s
}

// Describe returns the status of a LeaseSet, without its bytes.
func Describe(ls *leaseplan.Signed) *controlpb.LeaseSetStatus {
	return &controlpb.LeaseSetStatus{
		Term:      ls.Term,
		Seq:       ls.Seq,
		Published: ls.Published.Unix(),
		Expires:   ls.Expires.Unix(),
		Leases:    uint32(len(ls.Leases)),
	}
}

// errorText returns why a router is unusable, or "".
func (r *router) errorText() string {
	switch {
	case !r.present():
		return errDetached.Error()
	case !r.up():
		return fmt.Sprintf("%.*s", maxText, cmp.Or(r.report.GetError(), "still connecting"))
	case r.route.GetState() == ctlwire.Down:
		return fmt.Sprintf("the owner cannot reach the frontend: %.*s", maxText, r.route.GetError())
	}
	return ""
}

// check returns an error if new visitors cannot be served.
func (f *Fleet) check() error {
	planErr := f.plan.Check()
	f.mu.Lock()
	o := f.owner
	err := f.checkLocked(planErr)
	f.mu.Unlock()

	switch {
	case o == nil:
		return ctlwire.WithCause(controlpb.Cause_CAUSE_NO_OWNER, errNoOwner)
	case errors.Is(err, leaseplan.ErrPending):
		return ctlwire.WithCause(controlpb.Cause_CAUSE_UNCONFIRMED, err)
	case errors.Is(err, planErr):
		return ctlwire.WithCause(controlpb.Cause_CAUSE_LEASE_SET, err)
	}
	return ctlwire.WithCause(controlpb.Cause_CAUSE_ROUTERS, err)
}

func (f *Fleet) checkLocked(planErr error) error {
	f.inheritedLeaseSet = f.inheritedLeaseSet && planErr != nil && time.Since(f.startTime) < inheritedGrace

	now := f.config.Now()
	connected := slices.DeleteFunc(slices.Clone(f.routers), func(r *router) bool { return !r.usable() || !r.ownerConnected() })
	working := slices.DeleteFunc(slices.Clone(connected), func(r *router) bool { return liveness.IsLasting(r.suspectedSince, now) })
	sends := func(r *router) bool { return r.report.GetSends() }

	switch {
	case len(f.routers) == 0:
		return errNoRouters
	case len(connected) == 0:
		first := f.routers[0]
		return fmt.Errorf("%w: %s: %s", errNoRouterUp, first.name, cmp.Or(first.errorText(), "not responding to the owner"))
	case len(working) == 0:
		return fmt.Errorf("no router responds: %s is connected but unresponsive", connected[0].name)
	case f.inheritedLeaseSet:
		return nil
	case planErr == nil && !slices.ContainsFunc(working, sends):
		return errNoOutbound
	}
	return planErr
}

// logReachability logs when the Destination becomes unreachable, and when it recovers.
func (f *Fleet) logReachability() {
	switch err := f.check(); {
	case err == nil:
		if f.outageLogged {
			f.config.Log.Info("Destination reachable again")
		}
		f.quietUntil = time.Time{}
		f.outageLogged = false
	case f.quietUntil.IsZero(): // allow a moment for a failover
		f.quietUntil = time.Now().Add(stepInterval / 2)
	case time.Now().After(f.quietUntil):
		f.config.Log.Warn("Destination unreachable", "err", err)
		f.quietUntil = time.Now().Add(logInterval)
		f.outageLogged = true
	}
}
