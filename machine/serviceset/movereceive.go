package serviceset

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/backend/trial"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/machine/datamove"
)

// This file is the part of a move on the machine that gets the data. For each plugin it is a release: the machine's
// older copy is saved first, and returns unless the new one arrives whole.

// orderTimeout is how long an offer waits for the leader's order, which may reach the sender first.
const orderTimeout = 5 * time.Second

// A reception is one call of ReceiveMove.
type reception struct {
	set     *Set
	cancel  context.CancelCauseFunc
	offer   *datamove.Offer
	units   []*unit      // one for each of the offer's services
	session *moveSession // nil until the leader's order is known
	unlock  func()       // nil until the Set is locked
}

// ReceiveMove takes the site's data from another machine, if the leader has ordered that. It closes conn.
func (set *Set) ReceiveMove(ctx context.Context, conn net.Conn) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r := &reception{set: set, cancel: cancel}
	defer r.end()

	err := datamove.Receive(ctx, conn, datamove.Target{Begin: r.begin, Try: r.try})
	if err != nil {
		set.log.Warn("cannot receive the site's data", "err", err)
		r.undo()
		return
	}
	<-ctx.Done() // the plugins keep running until the leader has decided
}

func (r *reception) end() {
	if r.unlock != nil {
		r.unlock()
	}
	if r.session != nil {
		close(r.session.done)
	}
}

// begin implements datamove.Target.
func (r *reception) begin(ctx context.Context, offer *datamove.Offer) (dirs []string, err error) {
	r.offer = offer
	if err := r.awaitOrder(ctx); err != nil {
		return nil, err
	}
	locked, unlock, err := r.set.lockForMove(ctx)
	if err != nil {
		return nil, err
	}
	unwatch := context.AfterFunc(locked, func() {
		if errors.Is(context.Cause(locked), errStopping) {
			r.cancel(errStopping)
		}
	})
	r.unlock = func() {
		unwatch()
		unlock()
	}

	units, err := r.set.unitsFor(offer)
	if err != nil {
		return nil, err
	}
	for i, u := range units {
		r.units = append(r.units, u)
		dir := u.store()
		if err := u.beginReceiving(ctx, offer.Services[i]); err != nil {
			return nil, fmt.Errorf("service %s on the receiving machine: %w", u.Name, err)
		}
		dirs = append(dirs, dir.Data())
	}
	return dirs, nil
}

// beginReceiving makes room for a service's data, and saves the older copy.
func (u *unit) beginReceiving(ctx context.Context, offered datamove.Service) error {
	data := u.store().Data()
	if offered.RequiredDir != "" && offered.RequiredDir != data {
		return fmt.Errorf("its data links to %s by that path, which is %s here: make those links relative", offered.RequiredDir, data)
	}
	if err := u.presumeUnmerged(); err != nil {
		return err
	}
	return u.store().BeginReceiving(ctx, offered.Bytes)
}

// awaitOrder starts the session, once the leader has ordered the offer's move and the plugins have stopped.
func (r *reception) awaitOrder(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()
	for !r.startSession() {
		if !retry.Sleep(ctx, startPollInterval) {
			return errors.New("the receiving machine has no order from the leader, or its plugins have not stopped: try again")
		}
	}
	return nil
}

func (r *reception) startSession() bool {
	m := &r.set.mover
	m.mu.Lock()
	defer m.mu.Unlock()
	isOrdered := r.offer.ID != 0 && m.ordered == fence.Move{ID: r.offer.ID}
	if !isOrdered || m.session != nil || !r.set.hasStoppedManaged() {
		return false
	}
	r.session = &moveSession{id: r.offer.ID, cancel: r.cancel, done: make(chan struct{})}
	m.session = r.session
	return true
}

// unitsFor returns the plugins that an offer is for, which must be all that can have data here.
func (set *Set) unitsFor(offer *datamove.Offer) (units []*unit, err error) {
	own := set.managed()
	for _, s := range offer.Services {
		at := slices.IndexFunc(own, func(u *unit) bool { return u.Name == s.Name && u.plugin != nil })
		if at < 0 {
			return nil, fmt.Errorf("the receiving machine cannot run service %s with managed data: give both machines the same services", s.Name)
		}
		if !own[at].snapshot().Deployed && own[at].program() != s.Program { // a revision may name each machine's own build
			const format = "service %s has another program on the receiving machine: put the one with SHA-256 %.16s at its path there"
			return nil, fmt.Errorf(format, s.Name, s.Program)
		}
		units = append(units, own[at])
	}
	if extra := without(own, units); len(extra) > 0 {
		return nil, fmt.Errorf("only the receiving machine manages the data of service %s: give both machines the same services", extra[0].Name)
	}
	return units, nil
}

// try implements datamove.Target. It starts the plugins, which get no visitors until this machine is chosen.
func (r *reception) try(ctx context.Context) error {
	set := r.set
	for i, u := range r.units {
		received := plugindata.Record{Copy: r.offer.ID, FirstFile: r.offer.Services[i].FirstFile}
		if err := u.store().EndReceiving(set.ConfiguredProgram(u.snapshot()), received); err != nil {
			return fmt.Errorf("service %s on the receiving machine: %w", u.Name, err)
		}
	}
	set.mover.isRestarting.Store(true)
	set.holder.release()

	t := set.newTrial(Terms{})
	t.Standard = r.offer.Standard
	t.After = asServices(set.current())
	for i, u := range r.units {
		if err := u.awaitResumption(ctx, r.offer.Services[i].HasPorts); err != nil {
			return fmt.Errorf("service %s fails on the receiving machine: %w", u.Name, err)
		}
		t.Candidates = append(t.Candidates, trial.Candidate{Service: u, Name: u.Name, IsNewProcess: true})
	}
	if err := t.Run(ctx); err != nil {
		return fmt.Errorf("on the receiving machine, %w", err)
	}
	return r.checkDirs()
}

// checkDirs fails if a state directory has vanished since it was received. A plugin that has started without its data
// may pass its trial all the same.
func (r *reception) checkDirs() error {
	for _, u := range r.units {
		if _, err := os.Stat(u.store().Data()); err != nil {
			return fmt.Errorf("service %s on the receiving machine: %w", u.Name, err)
		}
	}
	return nil
}

// awaitResumption is like awaitStart, for a plugin that has just been released from its holding.
func (u *unit) awaitResumption(ctx context.Context, awaitsPort bool) error {
	for u.startedAt.Load() == nil && u.startErr.Load() == nil && !u.finished.Load() {
		if !retry.Sleep(ctx, startPollInterval) {
			return context.Cause(ctx)
		}
	}
	return u.awaitStart(ctx, awaitsPort)
}

// undo returns to the older copies, unless the new ones are complete.
func (r *reception) undo() {
	for _, u := range r.units {
		if err := u.store().AbortReceiving(); err != nil {
			r.set.log.Error("cannot restore the data", "service", u.Name, "err", err)
		}
	}
}
