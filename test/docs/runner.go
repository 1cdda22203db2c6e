package docs

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
)

const (
	defaultTimeout = time.Minute
	pollInterval   = 200 * time.Millisecond
)

// A Runner runs the steps of a page in order. Its fields may be changed until Run is called.
type Runner struct {
	// Dir is the working directory of commands.
	Dir string
	// Env is added to the environment of this process for each command.
	Env  []string
	Plan Plan
	// Long enables the plan's slow steps.
	Long bool
	// Rewrite, if not nil, changes each command before it runs, for example to replace a page's
	// paths.
	Rewrite func(command string) string
	// Limit is the time that each command has to exit, or to become ready if it is long-running.
	// Zero means one minute.
	Limit time.Duration
	// Keys is the key file in Dir whose address replaces abbreviated addresses in a page. Empty
	// means site.dat.
	Keys string
	// Log, if not nil, receives progress messages.
	Log func(format string, args ...any)

	running []*process
	printed string // output of the last completed command
}

// Run runs all steps. Long-running commands keep running until Close.
func (r *Runner) Run(ctx context.Context, steps []Step) error {
	notes, err := r.Plan.notes(steps)
	if err != nil {
		return err
	}
	if err := r.serveWeb(ctx); err != nil {
		return err
	}
	for _, command := range r.Plan.Given {
		if err := r.command(ctx, command, Note{}, expectedOutput{}); err != nil {
			return fmt.Errorf("setup command: %w", err)
		}
	}
	for i, step := range steps {
		if why := notes[i].skipReason(r.Long); why != "" {
			r.log("line %d: skipped: %s: %s", step.Line, step.Start(), why)
			continue
		}
		next := expectedOutput{}
		if i+1 < len(steps) && notes[i+1].skipReason(r.Long) == "" {
			next = expectedOutput{steps[i+1].Shown, notes[i+1].Except}
		}
		if err := r.step(ctx, step, notes[i], next); err != nil {
			return fmt.Errorf("line %d: %s: %w", step.Line, step.Start(), err)
		}
	}
	return r.awaitReady(ctx)
}

// step runs one step. next is the output that the page shows after it.
func (r *Runner) step(ctx context.Context, step Step, note Note, next expectedOutput) error {
	for _, command := range note.Stop {
		if err := errors.Join(r.awaitReady(ctx), r.Stop(command)); err != nil {
			return err
		}
	}
	if note.Kill != "" {
		if err := r.kill(note.Kill); err != nil {
			return err
		}
	}
	shown := expectedOutput{step.Shown, note.Except}
	for i, command := range note.Before {
		own := expectedOutput{}
		if i == len(note.Before)-1 {
			own = shown
		}
		if err := r.command(ctx, command, Note{}, own); err != nil {
			return fmt.Errorf("preparing the step: %s: %w", command, err)
		}
	}
	if step.Command == "" {
		return shown.match(r.printed)
	}
	return r.command(ctx, step.Command, note, next)
}

// statusCommand matches commands that are repeated until their output matches the page, or until
// they succeed if the page shows none, because the state takes time to converge.
var statusCommand = regexp.MustCompile(`^onelease (status|lookup|cluster members) `)

func (r *Runner) command(ctx context.Context, command string, note Note, next expectedOutput) error {
	if r.Rewrite != nil {
		command = r.Rewrite(command)
	}
	command, err := r.expandAddresses(ctx, command)
	if err != nil {
		return err
	}
	if longRunning.MatchString(command) {
		if strings.HasPrefix(command, "go run ") { // an example does not wait for its network
			if err := r.awaitReady(ctx); err != nil {
				return err
			}
		}
		return r.start(ctx, command, note)
	}
	if err := r.awaitReady(ctx); err != nil {
		return err
	}
	if addr, ok := strings.CutPrefix(command, "nc "); ok {
		r.printed, err = exchangeLines(ctx, strings.Replace(addr, " ", ":", 1), next.lines)
		return err
	}
	retry, began := note.Again || statusCommand.MatchString(command), time.Now()
	for {
		err = r.run(ctx, command, note)
		if err == nil && retry {
			err = next.match(r.printed)
		}
		if err == nil || !retry || time.Since(began) > r.timeout() {
			r.log("%5.1f s  %s", time.Since(began).Seconds(), command)
			return err
		}
		time.Sleep(pollInterval) // real processes must be polled
	}
}

func (r *Runner) timeout() time.Duration {
	if r.Limit > 0 {
		return r.Limit
	}
	return defaultTimeout
}

func (r *Runner) log(format string, args ...any) {
	if r.Log != nil {
		r.Log(format, args...)
	}
}
