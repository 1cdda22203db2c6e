// Package trial decides whether new services may replace running ones. It is the only trial: package serviceset
// runs it for each change of a site, whatever the kinds of service, and a plugin's supervisor for itself if it
// has no such Judge. It starts and stops nothing.
//
//	t := &trial.Trial{Before: running, Probation: 5 * time.Second, Patience: 5 * time.Second}
//	t.Measure(ctx, leaving)
//	t.After, t.Candidates = start()
//	err := t.Run(ctx)
//
// This package is unsupported: any release may change, move or delete it.
package trial

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

// A Service is one version of a service.
type Service interface {
	// Ports returns the ports that it has open.
	Ports() []Port
	// RequestPage requests / on one of its ports for streams, even if no visitor reaches it. The status is 0 for
	// another protocol.
	RequestPage(ctx context.Context, port uint16) (status int, err error)
	// Health returns why it cannot serve visitors, or nil.
	Health() error
	// Exited returns why it has stopped running, or nil.
	Exited() error
}

// An Explainer is a Service that may know the cause of its failure.
type Explainer interface {
	// Explain returns err, or an error that wraps it and adds a remedy.
	Explain(err error) error
}

// A Port is an open port.
type Port struct {
	Number uint16
	// Protocol is Streams, or the kind of the port's datagrams.
	Protocol uint8
	// HTTP means that a request for a page is in order.
	HTTP bool
}

// Streams is the protocol number of streams.
const Streams = 6

// A Candidate is a Service on trial.
type Candidate struct {
	Service
	// Name, if set, precedes errors.
	Name string
	// Promote, if set, gives it its visitors.
	Promote func()
	// KeepsWaiting is set instead if it gets no visitor before the verdict. It reports whether one is waiting.
	KeepsWaiting func() bool
	// MayBeUnhealthy, if set, reports whether a failure of Health has another cause than the change.
	MayBeUnhealthy func() bool
	// IsNewProcess means that it may fail on any of its ports, so all of its pages are requested.
	IsNewProcess bool
	// MustBeHealthy and MustServePages mean that no failure of its predecessors excuses its own.
	MustBeHealthy, MustServePages bool
}

// A Judge is a Node that runs the trials of the plugin that it is given to.
type Judge interface {
	// Enter receives the Service that stands for whichever process has the plugin's visitors.
	Enter(serving Service)
	// DefersStart reports whether the plugin must start only by a reload, so that it is judged.
	DefersStart() bool
	// Judge returns nil once the candidate has replaced that for good, and otherwise the reason for its refusal.
	Judge(ctx context.Context, c Candidate) error
}

// ErrUnhealthy matches the refusal of a candidate that reports a failure.
var ErrUnhealthy = errors.New("is unhealthy")

// A Trial has three steps. The old services keep running throughout, so a refusal only returns the ports.
//
//	pages, without visitors --> probation, with visitors --> pages again
type Trial struct {
	// Before are all services that have visitors, and After those that will. The latter includes the Candidates.
	Before, After []Service
	Candidates    []Candidate
	// Promote, if set, is called before that of the Candidates.
	Promote func() error
	// Probation is how long the candidates must serve visitors. An unhealthy one gets as long again to recover.
	Probation time.Duration
	// Patience is how long a page may take to warm up.
	Patience time.Duration
	// KeepsHome refuses to leave a working home page without any service.
	KeepsHome bool
	// Lenient judges neither pages nor health, but only that the candidates keep running.
	Lenient bool

	Standard Standard
}

// Run runs the trial, and returns why the candidates are refused, or nil.
func (t *Trial) Run(ctx context.Context) error {
	t.measureDisplaced(ctx)
	if err := t.awaitPages(ctx); err != nil {
		return err
	}

	if t.Promote != nil {
		if err := t.Promote(); err != nil {
			return err
		}
	}
	for _, c := range t.Candidates {
		if c.Promote != nil {
			c.Promote()
		}
	}

	if err := t.awaitProbation(ctx); err != nil {
		return err
	}
	return t.awaitPages(ctx) // a candidate may have opened further ports, or failed under visitors
}

const pollInterval = 50 * time.Millisecond

func (t *Trial) awaitProbation(ctx context.Context) error {
	if t.Probation == 0 {
		return nil
	}
	for began := time.Now(); retry.Sleep(ctx, min(pollInterval, t.Probation/10)); {
		err := t.Check()
		switch elapsed := time.Since(began); {
		case err == nil && elapsed >= t.probation():
			return nil
		case errors.Is(err, ErrUnhealthy) && elapsed < 2*t.Probation:
		case err != nil:
			return err
		}
	}
	return context.Cause(ctx)
}

// shortProbationDivisor shortens a probation for which visitors wait. The rest catches a process that exits
// right after its start.
const shortProbationDivisor = 5

func (t *Trial) probation() time.Duration {
	getsVisitors := func(c Candidate) bool { return c.KeepsWaiting == nil }
	keepsWaiting := func(c Candidate) bool { return c.KeepsWaiting() }
	if !slices.ContainsFunc(t.Candidates, getsVisitors) && slices.ContainsFunc(t.Candidates, keepsWaiting) {
		return t.Probation / shortProbationDivisor
	}
	return t.Probation
}

// Check returns the failure of a candidate, or nil. After Run it shows whether they still pass.
func (t *Trial) Check() error {
	if err := t.exited(); err != nil || t.Lenient {
		return err
	}
	for _, c := range t.Candidates {
		excused := t.Standard.Failed || (c.MayBeUnhealthy != nil && c.MayBeUnhealthy())
		if err := c.Health(); err != nil && (c.MustBeHealthy || !excused) {
			return c.wrap(fmt.Errorf("new version %w: %w", ErrUnhealthy, err))
		}
	}
	return nil
}

func (t *Trial) exited() error {
	for _, c := range t.Candidates {
		if err := c.Exited(); err != nil {
			return c.wrap(err)
		}
	}
	return nil
}

// A refusal is the failure of one candidate, which has a name because there may be others.
type refusal struct {
	candidate Candidate
	reason    error
}

func (r *refusal) Error() string { return fmt.Sprintf("service %s: %v", r.candidate.Name, r.reason) }
func (r *refusal) Unwrap() error { return r.reason }

func (c Candidate) wrap(err error) error {
	if explainer, ok := c.Service.(Explainer); ok {
		err = explainer.Explain(err)
	}
	if c.Name == "" {
		return err
	}
	return &refusal{c, err}
}

// ConcernsAnother reports whether a verdict is the failure of another candidate than s.
func ConcernsAnother(verdict error, s Service) bool {
	r, ok := errors.AsType[*refusal](verdict)
	return ok && r.candidate.Service != s
}
