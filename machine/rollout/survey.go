package rollout

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/internal/beat"
	"github.com/onelease/onelease/internal/quietlog"
	"github.com/onelease/onelease/internal/release"
	"github.com/onelease/onelease/machine/revision"
)

const (
	// surveyInterval is the interval between surveys while nothing changes.
	surveyInterval = 4 * time.Second
	// intervalPerMember makes the surveys of a large cluster less frequent during a change.
	intervalPerMember = 25 * time.Millisecond
	reportTimeout     = 4 * time.Second
)

// A Report is the state of one member.
type Report struct {
	Name string `json:"name"`
	// Unreachable is why the member has sent no report.
	Unreachable string `json:"unreachable,omitempty"`
	// Release is the member's release.Number. 0.13 sends none.
	Release string `json:"release,omitempty"`
	Follows bool   `json:"follows"`
	Leads   bool   `json:"leads"`

	Record Record   `json:"record"`
	Serves Revision `json:"serves"`
	// Settled means that the machine serves what Record asks of it, and has passed any probation.
	Settled bool `json:"settled"`
	// Failed is the last trial that the machine has failed.
	Failed Outcome `json:"failed,omitzero"`
	// Problem is why it cannot serve the confirmed revision.
	Problem string `json:"problem,omitempty"`
	// Settings is the digest of Machine.Settings.
	Settings revision.Digest `json:"settings,omitzero"`
	// Summary is the digest of a leader's summary.
	Summary revision.Digest `json:"summary,omitzero"`
}

func (m Report) hasReached(r Record) bool { return m.Settled && m.Record.Seq >= r.Seq }

// runsNoAgent reports whether the member is a separate balancer.
func (m Report) runsNoAgent() bool { return m.Unreachable == "" && !m.Follows && !m.Settled }

// isCatchingUp reports whether a machine is expected to reach r shortly.
func (m Report) isCatchingUp(r Record) bool { return m.Follows && m.Problem == "" && !m.hasReached(r) }

func (a *Agent) report() Report {
	m := Report{
		Name:     a.name,
		Release:  release.Number,
		Follows:  a.Follows,
		Leads:    a.leads(),
		Record:   a.record(),
		Settings: a.Machine.Settings().digest(),
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	reached := a.settled && a.served == a.goalLocked(m.Record)
	m.Settled = reached || !a.Follows
	m.Serves = a.served.Revision
	m.Failed = a.failed
	m.Problem = a.problem
	if m.Leads {
		m.Summary = a.summary.Digest
	}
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
		a.update(func() { a.summary = summarize(reports) })
	}
	return reports
}

// A summary is the result of a survey, for the status. The other machines copy the leader's, since their own
// surveys would connect every machine to every other.
type summary struct {
	Digest revision.Digest `json:"digest"`
	// Of a Record, the reports have only Seq.
	Reports []Report `json:"reports"`
}

func summarize(reports []Report) summary {
	brief := slices.Clone(reports)
	for i := range brief {
		m := &brief[i]
		m.Record = Record{Seq: m.Record.Seq}
		m.Summary = revision.Digest{}
		if m.Unreachable != "" {
			m.Unreachable = "no response" // the reason may differ each time
		}
	}
	encoded, _ := json.Marshal(brief) // cannot fail
	return summary{sha256.Sum256(encoded), brief}
}

// peers returns the other machines' reports from the last survey.
func (a *Agent) peers() []Report {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(a.summary.Reports), func(m Report) bool { return m.Name == a.name })
}

// leader returns the leader's name, or "".
func (a *Agent) leader() string {
	if a.Cluster == nil {
		return a.name
	}
	return a.Cluster.Store().Leader().ID
}

// askLeader returns the leader's report. Its field Leads is false if there is none.
func (a *Agent) askLeader(ctx context.Context) Report {
	if name := a.leader(); name != "" {
		return a.ask(ctx, name)
	}
	return Report{Unreachable: "no leader is known"}
}

// progress is like survey, for a command that follows a deployment. During a trial it asks only the leader.
func (a *Agent) progress(ctx context.Context) []Report {
	if leader := a.askLeader(ctx); leader.Leads {
		if own := a.report(); own.Record.Trial.ID != 0 {
			return []Report{own, leader}
		}
	}
	return a.survey(ctx)
}

// copySummary brings a follower's summary up to date. It reports whether a leader has responded.
func (a *Agent) copySummary(ctx context.Context) (responded bool) {
	leader := a.askLeader(ctx)
	var s summary
	a.update(func() { s = a.summary })
	switch {
	case leader.Unreachable != "":
		return false
	case leader.Summary.IsZero(): // the leader runs no Agent
		a.survey(ctx)
		return true
	case leader.Summary == s.Digest:
		return true
	}

	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	var fetched summary
	if a.call(ctx, leader.Name, summaryPath, nil, &fetched) != nil {
		return false
	}
	a.update(func() { a.summary = fetched })
	return true
}

// watchInterval returns the interval between two rounds of watch.
func (a *Agent) watchInterval(r Record) time.Duration {
	a.mu.Lock()
	reports := a.summary.Reports
	a.mu.Unlock()

	isChanging := slices.ContainsFunc(reports, func(m Report) bool { return m.isCatchingUp(r) })
	if r.Trial.ID != 0 {
		isChanging = a.leads() // the others learn of their turn from Raft
	}
	if !isChanging {
		return surveyInterval
	}
	return min(time.Duration(len(reports))*intervalPerMember, surveyInterval)
}

// hasTurnEnded reports whether this machine leads a trial, and the last machine that it has admitted has
// finished.
func (a *Agent) hasTurnEnded(ctx context.Context, r Record) bool {
	name, isOnTrial := lastOf(r.Trial.admitted())
	if !isOnTrial || !a.leads() {
		return false
	}
	hasFinished := func(m Report) bool { return m.Name == name && (m.hasReached(r) || m.Failed.ID == r.Trial.ID) }
	return hasFinished(a.ask(ctx, name))
}

// watch keeps the summary current, and advances deployments while this machine leads.
func (a *Agent) watch(ctx context.Context) {
	var (
		t        turn
		surveyed time.Time
		failures quietlog.Repeats
	)
	for led := time.Now(); beat.Sleep(ctx, tick); {
		r := a.record()
		mayBeElecting := time.Since(led) < electionTimeout
		if mayBeElecting && a.leader() == "" {
			continue
		}
		if time.Since(surveyed) < a.watchInterval(r) && !a.hasTurnEnded(ctx, r) {
			continue
		}

		surveyed = time.Now()
		if !a.leads() {
			t = turn{}
			if a.copySummary(ctx) {
				led = time.Now()
			} else if !mayBeElecting {
				a.survey(ctx)
			}
		} else {
			led = time.Now()
			if err := a.lead(ctx, &t, a.survey(ctx)); err != nil && ctx.Err() == nil {
				a.Log.Log(ctx, failures.Level(), "cannot advance the deployment; retrying", "err", err)
			}
		}
		if r.Trial.ID == 0 {
			a.collectSettings(ctx, r)
		}
	}
}
