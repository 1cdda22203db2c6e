package main

import (
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/testkit"
)

// An upReport is the part of /status.json from which the status page draws a release.
type upReport struct {
	Checks []admin.Check
	Status upprocess.Status
}

func (r upReport) hasFault() bool {
	return slices.ContainsFunc(r.Checks, func(c admin.Check) bool { return !c.OK && !c.Advisory && !c.Paused })
}

func (m *upMachine) report() upReport {
	return decode[upReport](m.t, try(m.t, "", "status", "--dir", m.dir, "--json").stdout)
}

func (m *upMachine) events() (events []admin.Incident) {
	testkit.Check(m.t, backendprocess.Command(m.t.Context(), backendprocess.ControlPath(m.dir), http.MethodGet, "/events.json", &events))
	return events
}

// hasEvent reports whether an event begins with a text.
func (m *upMachine) hasEvent(prefix string) bool {
	return slices.ContainsFunc(m.events(), func(e admin.Incident) bool { return strings.HasPrefix(e.Text, prefix) })
}

// wantEvents checks that the machine has had these events, and no outage since the last of them.
func (m *upMachine) wantEvents(texts ...string) {
	m.t.Helper()
	events := m.events()
	for _, text := range texts {
		if !slices.ContainsFunc(events, func(e admin.Incident) bool { return e.Text == text }) {
			m.t.Fatalf("events = %+v, want %q", events, text)
		}
	}

	since := slices.IndexFunc(events, func(e admin.Incident) bool { return e.Text == texts[len(texts)-1] })
	if slices.ContainsFunc(events[:since], func(e admin.Incident) bool { return e.Severity == admin.Bad }) {
		m.t.Errorf("events = %+v, want no outage", events)
	}
}

// TestReleaseIsNoOutage holds up the release of a plugin with data, and later has one refused.
func TestReleaseIsNoOutage(t *testing.T) {
	w := newEdgeWorld(t)
	m := newUpMachine(t, edgeTable("edge", w.a), "")
	definition := func(program string) string {
		return fmt.Sprintf("one-at-a-time = ['west']\nservice = [{ path = %q, settings = { root = '/proc/self/cwd' } }]", program)
	}
	m.follow("", "--cluster", m.address, "--name", "west", "--echo")
	awaitStatus(t, m.dir, "up is ready")
	do(t, m.applying(definition(converting(t, 1, "")))...)
	awaitStatus(t, m.dir, "up is ready", "site main depends on west")

	start(t, m.applying(definition(converting(t, 2, "until [ -e proceed ]; do sleep 0.1; done")))...)
	testkit.Until(t, "the site is paused, and has no other fault", func() bool {
		r := m.report()
		site := r.Status.Overview.Destinations[0]
		return site.Paused && r.Status.Overview.Machines[0].Paused && !r.hasFault()
	})
	awaitCommand(t, exitFailed, []string{"Verdict      Paused for a release\n", "the new version is starting"}, "status", "--dir", m.dir)
	testkit.WriteFile(t, filepath.Join(m.dir, "services/notes/data/proceed"), "", 0o600)
	awaitStatus(t, m.dir, "up is ready", "revision 2 is in force")
	if s := m.report().Status.Backend.Services[0]; !s.LastExit.Planned || s.Reloads != 1 {
		t.Errorf("after a release: last exit = %+v, reloads = %d; want a planned exit and 1", s.LastExit, s.Reloads)
	}
	m.wantEvents("Revision 2 was deployed", "Plugin notes was released", "Paused for a release")

	try(t, "", m.applying(definition(converting(t, 3, `case $PWD in `+m.dir+`/services/*) exit 1;; esac`)))...)
	var got []string
	for _, d := range m.report().Status.Deployments {
		got = append(got, fmt.Sprint(d.Revision, either(d.Reverted, " reverted", " deployed")))
	}
	if want := []string{"1 deployed", "2 deployed", "3 reverted"}; !slices.Equal(got, want) {
		t.Errorf("deployments = %q, want %q", got, want)
	}
	if exit := m.report().Status.Backend.Services[0].LastExit; exit.Planned {
		t.Errorf("the failure %+v counts as planned", exit)
	}
	testkit.Until(t, "the events name the failed release", func() bool { return m.hasEvent("The release of notes failed") })
}

func TestSingleMachineStartsWithoutAWarning(t *testing.T) {
	w := newEdgeWorld(t)
	m := newUpMachine(t, edgeTable("edge", w.a), "")
	m.follow(m.notesSite(converting(t, 1, ""), ""))
	awaitStatus(t, m.dir, "up is ready")
	if warnings := regexp.MustCompile(`level=(WARN|ERROR).*`).FindAllString(m.process.log(), -1); len(warnings) > 0 {
		t.Errorf("a healthy start has logged %q", warnings)
	}
}
