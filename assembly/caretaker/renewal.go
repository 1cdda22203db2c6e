package caretaker

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/fleet"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/frontend/driver"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/leaseplan"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/syncs"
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
	active  context.Context // canceled by stop, and with the outage
	stop    context.CancelCauseFunc
}

func (o *outage) newRenewal(wake func()) *renewal {
	r := &renewal{outage: o}
	r.active, r.stop = context.WithCancelCause(o.ctx)
	r.planner = r.newPlanner(wake)
	context.AfterFunc(r.active, r.planner.Close)
	return r
}

// renew keeps the LeaseSet current until something speaks against that.
func (o *outage) renew() {
	wake := make(chan struct{}, 1)
	r := o.newRenewal(func() { syncs.Signal(wake) })
	for name, d := range o.config.Routers() {
		defer r.attachRouter(name, d)()
	}
	defer r.attachOwner()()

	o.running.Go(r.keepChecking)
	o.running.Go(r.watchSuccessor)
	for r.active.Err() == nil {
		select {
		case <-time.After(r.planner.Step()):
		case <-wake:
		case <-r.active.Done():
		}
	}
	o.noteStopped(context.Cause(r.active))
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
		Enrolled:     func(string) bool { return false },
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

// attachOwner connects the owner to the planner until detach is called.
func (r *renewal) attachOwner() (detach func()) {
	own := r.tenure.Owner
	conn := r.planner.AttachOwner(r.tenure.Identity, func(m *controlpb.ToOwner) {
		if r.active.Err() == nil {
			own.Handle(m)
		}
	})
	own.SetLeader(conn.Handle, false)
	return func() { own.SetLeader(nil, false) }
}

// attachRouter connects a driver to the planner until detach is called, or a leader takes the driver.
func (r *renewal) attachRouter(name string, d *driver.Driver) (detach func()) {
	loan := d.NewLoan(func() { r.stop(ErrLeader) })
	conn, err := r.planner.AttachRouter(name, 0, func(m *controlpb.ToRouter) { r.forward(m, loan.Handle) })
	if err != nil {
		r.config.Log.Error("cannot use router without a majority", "router", name, "err", err)
		return func() {}
	}
	loan.Begin(func(m *controlpb.FromRouter) { _ = conn.Handle(m) }) // a driver's reports are valid
	return loan.End
}

// forward passes a message of the planner on, if the renewal may continue. The planner repeats a publication without a new
// signature, perhaps immediately after a long pause of the process.
func (r *renewal) forward(m *controlpb.ToRouter, handle func(*controlpb.ToRouter)) {
	if r.mayContinue() {
		handle(m)
	}
}

// mayContinue stops the renewal if something speaks against it.
func (r *renewal) mayContinue() bool {
	err := r.check()
	if err != nil {
		r.stop(err)
	}
	return err == nil
}

func (r *renewal) keepChecking() {
	for r.mayContinue() && retry.Sleep(r.active, checkInterval) {
	}
}

func (r *renewal) watchSuccessor() {
	for retry.Sleep(r.active, watchInterval) {
		_ = r.confirmAndReport() // a successor retires the outage
	}
}

// confirmAndReport is like confirm, and shows the result in the status.
func (r *renewal) confirmAndReport() error {
	err := r.confirm(r.active)
	return cmp.Or(r.whileActive(func() { r.obstacle = err }), err)
}

// whileActive calls change with the Caretaker's lock held, or returns why the renewal has stopped. No change can
// therefore follow noteStopped.
func (r *renewal) whileActive(change func()) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.active.Err() != nil {
		return context.Cause(r.active)
	}
	change()
	return nil
}

// sign implements fleet.Config.Sign. The LeaseSet has the form of a leader's.
func (r *renewal) sign(_ context.Context, draft *i2p.LeaseSet2) (*leaseplan.Signed, error) {
	if err := r.confirmAndReport(); err != nil {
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
	case ls.Published.After(now):
		return nil, errAhead
	case ls.Expires.Before(r.history.expires) && ls.Expires.Sub(now) < minLifetime:
		return nil, errShortLeases
	}

	signed, err := ls.Sign(r.config.Keys)
	if err != nil {
		return nil, err
	}
	if err := r.whileActive(func() { r.noteSignedLocked(r.planner, ls) }); err != nil {
		return nil, err
	}
	r.history.add(ls)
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
