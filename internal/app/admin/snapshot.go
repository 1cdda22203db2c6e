package admin

import (
	"fmt"
	"path"
	"time"
)

// A Snapshot has the checks, metrics and status of a node at one moment.
type Snapshot struct {
	// Role is one of Roles, and Name the node's, empty if it has none.
	Role, Name string
	// Checks are the lines of /readyz.
	Checks []Check
	// Brief describes the node in a few words, while all is well.
	Brief string
	// Status is the status that only this role has, for JSON.
	Status any

	samples []sample
	// The Watcher adds when it was taken, and since when the node is not ready.
	at            time.Time
	notReadySince *time.Time
}

// A Check is one line of /readyz.
type Check struct {
	Name string `json:"name"` // of each once
	OK   bool   `json:"ok"`
	// A node that fails an Advisory check is ready nevertheless.
	Advisory bool `json:"advisory"`
	// Text is the result in words. If the check is not OK, it has the cure too, where one is
	// known.
	Text string `json:"text"`
	// Since is the second in which the check began to fail; nil if it is OK, or if there is no
	// Watcher.
	Since *time.Time `json:"since,omitempty"`
}

// String is the check in a line: "[+] router: session held", with "[-]" if it is not OK, and
// "[!]" if that is no reason not to be ready.
func (c Check) String() string {
	mark := "-"
	switch {
	case c.OK:
		mark = "+"
	case c.Advisory:
		mark = "!"
	}
	return fmt.Sprintf("[%s] %s: %s", mark, c.Name, c.Text)
}

// Line returns the line of /readyz: String and, of a failed check, the time since when, and how
// long that is at now.
func (c Check) Line(now time.Time) string {
	if c.Since == nil {
		return c.String()
	}
	return c.String() + " (" + Since(*c.Since, now) + ")"
}

// Since describes a time and how long ago it is: "since 04:31:07Z, 12 s". It has the date if that
// is another than now's.
func Since(since, now time.Time) string {
	since, now = since.UTC(), now.UTC()
	layout := "15:04:05Z"
	if since.Format(time.DateOnly) != now.Format(time.DateOnly) {
		layout = "2006-01-02 15:04:05Z"
	}
	lasts := max(0, now.Sub(since)).Round(time.Second)
	words := fmt.Sprintf("%.0f s", lasts.Seconds())
	if lasts >= 2*time.Minute {
		words = lasts.String()
	}
	return "since " + since.Format(layout) + ", " + words
}

// Need adds a check that must be OK for the node to be ready; good and bad are its text
// when it is and when not.
func (s *Snapshot) Need(name string, ok bool, good, bad string) { s.check(name, ok, false, good, bad) }

// Advise adds an Advisory check: the node is ready even if it fails.
func (s *Snapshot) Advise(name string, ok bool, good, bad string) { s.check(name, ok, true, good, bad) }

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

// Join adds the metrics of a part of the node, with labels more.
func (s *Snapshot) Join(part *Snapshot, labels ...string) {
	for _, m := range part.samples {
		m.labels = append(labels[:len(labels):len(labels)], m.labels...)
		s.samples = append(s.samples, m)
	}
}

// Ready reports whether the node does its work.
func (s *Snapshot) Ready() bool {
	for _, c := range s.Checks {
		if !c.OK && !c.Advisory {
			return false
		}
	}
	return true
}

// Line is the node's state in one line, as a service manager shows it: ready or not, and
// the checks that failed.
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
	NotReadySince *time.Time `json:"not_ready_since"` // null: it is ready
	Checks        []Check    `json:"checks"`
	Status        any        `json:"status"`
}

// Report returns s as JSON has it.
func (s *Snapshot) Report() Report {
	return Report{
		Role: s.Role, Name: s.Name, At: s.at, Ready: s.Ready(), NotReadySince: s.notReadySince,
		Checks: s.Checks, Status: s.Status,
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
