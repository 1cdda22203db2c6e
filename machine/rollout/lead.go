package rollout

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/raftstate/ledger"
)

const (
	// absenceTimeout is how long a trial waits for a machine that does not respond. The revision may be the cause.
	absenceTimeout = 30 * time.Second
	// turnTimeout limits one machine's adoption, which may include a site's drain and restart.
	turnTimeout   = 15 * time.Minute
	commitTimeout = 10 * time.Second
)

func (a *Agent) leads() bool { return a.Cluster == nil || a.Cluster.Store().Leader().Self }

// begin starts a trial, unless the Record has changed since it was planned.
func (a *Agent) begin(ctx context.Context, t Trial) (struct{}, error) {
	if len(t.Machines) == 0 {
		return struct{}{}, errors.New("the deployment names no machine")
	}
	a.leadMu.Lock()
	defer a.leadMu.Unlock()
	r := a.record()
	if err := r.checkIdle(t.ID - 1); err != nil {
		return struct{}{}, err
	}

	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	err := a.commit(ctx, r.begin(t))
	switch {
	case err == nil:
		a.Log.Info("deployment started", "revision", t.Revision.Number)
	case errors.Is(err, ledger.ErrUncertain):
		err = fmt.Errorf("%w: %w", err, errUnknownOutcome)
	}
	return struct{}{}, err
}

// canceledFailure is the outcome of a trial that the operator has ended.
const canceledFailure = "ended by apply --rollback"

// end reverts the trial with an ID.
func (a *Agent) end(ctx context.Context, id uint64) (struct{}, error) {
	a.leadMu.Lock()
	defer a.leadMu.Unlock()
	r := a.record()
	if r.Trial.ID != id || id == 0 {
		return struct{}{}, fmt.Errorf("the trial has ended meanwhile, and %v is in force", r.Confirmed)
	}
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	a.Log.Warn("deployment reverted", "revision", r.Trial.Revision.Number, "err", canceledFailure)
	return struct{}{}, a.commit(ctx, r.revert(canceledFailure))
}

// A turn is what a leader has observed since the Record last changed. A new leader begins with none.
type turn struct {
	seq   uint64
	began time.Time
	// complete is when all admitted machines last responded.
	complete time.Time
}

// decide returns the Record that follows r, or r itself while the trial has to wait.
func (t *turn) decide(r Record, reports []Report, now time.Time) Record {
	if t.seq != r.Seq {
		*t = turn{seq: r.Seq, began: now, complete: now}
	}

	var absent, busy string
	for _, name := range r.Trial.admitted() {
		i := slices.IndexFunc(reports, func(m Report) bool { return m.Name == name })
		switch {
		case i < 0 || reports[i].Unreachable != "":
			absent = name
		case !reports[i].Follows:
			return r.revert("%s no longer follows revisions", name)
		case reports[i].Failed.ID == r.Trial.ID:
			return r.revert("%s: %s", name, reports[i].Failed.Failure)
		case !reports[i].hasReached(r):
			busy = name
		}
	}
	if absent == "" {
		t.complete = now
	}

	switch {
	case now.Sub(t.complete) > absenceTimeout:
		return r.revert("%s has not responded for %v", absent, absenceTimeout)
	case busy != "" && now.Sub(t.began) > turnTimeout:
		return r.revert("%s has not finished within %v", busy, turnTimeout)
	case absent != "" || busy != "":
		return r
	case r.Trial.Admitted < len(r.Trial.Machines):
		return r.admit()
	}
	return r.confirm()
}

// lead advances the trial in progress.
func (a *Agent) lead(ctx context.Context, t *turn, reports []Report) error {
	a.leadMu.Lock()
	defer a.leadMu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()

	r := a.record()
	if a.Cluster != nil && a.Cluster.Store().State().Deployment.Seq < r.Seq {
		// The cluster was converted from a single machine, restored or recovered. Or the log is still being
		// applied, and the state refuses this.
		if err := a.commit(ctx, r); !errors.Is(err, ledger.ErrStale) {
			return err
		}
	}
	if r.Trial.ID == 0 {
		return nil
	}

	next := t.decide(r, reports, time.Now())
	if next.Seq == r.Seq {
		return nil
	}
	if err := a.commit(ctx, next); err != nil {
		return err
	}

	outcome, ended := next.outcome(r.Trial.ID)
	if outcome.Failure != "" {
		a.Log.Warn("deployment reverted", "revision", r.Trial.Revision.Number, "err", outcome.Failure)
	} else if ended {
		a.Log.Info("deployment confirmed", "revision", r.Trial.Revision.Number)
	}
	return nil
}
