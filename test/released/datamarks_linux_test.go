package released_test

import (
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// TestDataMarks opens the files that say where a plugin's data is, and who uses it.
func TestDataMarks(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	program := programs.Build(t, "plugins/echo/cmd/echo")
	for _, release := range releases.Since("0.13") {
		for name, test := range map[string]func(t *testing.T, release, program string){
			"has-data":            testVanishedData,
			"running, locked":     testOrphan,
			"running, not locked": testExitedOrphan,
			"live-services":       testEmptiedLiveCopy,
			"not-live":            testOlderCopy,
			"choice":              testPlacedData,
			"choice in a backup":  testPlacedBackup,
		} {
			t.Run(release.String()+"/"+name, func(t *testing.T) {
				t.Parallel()
				test(t, release.String()+"/", program)
			})
		}
	}
}

// logTo returns a change of the configuration, and the log that it keeps.
func logTo() (func(*upprocess.Config), *logtest.Buffer) {
	logs := new(logtest.Buffer)
	return func(cfg *upprocess.Config) { cfg.Logger = slog.New(slog.NewTextHandler(logs, nil)) }, logs
}

func awaitLog(t *testing.T, logs *logtest.Buffer, text string) {
	t.Helper()
	testkit.Until(t, "the log has "+text, func() bool { return strings.Contains(logs.String(), text) })
}

// emptyData leaves the plugin's directory as a volume does that is not mounted.
func emptyData(t *testing.T, dir string) notesData {
	data := filepath.Join(dir, "services/notes/data")
	testkit.Check(t, os.RemoveAll(data))
	testkit.Check(t, os.Mkdir(data, 0o700))
	return notesData(data)
}

func testVanishedData(t *testing.T, release, _ string) {
	dir := copyOf(t, release+"plugin")
	data := emptyData(t, dir)
	keepLog, logs := logTo()
	runSites(t, dir, false, serveNotes, keepLog)

	awaitLog(t, logs, "the data has vanished from "+string(data))
	if got := data.starts(); got != "" {
		t.Errorf("starts of the plugin = %q, want none without its data", got)
	}
}

// testOrphan lets another process take the part of the recorded one, which has outlived Onelease.
func testOrphan(t *testing.T, release, program string) {
	dir := copyOf(t, release+"plugin-orphan")
	path := onlyMatch(t, dir, "running-*")
	mark := testkit.Must(os.Open(path))
	testkit.Check(t, syscall.Flock(int(mark.Fd()), syscall.LOCK_SH))

	orphan := exec.CommandContext(t.Context(), "cat")
	orphan.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	orphan.ExtraFiles = []*os.File{mark}
	input := testkit.Must(orphan.StdinPipe())
	testkit.Check(t, orphan.Start())
	testkit.Check(t, mark.Close())

	testkit.Must(strconv.Atoi(string(testkit.Must(os.ReadFile(path))))) // the recorded group has the same form
	testkit.Check(t, os.WriteFile(path, []byte(strconv.Itoa(orphan.Process.Pid)), 0o600))

	data := provideProgram(t, dir, program)
	starts := data.starts()
	keepLog, logs := logTo()
	runSites(t, dir, false, serveNotes, keepLog)
	awaitLog(t, logs, fmt.Sprintf("pids=[%d]", orphan.Process.Pid))
	if got := data.starts(); got != starts {
		t.Errorf("starts beside the orphan = %q, want only the recorded %q", got, starts)
	}

	testkit.Check(t, input.Close())
	testkit.Check(t, orphan.Wait())
	data.wantStart(t, starts, "2")
}

func testExitedOrphan(t *testing.T, release, program string) {
	dir := copyOf(t, release+"plugin-orphan")
	mark := onlyMatch(t, dir, "running-*")
	data, _ := runNotes(t, dir, program)

	data.wantStart(t, "1\n2\n2\n", "2")
	if userfile.Exists(mark) {
		t.Errorf("%s exists after the start, want it removed", mark)
	}
}

// runPlaced runs a machine of the cluster whose data alone ties its site to the machine one.
func runPlaced(t *testing.T, network *machineNetwork, dir, name, address string) *upprocess.Process {
	cfg := network.config(dir, name, address)
	serveNotes(&cfg)
	return runProcess(t, cfg)
}

// wantServedByOne waits until the machine one serves, and checks that the data ties the site to it.
func wantServedByOne(t *testing.T, release string, one *upprocess.Process) {
	t.Helper()
	testkit.Until(t, "the site is ready", func() bool { return one.Watch().Ready() })
	site := readKeys(t, release+"placed/one/destination.dat").Destination
	machine, _ := one.Member()
	choice := machine.Node().Store().State().Destination(site.Hash()).Choice
	if choice.Chosen != "one" || !choice.HasData() || len(choice.Machines) > 0 {
		t.Errorf("choice = %+v, want the machine one, with data and without a list", choice)
	}
}

func testPlacedData(t *testing.T, release, program string) {
	dir := copyOf(t, release+"placed/one")
	data := provideProgram(t, dir, program)
	starts := data.starts()

	wantServedByOne(t, release, runPlaced(t, newMachineNetwork(t), dir, "one", machineAddress))
	data.wantStart(t, starts, "1")
}

// testPlacedBackup needs no command to choose a machine, since the backup has the data.
func testPlacedBackup(t *testing.T, release, program string) {
	dir := restoredWhole(t, release+"placed.backup")
	restorePlugin(t, release+"placed/one", dir)
	data := provideProgram(t, dir, program)
	starts := data.starts()
	if starts == "" {
		t.Fatal("the restored plugin has no starts, want those of the recording")
	}

	wantServedByOne(t, release, runPlaced(t, newMachineNetwork(t), dir, "one", machineAddress))
	data.wantStart(t, starts, "1")
}

// testEmptiedLiveCopy runs a plugin without files, after the operator has agreed to a start without the data. Only
// live-services then keeps the site from the older copy of the machine two.
func testEmptiedLiveCopy(t *testing.T, release, program string) {
	dir := copyOf(t, release+"placed/one")
	emptyData(t, dir)
	testkit.Check(t, os.Remove(filepath.Join(dir, "services/notes/has-data")))
	testkit.Check(t, os.Remove(filepath.Join(dir, "notes.plugin")))
	testkit.WriteFile(t, filepath.Join(dir, "notes.plugin"), "#!/bin/sh\nexec "+program+"\n", 0o500)

	one := runPlaced(t, newMachineNetwork(t), dir, "one", machineAddress)
	testkit.Until(t, "the running plugin is reported to have data", func() bool {
		if !one.Watch().Ready() {
			return false
		}
		for _, b := range one.Sites()[0].Member().Leader().GetBackends() {
			if b.GetName() == "one" {
				return b.GetHealth().GetDataDirectories() > 0
			}
		}
		return false
	})
	wantServedByOne(t, release, one)
}

// testOlderCopy starts both machines. The files of two are from before the last move.
func testOlderCopy(t *testing.T, release, program string) {
	network := newMachineNetwork(t)
	dirOfOne, dirOfTwo := copyOf(t, release+"placed/one"), copyOf(t, release+"placed/two")
	provideProgram(t, dirOfOne, program)
	older := provideProgram(t, dirOfTwo, program)
	starts := older.starts()

	one := runPlaced(t, network, dirOfOne, "one", machineAddress)
	two := runPlaced(t, network, dirOfTwo, "two", "127.0.0.1:7661")
	wantServedByOne(t, release, one)
	testkit.Until(t, "the plugin of two stands by", func() bool {
		services := testkit.Must(upprocess.Ask(t.Context(), two.Control())).Backend.Services
		return strings.Contains(services[0].StandsBy, "one")
	})
	if got := older.starts(); got != starts || starts == "" {
		t.Errorf("starts in the older copy = %q, want only the recorded %q, which must not be empty", got, starts)
	}
}
