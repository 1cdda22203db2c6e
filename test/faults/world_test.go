// Package faults tests whole "onelease up --cluster" machines behind edges, on a virtual clock: directed
// scenarios, and seeds of random faults and operator's changes. Package machinetest runs the machines and
// checks the invariants.
package faults

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// recoveryLimit allows time for a minute's wait for the chosen machine, two hand-overs away from a
// leader that is cut off, and a publication.
const recoveryLimit = 3 * time.Minute

// runWorld is mt.Run for a long test.
func runWorld(t *testing.T, test func(*testing.T, *mt.World)) {
	switches.SkipUnlessLong(t) // simulates a cluster for minutes
	mt.Run(t, 1, test)
}

func expectError(t *testing.T, what string, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("%s returned %v, want an error with %q", what, err, want)
	}
}

// insist repeats a command until it succeeds, as an operator does during an election.
func insist(w *mt.World, what string, command func() error) {
	w.Await(what, recoveryLimit, func() bool {
		time.Sleep(2 * time.Second)
		return command() == nil
	})
}

// awaitRemoval removes a machine, unless a request whose reply was lost has done so.
func awaitRemoval(w *mt.World, m *mt.Machine) {
	insist(w, "the removal of "+m.Name, func() error {
		if m.Listed() {
			return m.Remove()
		}
		return nil
	})
}

// awaitNewVisitor waits until a new visitor gets a page from one of the named machines.
func awaitNewVisitor(w *mt.World, site *mt.Site, machines ...string) {
	w.Await("a new visitor to get a page from "+strings.Join(machines, " or "), recoveryLimit, func() bool {
		v := w.NewVisitor()
		defer v.Close()
		page, err := v.Get(site, mt.PageTimeout)
		return err == nil && slices.Contains(machines, page)
	})
}
