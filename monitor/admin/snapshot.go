package admin

import (
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/i2p/streaming/roundtrips"
	"github.com/onelease/onelease/internal/plaintext"
	"github.com/onelease/onelease/internal/release"
)

// A Snapshot holds the checks, metrics and status of a node at one moment.
type Snapshot struct {
	// Role is one of the Role constants. Name is the node's name, or empty if it has none.
	Role, Name string
	// Checks are the lines of /readyz.
	Checks []Check
	// Brief describes the node in a few words while it is ready.
	Brief string
	// Status is the role-specific status, which is encoded as JSON.
	Status any
	// RoundTrips counts the visitors that the node has served. Only a BugReport shows it.
	RoundTrips roundtrips.Histogram
	// Cluster is nil unless the node has a cluster's list of nodes.
	Cluster *Cluster

	sites          []localSite
	reach          Reach      // see SetReach
	data           *LocalData // see SetData
	routers, links []Router   // see AddRouter
	notes          []Incident
	samples        []sample
	chosen         map[string]bool // by site; see SetChosen
	// at is when the Snapshot was taken, and notReadySince is when the node stopped being ready.
	// The Watcher sets both.
	at            time.Time
	notReadySince *time.Time
	// judgement is nil unless a Watcher keeps the node's events.
	judgement *judgement
}

// A Check is one line of /readyz.
type Check struct {
	Name string `json:"name"` // unique within a Snapshot; its kind needs a row in tablechecks.go
	OK   bool   `json:"ok"`
	// Advisory means that the node is ready even if the check fails.
	Advisory bool `json:"advisory"`
	// Paused means that the check fails only because of a step that ends by itself, such as a release.
	Paused bool `json:"paused,omitempty"`
	// Cause is set for a failed check of whether visitors are served, and for one that is Paused, if it is known.
	Cause controlpb.Cause `json:"-"`
	// Text describes the result. If the check failed, it includes a suggested fix where one is
	// known.
	Text string `json:"text"`
	// Since is when the check began to fail. It is nil if the check passed, or if there is no
	// Watcher.
	Since *time.Time `json:"since,omitempty"`

	service    string // see NeedService
	site       string // see SetSite
	isRepeated bool   // see Repeat
}

// String formats the check as a line, such as "[+] router: session held". The mark is "[-]" if the
// check failed, or "[!]" if it failed but is advisory.
func (c Check) String() string {
	mark := "-"
	switch {
	case c.OK:
		mark = "+"
	case c.Advisory:
		mark = "!"
	}
	return fmt.Sprintf("[%s] %s: %s", mark, c.Name, plaintext.Line(c.Text))
}

// Line returns the check's line in /readyz. It is String followed, for a failed check, by when the
// failure began and how long it has lasted at now.
func (c Check) Line(now time.Time) string {
	if c.Since == nil {
		return c.String()
	}
	return c.String() + " (" + Since(*c.Since, now) + ")"
}

// Since describes a time and how long ago it was, such as "since 04:31:07Z, 12 s". It includes the
// date if that differs from now's.
func Since(since, now time.Time) string {
	since, now = since.UTC(), now.UTC()
	layout := "15:04:05Z"
	if since.Format(time.DateOnly) != now.Format(time.DateOnly) {
		layout = "2006-01-02 15:04:05Z"
	}
	elapsed := max(0, now.Sub(since)).Round(time.Second)
	text := fmt.Sprintf("%.0f s", elapsed.Seconds())
	if elapsed >= 2*time.Minute {
		text = elapsed.String()
	}
	return "since " + since.Format(layout) + ", " + text
}

// Need adds a check that must pass for the node to be ready. Its text is good if ok is true, and
// bad otherwise.
func (s *Snapshot) Need(name string, ok bool, good, bad string) { s.check(name, ok, false, good, bad) }

// NeedService is like Need for the service with the given name. A BugReport shows its kind, which the
// operator must therefore not have chosen.
func (s *Snapshot) NeedService(name, kind string, ok bool, good, bad string) {
	s.Need("service "+name, ok, good, bad)
	s.Checks[len(s.Checks)-1].service = kind
}

// IsService reports whether the check is from NeedService.
func (c Check) IsService() bool { return c.service != "" }

// Subject returns the part of the check's name after its kind, such as the name of a service.
func (c Check) Subject() string {
	_, subject, _ := strings.Cut(c.Name, " ")
	return subject
}

// Advise adds an Advisory check: the node is ready even if it fails.
func (s *Snapshot) Advise(name string, ok bool, good, bad string) { s.check(name, ok, true, good, bad) }

// Reachable returns the check of whether new visitors can be served. problem says why not, or is
// empty.
func Reachable(cause controlpb.Cause, problem string) Check {
	if problem == "" {
		return Check{Name: "reachable", OK: true, Text: "new visitors can be served"}
	}
	return Check{Name: "reachable", Text: problem, Cause: cause, Paused: ctlwire.IsPause(cause)}
}

// NeedReachable adds the check that Reachable returns.
func (s *Snapshot) NeedReachable(cause controlpb.Cause, problem string) {
	s.Checks = append(s.Checks, Reachable(cause, problem))
}

// NeedRoles adds the checks that at least one member and one publisher are up.
func (s *Snapshot) NeedRoles(members, publishers int) {
	s.Need("members", members > 0, fmt.Sprintf("%d up", members), "none is up: no visitor can be served")
	s.Need("publishers", publishers > 0, fmt.Sprintf("%d up", publishers), "none is up: LeaseSets are not published, so new visitors will not find the address")
}

func (s *Snapshot) check(name string, ok, advisory bool, good, bad string) {
	text := good
	if !ok {
		text = bad
	}
	s.Checks = append(s.Checks, Check{Name: name, OK: ok, Advisory: advisory, Text: text})
}

// Join adds the metrics of a part of the node, with additional leading labels.
func (s *Snapshot) Join(part *Snapshot, labels ...string) {
	for _, m := range part.samples {
		m.labels = append(labels[:len(labels):len(labels)], m.labels...)
		s.samples = append(s.samples, m)
	}
}

// Ready reports whether all checks that are not advisory passed.
func (s *Snapshot) Ready() bool {
	for _, c := range s.Checks {
		if !c.OK && !c.Advisory {
			return false
		}
	}
	return true
}

// Line returns the node's state in one line, for a service manager: whether it is ready, and the
// checks that failed.
func (s *Snapshot) Line() string {
	ready := s.Ready()
	line := "not ready"
	if ready {
		line = "ready"
		if s.Brief != "" {
			line += ": " + s.Brief
		}
	}
	for _, c := range s.Checks {
		// Package sdnotify appends a failed reload itself, without waiting for a Snapshot.
		if !c.OK && c.Advisory == ready && path.Base(c.Name) != ReloadCheck {
			line += "; " + c.Name + ": " + c.Text
		}
	}
	return line
}

// A Report is the content of /status.json.
type Report struct {
	Role          string     `json:"role"`
	Name          string     `json:"name"`
	At            time.Time  `json:"at"` // by the node's clock
	Ready         bool       `json:"ready"`
	NotReadySince *time.Time `json:"not_ready_since"` // null if the node is ready
	Checks        []Check    `json:"checks"`
	Status        any        `json:"status"`
	// Version and Commit identify the node's program.
	Version string `json:"version,omitempty"`
	Commit  string `json:"commit,omitempty"`
	// Verdict is nil in the report of a single site.
	Verdict *Verdict `json:"verdict,omitempty"`
	// Data is that of the Verdict, of which the report of a single site has only its own.
	Data []SiteData `json:"data,omitempty"`
	// Page is nil unless the node serves its status page on a port.
	Page *Page `json:"page,omitempty"`
}

// A Page says where a node's status page and its token are.
type Page struct {
	URL       string `json:"url"`
	TokenFile string `json:"token_file"`
}

// Report returns the JSON form of s.
func (s *Snapshot) Report() Report {
	verdict := s.Verdict()
	return Report{
		Role:          s.Role,
		Name:          s.Name,
		At:            s.at,
		Ready:         s.Ready(),
		NotReadySince: s.notReadySince,
		Checks:        s.Checks,
		Status:        s.Status,
		Version:       release.Current.Version,
		Commit:        release.Current.Commit,
		Verdict:       &verdict,
		Data:          verdict.Data,
	}
}

// TimeOrNull returns t for JSON: in UTC, and null if it is zero.
func TimeOrNull(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	t = t.UTC()
	return &t
}
