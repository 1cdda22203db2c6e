package rollout

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/unixsock"
	"github.com/onelease/onelease/machine/revision"
)

// A Client deploys through the Agent at a control socket.
type Client struct {
	Control string
	// Progress receives a line for each step.
	Progress io.Writer
}

func (c Client) call(ctx context.Context, path string, in, out any) error {
	return post(ctx, unixsock.Transport(c.Control), "up", path, in, out)
}

// Current returns the confirmed revision.
func (c Client) Current(ctx context.Context) (current Current, err error) {
	err = c.call(ctx, currentPath, nil, &current)
	return current, err
}

// Export writes the objects of the revision that Current has returned.
func (c Client) Export(ctx context.Context, d revision.Digest, w io.Writer) error {
	return c.call(ctx, exportPath, d, w)
}

// Plan has each reachable machine store and check a new revision. Nothing is served differently yet.
func (c Client) Plan(ctx context.Context, base Record, bundle *revision.Bundle) (*Plan, error) {
	digest, err := bundle.Seal()
	if err := errors.Join(err, base.checkIdle(base.Seq)); err != nil {
		return nil, err
	}

	for range revision.Levels {
		var missing []revision.Digest
		if err := c.call(ctx, missingPath, digest, &missing); err != nil {
			return nil, err
		}
		if len(missing) == 0 {
			break
		}
		if err := c.call(ctx, uploadPath, revision.Source(bundle.Send).Open(missing), nil); err != nil {
			return nil, err
		}
	}

	next := Revision{base.LastNumber + 1, digest}
	if digest == base.Confirmed.Digest {
		next = base.Confirmed
	}
	p, err := c.plan(ctx, base, next)
	p.Notes = append(p.Notes, bundle.Notes...)
	return p, err
}

func (c Client) plan(ctx context.Context, base Record, next Revision) (*Plan, error) {
	fmt.Fprintln(c.Progress, "Copying and checking on each machine.")
	p := new(Plan)
	return p, c.call(ctx, planPath, planRequest{base.Seq, next}, p)
}

// leaderlessTimeout is how long a command follows a deployment that has no leader.
const leaderlessTimeout = 2 * time.Minute

// Deploy starts a plan, and returns its outcome. The deployment continues if ctx is canceled.
func (c Client) Deploy(ctx context.Context, p *Plan) error {
	defer c.printNew(ctx, p, c.data(ctx, p).Copies)

	p.Trial.Withdraws = true
	if err := c.call(ctx, startPath, p.Trial, nil); err != nil {
		return markUnknown(err)
	}
	return c.await(ctx, p, 0)
}

// EndTrial reverts the trial in a Record, and returns once its machines serve the confirmed revision.
func (c Client) EndTrial(ctx context.Context, r Record) error {
	p := &Plan{From: r.Confirmed, Trial: r.Trial, isCanceled: true}
	defer c.printNew(ctx, p, c.data(ctx, p).Copies)
	if err := c.call(ctx, cancelPath, r.Trial.ID, nil); err != nil {
		return markUnknown(err)
	}
	return c.await(ctx, p, len(p.Trial.Machines))
}

func (c Client) data(ctx context.Context, p *Plan) (d Data) {
	_ = c.call(ctx, allDataPath, p.Trial.Machines, &d) // the status has the same
	return d
}

// Drained returns Data.Drained of the Agent's own machine, or nil if that does not respond.
func (c Client) Drained(ctx context.Context) []string {
	var d Data
	_ = c.call(ctx, dataPath, nil, &d) // a separate backend has no Agent
	return d.Drained
}

// printNew names the copies of plugins' data, if they differ from those before.
func (c Client) printNew(ctx context.Context, p *Plan, before []string) {
	c.printExcept(c.data(ctx, p).Copies, before)
}

func (c Client) printExcept(lines, known []string) {
	for _, line := range lines {
		if !slices.Contains(known, line) {
			fmt.Fprintln(c.Progress, line)
		}
	}
}

// pauseInterval is the interval at which a command shows what paused plugins are waiting for.
const pauseInterval = 2 * time.Second

// await follows a deployment, and returns its outcome. It announces the machines from the given number on.
func (c Client) await(ctx context.Context, p *Plan, announced int) error {
	var pauses []string
	shown := time.Now()
	for led := time.Now(); time.Since(led) < leaderlessTimeout; retry.Sleep(ctx, tick) {
		var reports []Report
		if err := c.call(ctx, surveyPath, nil, &reports); err != nil {
			return markUnknown(err)
		}
		if slices.ContainsFunc(reports, func(m Report) bool { return m.Leads }) {
			led = time.Now()
		}

		r := reports[0].Record
		for ; r.Trial.ID == p.Trial.ID && announced < r.Trial.Admitted; announced++ {
			fmt.Fprintf(c.Progress, "Deploying to %s (%d of %d).\n", p.Trial.Machines[announced], announced+1, len(p.Trial.Machines))
		}
		if done, err := p.result(r, reports); done {
			return err
		}
		if time.Since(shown) >= pauseInterval {
			now := c.data(ctx, p).Pauses
			c.printExcept(now, pauses)
			pauses = now
			shown = time.Now()
		}
	}
	return markUnknown(fmt.Errorf("no leader has responded for %v", leaderlessTimeout))
}

// result returns the plan's outcome once its machines have acted on it.
func (p *Plan) result(r Record, reports []Report) (done bool, err error) {
	if r.Seq < p.Trial.ID || r.Trial.ID == p.Trial.ID {
		return false, nil
	}
	outcome, known := r.outcome(p.Trial.ID)
	if !known {
		return true, fmt.Errorf("other deployments have followed, and %v is in force", r.Confirmed)
	}
	if outcome.Failure != "" && !p.isCanceled {
		err = fmt.Errorf("the deployment failed, and was reverted to %v: %s", p.From, outcome.Failure)
	}

	for _, m := range reports {
		switch {
		case !slices.Contains(p.Trial.Machines, m.Name):
		case m.isCatchingUp(r) && r.Trial.ID == 0:
			return false, nil
		case m.Problem != "":
			err = errors.Join(err, fmt.Errorf("%v is in force, but %s is still trying to adopt it: %s", r.Confirmed, m.Name, m.Problem))
		}
	}
	return true, err
}
