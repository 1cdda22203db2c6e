package rollout

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/internal/app/revision"
	"github.com/onelease/onelease/internal/lib/quietlog"
	"github.com/onelease/onelease/internal/lib/retry"
)

const (
	// surveyInterval is the interval between surveys while nothing changes.
	surveyInterval = 4 * time.Second
	reportTimeout  = 4 * time.Second
)

// A Report is the state of one member.
type Report struct {
	Name string `json:"name"`
	// Unreachable is why the member has sent no report.
	Unreachable string `json:"unreachable,omitempty"`
	Follows     bool   `json:"follows"`
	Leads       bool   `json:"leads"`

	Record Record   `json:"record"`
	Serves Revision `json:"serves"`
	// Settled means that the machine serves what Record asks of it, and has passed any probation.
	Settled bool `json:"settled"`
	// Failed is the last trial that the machine has failed.
	Failed Outcome `json:"failed,omitzero"`
	// Problem is why it cannot serve the confirmed revision.
	Problem string `json:"problem,omitempty"`
	// Settings is the digest of Host.Settings.
	Settings revision.Digest `json:"settings,omitzero"`
}

func (m Report) hasReached(r Record) bool { return m.Settled && m.Record.Seq >= r.Seq }

// isCatchingUp reports whether a machine is expected to reach r shortly.
func (m Report) isCatchingUp(r Record) bool { return m.Follows && m.Problem == "" && !m.hasReached(r) }

func (a *Agent) report() Report {
	m := Report{Name: a.name, Follows: a.Follows, Leads: a.leads(), Record: a.record(), Settings: a.Host.Settings().digest()}
	a.mu.Lock()
	defer a.mu.Unlock()
	reached := a.settled && a.served == a.goalLocked(m.Record)
	m.Settled = reached || !a.Follows
	m.Serves = a.served.Revision
	m.Failed = a.failed
	m.Problem = a.problem
	return m
}

// members returns the names of all members, this machine first.
func (a *Agent) members() []string {
	names := []string{a.name}
	if a.Cluster == nil {
		return names
	}

	members, _ := a.Cluster.Store().Members() // fails only when the process stops
	for _, m := range members {
		if m.ID != a.name {
			names = append(names, m.ID)
		}
	}
	slices.Sort(names[1:])
	return names
}

// ask returns the report of a member.
func (a *Agent) ask(ctx context.Context, name string) (m Report) {
	if name == a.name {
		return a.report()
	}

	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	err := a.call(ctx, name, reportPath, nil, &m)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return Report{Name: name, Unreachable: err.Error()}
	}
	a.learn(m.Record)
	m.Name = name
	return m
}

// survey returns the reports of all members, this machine's first.
func (a *Agent) survey(ctx context.Context) []Report {
	names := a.members()
	reports := make([]Report, len(names))
	var requests sync.WaitGroup
	for i, name := range names {
		requests.Go(func() { reports[i] = a.ask(ctx, name) })
	}
	requests.Wait()

	if ctx.Err() == nil {
		a.update(func() { a.peers = slices.Clone(reports[1:]) })
	}
	return reports
}

// watch surveys the members for the status, and advances deployments while this machine leads.
func (a *Agent) watch(ctx context.Context) {
	var (
		t        turn
		reports  []Report
		surveyed time.Time
		failures quietlog.Repeats
	)
	for retry.Sleep(ctx, tick) {
		r := a.record()
		isChanging := r.Trial.ID != 0 || slices.ContainsFunc(reports, func(m Report) bool { return m.isCatchingUp(r) })
		if !isChanging && time.Since(surveyed) < surveyInterval {
			continue
		}

		surveyed = time.Now()
		reports = a.survey(ctx)
		if r.Trial.ID == 0 {
			a.collectSettings(ctx, reports[1:])
		}

		if !a.leads() {
			t = turn{}
		} else if err := a.lead(ctx, &t, reports); err != nil && ctx.Err() == nil {
			a.Log.Log(ctx, failures.Level(), "cannot advance the deployment; retrying", "err", err)
		}
	}
}
