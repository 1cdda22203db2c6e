package released_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// recordedDB is the file that the recorded plugin's env names.
const recordedDB = "/mnt/named/db/notes.db"

// A namedData is a machine with a live copy, whose plugin also saves in a file beside Onelease's directory.
type namedData struct {
	release, program string
	dir, db          string
}

// TestNamedData opens such a machine and its backup, each with and without that file.
func TestNamedData(t *testing.T) {
	switches.SkipUnlessConfines(t)
	switches.SkipUnlessLong(t)
	t.Parallel()
	program := programs.Build(t, "plugins/echo/cmd/echo")
	for _, release := range releases.Since("0.10") {
		for name, test := range map[string]func(*namedData, *testing.T){
			"directory":               (*namedData).testDirectory,
			"directory, file is gone": (*namedData).testVanishedFile,
			"backup":                  (*namedData).testBackup,
			"backup, file is missing": (*namedData).testBackupWithoutFile,
		} {
			t.Run(release.String()+"/"+name, func(t *testing.T) {
				t.Parallel()
				root := copyOf(t, release.String()+"/named")
				n := &namedData{
					release: release.String() + "/",
					program: program,
					dir:     filepath.Join(root, "one"),
					db:      filepath.Join(root, "db/notes.db"),
				}
				n.adaptNamedPaths(t)
				test(n, t)
			})
		}
	}
}

// adaptNamedPaths makes the stored path that of the test's copy.
func (n *namedData) adaptNamedPaths(t *testing.T) {
	dir := plugindata.Of(n.dir, "notes")
	if got := dir.NamedPaths(); !slices.Equal(got, []string{recordedDB}) {
		t.Fatalf("NamedPaths = %q, want only %s", got, recordedDB)
	}
	path := filepath.Join(dir.Versions(), "named-paths")
	testkit.WriteFile(t, path, strings.ReplaceAll(string(testkit.Must(os.ReadFile(path))), recordedDB, n.db), 0o600)
}

func (n *namedData) run(t *testing.T) (*upprocess.Process, *logtest.Buffer) {
	provideProgram(t, n.dir, n.program)
	logs := new(logtest.Buffer)
	cfg := newMachineNetwork(t).config(n.dir, "one", machineAddress)
	cfg.OneAtATime = []string{"one"}
	cfg.Logger = slog.New(slog.NewTextHandler(logs, nil))
	serveNotes(&cfg)
	cfg.Services[0].Env = map[string]any{"DB": n.db}
	return runProcess(t, cfg), logs
}

func (n *namedData) checkChoice(t *testing.T, state *ledger.State) {
	t.Helper()
	want := uint32(1)
	if isBefore(n.release, "0.13") {
		want = 1001 // a state directory counts 1, and a named path 1,000
	}
	site := readKeys(t, n.release+"named/one/destination.dat").Destination
	if choice := state.Destination(site.Hash()).Choice; !choice.Counted || choice.DataDirectories != want {
		t.Errorf("choice = %+v, want a count of %d", choice, want)
	}
}

func (n *namedData) wantServed(t *testing.T, process *upprocess.Process) {
	t.Helper()
	testkit.Until(t, "the site is ready", func() bool { return process.Watch().Ready() })
	want := goldenfiles.Read(t, n.release+"named/db/notes.db") + "saved\n"
	if got := string(testkit.Must(os.ReadFile(n.db))); !strings.HasPrefix(got, want) {
		t.Errorf("named file = %q, want it to begin with %q", got, want)
	}
}

func (n *namedData) testDirectory(t *testing.T) {
	process, _ := n.run(t)
	n.wantServed(t, process)
	machine, _ := process.Member()
	n.checkChoice(t, machine.Node().Store().State())
}

// testVanishedFile needs the stored path. Without it, the plugin would get an empty directory.
func (n *namedData) testVanishedFile(t *testing.T) {
	testkit.Check(t, os.RemoveAll(filepath.Dir(n.db)))
	_, logs := n.run(t)
	testkit.Until(t, "the start is refused", func() bool { return strings.Contains(logs.String(), "no longer exists") })
	if userfile.Exists(filepath.Dir(n.db)) {
		t.Errorf("%s was created, want no empty directory in place of the data", filepath.Dir(n.db))
	}
}

// restore replaces the machine's directory by its backup, and brings back the plugin and the state directory that it may lack.
func (n *namedData) restore(t *testing.T) {
	backup := n.release + "named.backup"
	n.checkChoice(t, stateInBackup(t, backup))

	lost := n.dir + ".lost"
	testkit.Check(t, os.Rename(n.dir, lost))
	testkit.Check(t, os.Rename(restoredWhole(t, backup), n.dir))
	testkit.Check(t, os.MkdirAll(filepath.Join(n.dir, "services/notes"), 0o700))
	restorePlugin(t, n.release+"named/one", n.dir)
	if !backupHasData(backup) {
		testkit.Check(t, os.Rename(filepath.Join(lost, "services/notes/data"), filepath.Join(n.dir, "services/notes/data")))
	}
}

func (n *namedData) testBackup(t *testing.T) {
	n.restore(t)
	process, logs := n.run(t)
	awaitLoss(t, logs)

	chooseMachineOne(t, process)
	n.wantServed(t, process)
}

// testBackupWithoutFile needs the count. Without it, the state directory would pass for all of the data.
func (n *namedData) testBackupWithoutFile(t *testing.T) {
	n.restore(t)
	testkit.Check(t, os.RemoveAll(filepath.Dir(n.db)))
	_, logs := n.run(t)
	awaitLoss(t, logs)
}
