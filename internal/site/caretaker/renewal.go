package caretaker

import (
	"context"
	"errors"
	"time"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lib/retry"
	"github.com/onelease/onelease/internal/lib/syncutil"
	"github.com/onelease/onelease/internal/ownrouter/ctlwire"
	"github.com/onelease/onelease/internal/ownrouter/driver"
	"github.com/onelease/onelease/internal/ownrouter/fleet"
	"github.com/onelease/onelease/internal/protocol/leaseplan"
	"github.com/onelease/onelease/raftstate/ledger"
)

const (
	// checkInterval is how often a renewal checks whether it must stop. watchInterval is how often it looks for a
	// successor between two signatures.
	checkInterval = 250 * time.Millisecond
	watchInterval = 20 * time.Second
	// minLifetime is the least that a LeaseSet has left if it shortens the site's. i2pd's floodfills delete one from
	// 51 s before it expires, and the next signature needs to find it.
	minLifetime = 90 * time.Second
)

var (
	errShortLeases = errors.New("this machine's leases end too soon; waiting for new tunnels")
	errAhead       = errors.New("the site's last LeaseSet is dated ahead of this machine's clock")
)

// A renewal runs a leader's planner for the routers of this machine.
type renewal struct {
	*outage
	planner *fleet.Fleet
	stop    context.CancelCauseFunc
}

// renew keeps the LeaseSet current until something speaks against that.
func (o *outage) renew() {
	ctx, stop := context.WithCancelCause(o.ctx)
	defer stop(nil)
	wake := make(chan struct{}, 1)
	r := &renewal{outage: o, stop: stop}
	r.planner = r.newPlanner(func() { syncutil.Signal(wake) })
	context.AfterFunc(ctx, r.planner.Close) // this also interrupts a signature

	for name, d := range o.config.Routers() {
		defer r.attachRouter(name, d)()
	}
	o.tenure.Owner.SetLeader(r.planner.AttachOwner(o.tenure.Identity, o.tenure.Owner.Handle).Handle, false)
	defer o.tenure.Owner.SetLeader(nil, false)
	r.planner.NoteUnknownLoss() // visitors may hold leases of all other machines

	o.running.Go(func() { r.keepChecking(ctx) })
	o.running.Go(func() { r.watchSuccessor(ctx) })
	for ctx.Err() == nil {
		select {
		case <-time.After(r.planner.Step()):
		case <-wake:
		case <-ctx.Done():
		}
	}
	o.noteStopped(context.Cause(ctx))
}

// newPlanner returns a planner with the schedule and the policy of the last leader.
func (r *renewal) newPlanner(wake func()) *fleet.Fleet {
	var policy ledger.Policy
	if stored := r.issued().Policy; stored != nil {
		policy = *stored
	}
	return fleet.New(fleet.Config{
		Sign:         r.sign,
		Now:          r.now,
		Wake:         wake,
		Key:          func(router string) [32]byte { return ctlwire.PoolKey(r.config.Keys, router, true) },
		Drained:      r.isDrained,
		Removed:      func(string) bool { return false },
		Leases:       int(policy.Leases),
		SelectHops:   policy.SelectHops,
		Gateways:     int(policy.Gateways),
		TakeoverTime: balancer.DefaultPolicy().TakeoverTime,
		Log:          r.config.Log,
	})
}

func (r *renewal) isDrained(router string) bool {
	f, isStored := r.config.State().Frontends[router]
	return isStored && f.Roles == ledger.Roles{}
}

// attachRouter connects a driver to the planner until detach is called, or a leader takes the driver.
func (r *renewal) attachRouter(name string, d *driver.Driver) (detach func()) {
	loan := d.NewLoan(func() { r.stop(ErrLeader) })
	conn, err := r.planner.AttachRouter(name, 0, func(m *controlpb.ToRouter) {
		// The planner repeats a publication without a new signature, so each message needs the check.
		if r.mayContinue() {
			loan.Handle(m)
		}
	})
	if err != nil {
		r.config.Log.Error("cannot use router without a majority", "router", name, "err", err)
		return func() {}
	}
	loan.Begin(func(m *controlpb.FromRouter) { _ = conn.Handle(m) }) // a driver's reports are valid
	return loan.End
}

// mayContinue stops the renewal if something speaks against it.
func (r *renewal) mayContinue() bool {
	err := r.check()
	if err != nil {
		r.stop(err)
	}
	return err == nil
}

func (r *renewal) keepChecking(ctx context.Context) {
	for r.mayContinue() && retry.Sleep(ctx, checkInterval) {
	}
}

func (r *renewal) watchSuccessor(ctx context.Context) {
	for retry.Sleep(ctx, watchInterval) {
		r.report(ctx, r.confirm(ctx))
	}
}

// report shows the result of a confirmation in the status, unless the renewal has stopped meanwhile.
func (r *renewal) report(ctx context.Context, err error) {
	r.update(func() {
		if ctx.Err() == nil {
			r.obstacle = err
		}
	})
}

// sign implements fleet.Config.Sign. The LeaseSet has the form of a leader's.
func (r *renewal) sign(ctx context.Context, draft *i2p.LeaseSet2) (*leaseplan.Signed, error) {
	err := r.confirm(ctx)
	r.report(ctx, err)
	if err != nil {
		return nil, err
	}

	r.historyMu.Lock()
	defer r.historyMu.Unlock()
	now := r.now()
	ls := &i2p.LeaseSet2{
		Destination: r.config.Keys.Destination,
		Published:   r.history.nextDate(now),
		Flags:       draft.Flags,
		Offline:     r.config.Keys.Offline,
		Keys:        draft.Keys,
		Leases:      draft.Leases,
	}
	ls.Expires = expiryOf(ls)
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case ls.Published.After(now):
		return nil, errAhead
	case ls.Expires.Before(r.history.expires) && ls.Expires.Sub(now) < minLifetime:
		return nil, errShortLeases
	}

	signed, err := ls.Sign(r.config.Keys)
	if err != nil {
		return nil, err
	}
	r.history.add(ls)
	r.noteSigned(r.planner, ls)
	return &leaseplan.Signed{LeaseSet2: ls, Bytes: signed}, nil
}

// expiryOf returns when the last lease of ls ends, as far as its date allows.
func expiryOf(ls *i2p.LeaseSet2) time.Time {
	expires := ls.Published
	for _, l := range ls.Leases {
		expires = later(expires, l.End)
	}
	if limit := ls.Published.Add(i2p.MaxLeaseSetLife); expires.After(limit) {
		return limit
	}
	return expires.Truncate(time.Second)
}
