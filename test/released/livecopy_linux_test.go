package released_test

import (
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// A liveCopy is a recorded cluster whose one-at-a-time lists only the machine two. One plugin has data.
type liveCopy struct {
	name, chosen  string
	lost, standIn bool
}

// TestLiveCopies opens the machine one and its backup: while two has the live copy, after two was removed, and after
// a command has chosen one instead.
func TestLiveCopies(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	program := programs.Build(t, "plugins/echo/cmd/echo")
	for _, release := range releases.Since("0.9") {
		for _, c := range []liveCopy{
			{name: "counted", chosen: "two"},
			{name: "lost", chosen: "two", lost: true},
			{name: "stand-in", chosen: "one", standIn: true},
		} {
			c.name = release.String() + "/" + c.name
			t.Run(c.name, func(t *testing.T) {
				t.Parallel()
				c.testDirectory(t, program)
			})
			t.Run(c.name+".backup", func(t *testing.T) {
				t.Parallel()
				c.testBackup(t, program)
			})
		}
	}
}

func (c liveCopy) testDirectory(t *testing.T, program string) {
	dir := copyOf(t, c.name+"/one")
	data := provideProgram(t, dir, program)
	starts := data.starts()
	if starts == "" {
		t.Fatal("the recorded plugin has no files, want some that could pass for the live copy")
	}

	process, logs := c.run(t, dir)
	switch {
	case c.lost:
		wantDataAwaited(t, process, logs, dir, starts)
	case c.standIn:
		data.wantStart(t, starts, "1")
		testkit.Until(t, "the site is ready", func() bool { return process.Watch().Ready() })
	default:
		testkit.Until(t, "the plugin stands by for the machine two", func() bool {
			services := testkit.Must(upprocess.Ask(t.Context(), process.Control())).Backend.Services
			return strings.Contains(services[0].StandsBy, "two")
		})
		if got := data.starts(); got != starts {
			t.Errorf("starts of the plugin = %q, want only the recorded %q", got, starts)
		}
	}
}

func (c liveCopy) testBackup(t *testing.T, program string) {
	c.checkChoice(t, stateInBackup(t, c.name+".backup"))

	dir := restoredWhole(t, c.name+".backup")
	restorePlugin(t, c.name+"/one", dir)
	if backupHasData(c.name) && !c.lost {
		c.testRestoredData(t, dir, program)
		return
	}

	c.lost = true // the backup lacks the data
	process, logs := c.run(t, dir)
	awaitLoss(t, logs)
	provideProgram(t, dir, program)
	wantDataAwaited(t, process, logs, dir, "")
}

// testRestoredData checks that the restored machine serves the backup's data, whichever machine had it.
func (c liveCopy) testRestoredData(t *testing.T, dir, program string) {
	data := provideProgram(t, dir, program)
	starts := data.starts()
	if starts == "" {
		t.Fatal("the restored plugin has no starts, want those of the recording")
	}

	cfg := newMachineNetwork(t).config(dir, "one", machineAddress)
	cfg.OneAtATime = []string{"two"}
	serveNotes(&cfg)
	process := runProcess(t, cfg)
	data.wantStart(t, starts, "1")
	testkit.Until(t, "the site is ready", func() bool { return process.Watch().Ready() })
}

// run starts the machine one, and checks the choice that it has stored.
func (c liveCopy) run(t *testing.T, dir string) (*upprocess.Process, *logtest.Buffer) {
	logs := new(logtest.Buffer)
	cfg := newMachineNetwork(t).config(dir, "one", machineAddress)
	cfg.OneAtATime = []string{"two"}
	cfg.Logger = slog.New(slog.NewTextHandler(logs, nil))
	serveNotes(&cfg)
	process := runProcess(t, cfg)

	machine, _ := process.Member()
	testkit.Until(t, "the machine leads", func() bool {
		balancer := machine.Node().Balancer()
		return balancer != nil && balancer.Status().GetLeader()
	})
	c.checkChoice(t, machine.Node().Store().State())
	return process, logs
}

func (c liveCopy) checkChoice(t *testing.T, state *ledger.State) {
	t.Helper()
	site := readKeys(t, c.name+"/one/destination.dat").Destination
	choice := state.Destination(site.Hash()).Choice
	if got := (liveCopy{c.name, choice.Chosen, choice.Lost, choice.StandIn}); got != c {
		t.Errorf("choice = %+v, want %+v", choice, c)
	}
	if !choice.Counted || choice.DataDirectories != 1 || strings.Contains(choice.MoveReason, "[") {
		t.Errorf("choice = %+v, want one data directory, and a reason without suffixes", choice)
	}
}

func awaitLoss(t *testing.T, logs *logtest.Buffer) {
	t.Helper()
	testkit.Until(t, "the machine reports that it lacks the data", func() bool {
		return strings.Contains(logs.String(), "waiting for its data")
	})
}

// wantDataAwaited checks that the plugin's files do not pass for the lost data, until a command chooses the machine.
func wantDataAwaited(t *testing.T, process *upprocess.Process, logs *logtest.Buffer, dir, starts string) {
	t.Helper()
	awaitLoss(t, logs)
	data := notesData(filepath.Join(dir, "services/notes/data"))
	if got := data.starts(); got != starts {
		t.Errorf("starts of the plugin before the choice = %q, want %q", got, starts)
	}

	chooseMachineOne(t, process)
	data.wantStart(t, starts, "1")
	testkit.Until(t, "the site is ready, and not-live is gone", func() bool {
		return process.Watch().Ready() && !userfile.Exists(filepath.Join(dir, "not-live"))
	})
}

// chooseMachineOne lets the machine one serve the first site with the files that it has.
func chooseMachineOne(t *testing.T, process *upprocess.Process) {
	t.Helper()
	leader := connectToLeader(t, process)

	testkit.Until(t, "the machine is chosen", func() bool {
		_, err := leader.Nodes().Choose(t.Context(), &nodepb.ChooseRequest{Backend: "one"}) // it needs tunnels
		return err == nil
	})
}
