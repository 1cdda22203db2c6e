package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/onelease/onelease/internal/plaintext"
	"github.com/onelease/onelease/internal/quantity"
)

// A Severity is how bad a Verdict, a Fault or an Incident is.
type Severity string

// The severities. An Incident that is neither good nor bad has none.
const (
	Good Severity = "good"
	Warn Severity = "warn"
	Bad  Severity = "bad"
)

// A Verdict sums up all sites and machines that a node knows. The status page and "onelease status" both show it
// unchanged. Unlike readiness, it is about what visitors experience.
type Verdict struct {
	Severity Severity `json:"severity"`
	// Headline names the worst fault, and counts the others.
	Headline string `json:"headline"`
	// Faults are ordered with the worst first.
	Faults []Fault `json:"faults"`
	// Note says what the sites with data and the cluster tolerate, or else describes a node without faults.
	Note  string `json:"note,omitempty"`
	Sites []Site `json:"sites,omitempty"`
	// Data has the sites with data. The JSON forms that include a Verdict show it beside that.
	Data []SiteData `json:"-"`
}

// A Fault is one cause, with all checks that fail because of it.
type Fault struct {
	Severity Severity `json:"severity"`
	Text     string   `json:"text"`
	// Details give the reason and the fix.
	Details []string   `json:"details,omitempty"`
	Since   *time.Time `json:"since,omitempty"`
}

// Verdict judges s. Faults have a start only if a Watcher has taken s.
func (s *Snapshot) Verdict() Verdict {
	j := s.judgement
	if j == nil {
		j = judge(s)
	}

	v := Verdict{Severity: Good, Faults: []Fault{}, Sites: j.sites, Data: j.listData()}
	v.Note = strings.TrimSpace(strings.Join(append(describeTolerances(v.Data), j.note()), " "))

	groups := groupFindings(j.findings)
	for _, group := range groups {
		v.Faults = append(v.Faults, j.faultOf(group))
	}
	if len(groups) == 0 {
		v.Headline = j.healthyHeadline()
		return v
	}

	v.Severity = v.Faults[0].Severity
	v.Headline = v.Faults[0].Text
	switch worst := groups[0][0]; {
	case worst.severity() == Bad, worst.kind == pause, worst.kind == starting, !j.isAnythingServed():
	case worst.kind == moving:
		v.Headline = "Serving, and " + j.describe(groups[0])
	default:
		v.Headline = either(j.servesVisitors(), "Serving", "Working") + ", but " + j.describe(groups[0])
	}
	if others := len(groups) - 1; others > 0 {
		v.Headline += "; " + quantity.Of(others, "more fault")
	}
	return v
}

// groupFindings puts the findings together that differ only in their site, machine or router.
func groupFindings(findings []finding) (groups [][]finding) {
	for _, f := range findings {
		i := slices.IndexFunc(groups, func(group []finding) bool { return group[0].kind == f.kind && group[0].clause == f.clause })
		if i < 0 {
			groups = append(groups, []finding{f})
		} else {
			groups[i] = append(groups[i], f)
		}
	}
	return groups
}

// maxNames is the number of sites, machines or routers that a Fault names and explains.
const maxNames = 3

func (j *judgement) faultOf(group []finding) Fault {
	fault := Fault{Severity: group[0].severity(), Text: capitalize(j.describe(group))}
	var since time.Time
	for i, f := range group {
		if since.IsZero() || f.since.Before(since) {
			since = f.since
		}
		for _, detail := range f.details {
			detail = plaintext.Line(detail)
			repeats := func(shown string) bool { return strings.Contains(shown, detail) }
			isNew := !repeats(f.clause) && !slices.ContainsFunc(fault.Details, repeats)
			if isNew && i < maxNames {
				fault.Details = append(fault.Details, detail)
			}
		}
	}
	fault.Since = TimeOrNull(since)
	return fault
}

// describe returns the text of a group of findings.
func (j *judgement) describe(group []finding) string {
	var sites, subjects []string
	for _, f := range group {
		subjects = append(subjects, f.subject)
		if f.site != "" && !slices.Contains(sites, f.site) {
			sites = append(sites, f.site)
		}
	}

	switch group[0].kind {
	case lostMachine:
		return describeDown(subjects, len(j.cluster.Machines), "machine")
	case lostRouter:
		return describeDown(subjects, len(j.routers), "router")
	case drainedMachine:
		return describeDrained(subjects)
	}
	if len(j.sites) == 1 && slices.Equal(sites, []string{j.sites[0].Name}) {
		sites = nil
	}
	return group[0].describe(sites)
}

// describe returns the text of f, as a fault of the named sites.
func (f finding) describe(sites []string) string {
	names := strings.Join(sites, ", ")
	if len(sites) > maxNames {
		names = quantity.Of(len(sites), "site")
	}

	switch {
	case f.kind == outage:
		return strings.TrimSpace("not serving "+names) + ": " + f.clause
	case f.kind == partialOutage:
		return "serving only a part of " + cmp.Or(names, "the site") + ": " + f.clause
	case f.kind == starting:
		return strings.TrimSpace("starting "+names) + ": " + f.clause
	case len(sites) == 1:
		return f.clause + " (site " + names + ")"
	case len(sites) > 1:
		return f.clause + " (" + names + ")"
	}
	return f.clause
}

// describeDown returns a text such as "1 of 3 machines is down: west".
func describeDown(names []string, total int, noun string) string {
	text := fmt.Sprintf("%d of %s %s down", len(names), quantity.Of(total, noun), either(len(names) == 1, "is", "are"))
	if len(names) > maxNames {
		return text
	}
	return text + ": " + strings.Join(names, ", ")
}

func describeDrained(machines []string) string {
	switch {
	case len(machines) == 1:
		return "machine " + machines[0] + " is drained"
	case len(machines) > maxNames:
		return quantity.Of(len(machines), "machine") + " are drained"
	}
	return "machines " + strings.Join(machines, ", ") + " are drained"
}

// servesVisitors reports whether visitors pass through a node of this role.
func (j *judgement) servesVisitors() bool {
	return slices.Contains([]string{RoleUp, RoleBackend, RoleFrontend}, j.snapshot.Role)
}

// isAnythingServed reports whether the node may claim to work. One that knows of no site judges only itself.
func (j *judgement) isAnythingServed() bool {
	return len(j.sites) == 0 || slices.ContainsFunc(j.sites, func(s Site) bool { return s.State == SiteServing })
}

func (j *judgement) healthyHeadline() string {
	switch {
	case len(j.paused) > 0:
		known := slices.MaxFunc(j.paused, func(a, b failure) int { return cmp.Compare(a.Cause, b.Cause) })
		return "Serving; " + pauseName(known.Cause) + " is in progress"
	case !j.isAnythingServed():
		return "This node is healthy; the leader has not reported the sites yet"
	}
	return "All is well"
}

func (j *judgement) note() string {
	isHealthy := len(j.findings) == 0
	tolerance := j.passed("tolerance")
	switch {
	case isHealthy && len(j.paused) > 0:
		return j.paused[len(j.paused)-1].Text
	case tolerance != "":
		return capitalize(tolerance) + "."
	case isHealthy:
		return j.passed("owner")
	}
	return ""
}

// passed returns the text of the named check, if that has passed.
func (j *judgement) passed(name string) string {
	for _, c := range j.snapshot.Checks {
		if c.OK && c.Name == name {
			return c.Text
		}
	}
	return ""
}

// capitalize must not be given a text that begins with a name.
func capitalize(text string) string {
	first, size := utf8.DecodeRuneInString(text)
	return string(unicode.ToUpper(first)) + text[size:]
}

// maxClause is the length of a reason in a headline, in bytes.
const maxClause = 100

// shorten returns the beginning of a reason, for a headline.
func shorten(reason string) string {
	reason, _, _ = strings.Cut(plaintext.Line(reason), "; ")
	if len(reason) <= maxClause {
		return reason
	}

	reason = strings.ToValidUTF8(reason[:maxClause], "")
	if end := strings.LastIndexByte(reason, ' '); end > 0 {
		reason = reason[:end]
	}
	return strings.TrimRight(reason, ":,") + " …"
}

func either(condition bool, yes, no string) string {
	if condition {
		return yes
	}
	return no
}
