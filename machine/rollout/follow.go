package rollout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"time"

	"github.com/onelease/onelease/internal/beat"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/machine/revision"
)

// retryDelay is the delay after a failure to serve the confirmed revision.
const retryDelay = 5 * time.Second

// goalLocked returns what this machine has to serve. After failing a trial it does not wait for the leader to revert.
// It ends one trial before it begins the next.
func (a *Agent) goalLocked(r Record) goal {
	t := r.Trial
	isInOtherTrial := a.served.trial != 0 && a.served.trial != t.ID && a.problem == ""
	if !slices.Contains(t.admitted(), a.name) || a.failed.ID == t.ID || isInOtherTrial {
		return goal{Revision: r.Confirmed}
	}
	return goal{t.Revision, t.ID, Terms{
		OnTrial:      true,
		MayLosePages: t.MayLosePages,
		First:        cmp.Or(t.First, t.Machines[0]) == a.name,
	}}
}

// follow makes the Machine serve its goal, until ctx is canceled.
func (a *Agent) follow(ctx context.Context) {
	for beat.Sleep(ctx, tick) {
		r := a.record()
		a.mu.Lock()
		g := a.goalLocked(r)
		reached := a.settled && a.served == g
		missed := a.state.Start != r.Confirmed && a.served.Revision != r.Confirmed
		a.settled = reached
		a.mu.Unlock()

		if !reached && missed {
			a.Machine.Withhold(fmt.Errorf("this machine is catching up with %v", r.Confirmed))
		}

		var err error
		if !reached {
			err = a.adopt(ctx, g)
		}
		if err == nil && g.trial != 0 {
			err = a.Machine.Health()
		}
		if ctx.Err() != nil {
			return
		}

		a.noteResult(g, err)
		if err != nil && g.trial == 0 {
			retry.Sleep(ctx, retryDelay)
		}
	}
}

var errTrialEnded = errors.New("the trial has ended")

// cancelWithTrial cancels ctx once a trial has ended, so that a long copy or migration does not delay the revert.
func (a *Agent) cancelWithTrial(ctx context.Context, cancel context.CancelCauseFunc, id uint64) {
	for beat.Sleep(ctx, tick) {
		if a.record().Trial.ID != id {
			cancel(errTrialEnded)
		}
	}
}

func (a *Agent) adopt(ctx context.Context, g goal) error {
	if g.trial != 0 {
		var cancel context.CancelCauseFunc
		ctx, cancel = context.WithCancelCause(ctx)
		defer cancel(nil)
		go a.cancelWithTrial(ctx, cancel, g.trial)
	}
	installed, err := a.obtain(ctx, g.Digest, "")
	if err != nil {
		return err
	}
	if g.trial != 0 { // a machine that could not store the confirmation fails here too
		running := a.Machine.Data().Programs
		err := a.save(func(s *state) {
			s.Tried = g.trial
			s.Programs = s.programsAfter(running)
		})
		if err != nil {
			return err
		}
	}

	terms := g.terms
	a.update(func() {
		terms.Confirms = g.trial == 0 && a.served.trial != 0 && a.served.Revision == g.Revision
		if terms.Confirms {
			terms.First = a.served.terms.First
		}
	})
	if terms.Confirms && a.Cluster != nil {
		// With the Record stored, a restart does not return to the old version of a plugin that has had visitors.
		_ = a.save(func(*state) {}) // the last step reports a failure
	}
	if err := a.Machine.Adopt(ctx, installed, terms); err != nil {
		return err
	}
	a.update(func() {
		a.noteAdoptionLocked(g)
		a.served = g
	})

	if g.trial != 0 {
		return nil
	}
	return a.save(func(s *state) { s.Start = g.Revision })
}

func (a *Agent) noteResult(g goal, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case err == nil && !a.settled:
		a.problem = ""
		a.Log.Info("revision adopted", "revision", g.Number, "confirmed", g.trial == 0)
	case err == nil:
	case g.trial != 0:
		a.failed = Outcome{g.trial, err.Error()}
		a.noteDeploymentLocked(Deployment{Revision: g.Number, Reverted: true})
		a.Log.Warn("revision failed its trial", "revision", g.Number, "err", err)
	case a.problem != err.Error():
		a.problem = err.Error()
		a.Log.Error("cannot adopt the confirmed revision; retrying", "revision", g.Number, "err", err)
	}
	a.settled = err == nil
}

// obtain fetches and installs a revision. It returns nil for the zero digest.
func (a *Agent) obtain(ctx context.Context, d revision.Digest, preferred string) (*revision.Installed, error) {
	if d.IsZero() {
		return nil, nil
	}
	if err := a.fetch(ctx, d, preferred); err != nil {
		return nil, err
	}
	return a.store.Install(ctx, d)
}

// sources yields the preferred machine, and then the others that respond. It asks them only if it must.
func (a *Agent) sources(ctx context.Context, preferred string) iter.Seq[string] {
	return func(yield func(string) bool) {
		if !yield(preferred) {
			return
		}
		for _, peer := range a.survey(ctx) {
			if peer.Unreachable == "" && peer.Name != preferred && !yield(peer.Name) {
				return
			}
		}
	}
}

// fetch completes a revision from the preferred machine, which defaults to the leader, or else from any other.
func (a *Agent) fetch(ctx context.Context, d revision.Digest, preferred string) error {
	if d.IsZero() {
		return nil
	}
	missing, err := a.store.Missing(d)
	if err != nil || len(missing) == 0 {
		return err
	}

	var first error
	for name := range a.sources(ctx, cmp.Or(preferred, a.leader())) {
		if name == "" || name == a.name {
			continue
		}
		err := a.store.Fetch(ctx, d, func(w io.Writer, objects []revision.Digest) error {
			return a.callPatiently(ctx, name, objectsPath, objects, w)
		})
		if err == nil {
			return nil
		}
		if first == nil {
			first = fmt.Errorf("fetch the revision from %s: %w", name, err)
		}
	}
	if first == nil {
		return errors.New("files of the revision are missing, and no other machine responds")
	}
	return first
}

// IsBehind reports whether a starting machine has missed a revision, so that its sites must wait for Run. It
// repeats its question for up to timeout while no other machine responds.
func (a *Agent) IsBehind(ctx context.Context, timeout time.Duration) bool {
	deadline := time.Now().Add(timeout)
	for !a.askOthers(ctx) && time.Now().Before(deadline) {
		if !retry.Sleep(ctx, tick) {
			break
		}
	}
	a.transport.CloseIdleConnections() // Run may never be called

	confirmed := a.record().Confirmed
	a.mu.Lock()
	defer a.mu.Unlock()
	a.settled = a.state.Start == confirmed
	return !a.settled
}

// askOthers learns the Records of the other machines, and reports whether any has responded. It does not
// wait for the rest once the leader has.
func (a *Agent) askOthers(ctx context.Context) (responded bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	others := slices.DeleteFunc(a.members(), func(name string) bool { return name == a.name })
	reports := make(chan Report, len(others))
	for _, name := range others {
		go func() { reports <- a.ask(ctx, name) }()
	}

	for range others {
		r := <-reports
		if r.Leads {
			return true
		}
		responded = responded || r.Unreachable == ""
	}
	return responded
}
