package backupfile

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/sitestate"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/testkit"
)

// inCluster turns the backup into that of a cluster which east leads.
func (d *Draft) inCluster(t *testing.T, choice ledger.Choice) *Draft {
	b := d.Backup
	b.Cluster = "0123456789abcdef"
	b.Node = "east"
	b.Origin.Address = "127.0.0.1:7660"
	if choice.Revision > 0 {
		b.State.Version = ledger.ChoiceVersion
		b.State.Destinations[d.first.Destination.Hash()] = ledger.Destination{Choice: choice}
	}

	var state bytes.Buffer
	testkit.Check(t, b.Write(&state))
	testkit.Check(t, d.setState(state.Bytes()))
	return d
}

func storedChoice(r *clustermember.Restoration) ledger.Choice {
	state := testkit.Must(raftstate.ReadState(filepath.Join(r.Dir, sitestate.RaftName)))
	return state.Destination(r.Keys.Destination.Hash()).Choice
}

func TestRestoreChoosesTheMachineWithTheData(t *testing.T) {
	choice := func(chosen string, lost bool, machines ...string) ledger.Choice {
		return ledger.Choice{Revision: 1, Chosen: chosen, Lost: lost, Machines: machines, Counted: true, DataDirectories: 1}
	}
	standIn := choice("new", false, "new")
	standIn.StandIn = true

	for name, c := range map[string]struct {
		before, want    ledger.Choice
		hasData, hasGap bool
	}{
		"no data":          {},
		"no choice yet":    {hasData: true, want: choice("new", false)},
		"chosen":           {hasData: true, before: choice("west", false), want: choice("new", false)},
		"listed":           {hasData: true, before: choice("west", false, "west", "new"), want: choice("new", false, "west", "new")},
		"not listed":       {hasData: true, before: choice("west", false, "west"), want: standIn},
		"a part is absent": {hasData: true, hasGap: true, before: choice("new", false), want: choice("new", true)},
		"split":            {hasGap: true, before: choice("", false), want: choice("east", true)},
	} {
		d := newTestDraft(t).inCluster(t, c.before)
		if c.hasData {
			d.plugins = newTestDraft(t, "notes").plugins
		}
		if c.hasGap {
			d.addGap("app", "", "a gap")
		}

		r := &clustermember.Restoration{Name: "new", Secret: testSecret(t)}
		f, err := restoreFile(t, d.encode(t, fetchNames), r)
		testkit.Check(t, err)
		if got := storedChoice(r); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: choice = %+v, want %+v", name, got, c.want)
		}
		if notes := strings.Join(f.Notes(r), "\n"); strings.Contains(notes, "cluster choose new --destination app") != c.hasGap {
			t.Errorf("%s: notes = %s\nwant the command that ends the wait: %v", name, notes, c.hasGap)
		}
		if got := userfile.Exists(r.Dir + "/sites/app/services/notes/data/db"); got != c.hasData {
			t.Errorf("%s: the data exists: %v, want %v", name, got, c.hasData)
		}
	}
}

func TestPluginsOfAnOlderBackupWait(t *testing.T) {
	for name, c := range map[string]struct {
		service serviceset.Service
		choice  ledger.Choice
		waits   bool
	}{
		"a plugin":         {service: serviceset.Service{Path: "notes"}, waits: true},
		"a built-in":       {service: serviceset.Service{Builtin: "echo"}},
		"counted, no data": {service: serviceset.Service{Path: "notes"}, choice: ledger.Choice{Revision: 1, Chosen: "east", Counted: true}},
	} {
		d := newTestDraft(t).inCluster(t, c.choice)
		f := testkit.Must(New(d.State))
		f.ExpectPlugins([]upprocess.SiteConfig{{Name: "app", Services: []serviceset.Service{c.service}}})

		r := &clustermember.Restoration{Dir: t.TempDir(), Keys: d.first}
		testkit.Check(t, f.Restore(t.Context(), r))
		if got := storedChoice(r); (got.Lost && got.DataDirectories > 0) != c.waits {
			t.Errorf("%s: choice = %+v, want one that waits for data: %v", name, got, c.waits)
		}
	}
}

func TestFailedRestoreCanBeRepeated(t *testing.T) {
	for _, d := range []*Draft{newTestDraft(t, "notes"), newTestDraft(t, "notes").inCluster(t, ledger.Choice{})} {
		f := testkit.Must(Read(testkit.TempFile(t, "backup", string(d.encode(t, fetchNames)), 0o600)))
		defer f.Close()
		dir := t.TempDir()

		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		err := f.Restore(canceled, &clustermember.Restoration{Dir: dir, Secret: testSecret(t)})
		if left := testkit.Must(os.ReadDir(dir)); err == nil || len(left) > 0 {
			t.Errorf("interrupted restore = %v, and has left %v; want an error, and nothing", err, left)
		}
		testkit.Check(t, f.Restore(t.Context(), &clustermember.Restoration{Dir: dir, Secret: testSecret(t)}))
	}
}

func TestRestoreSparesExistingData(t *testing.T) {
	f := testkit.Must(Read(testkit.TempFile(t, "backup", string(newTestDraft(t, "notes").encode(t, fetchNames)), 0o600)))
	defer f.Close()
	dir := t.TempDir()
	newer := testkit.WriteFile(t, dir+"/services/notes/data/db", "newer", 0o600)
	if err := f.Restore(t.Context(), &clustermember.Restoration{Dir: dir, Secret: testSecret(t)}); err == nil {
		t.Error("restore into a directory with data succeeded")
	}
	wantFile(t, newer, "newer")
}

func TestMachinesAreNotBackedUpFromElsewhere(t *testing.T) {
	state := newTestDraft(t).inCluster(t, ledger.Choice{}).State
	if _, err := collectBalancers(state, testSecret(t)); !errors.Is(err, userfile.ErrMistake) {
		t.Errorf("backup of machines with an operator's directory = %v, want a refusal", err)
	}
}

func TestDataOfASeparateBackendIsAGap(t *testing.T) {
	for directories := range uint32(2) {
		b := newTestDraft(t).inCluster(t, ledger.Choice{Revision: 1, Chosen: "web", Counted: true, DataDirectories: directories}).Backup
		b.Origin.FirstSite = ""
		var state bytes.Buffer
		testkit.Check(t, b.Write(&state))
		if d := testkit.Must(collectBalancers(state.Bytes(), testSecret(t))); len(d.Gaps) != int(directories) {
			t.Errorf("gaps with %d data directories = %q, want as many", directories, d.Gaps)
		}
	}
}
