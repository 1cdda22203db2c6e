package main

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/internal/confine"
	"github.com/onelease/onelease/operator/demo"
	"github.com/onelease/onelease/operator/samvisit"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// demoProgram returns a command for the demo, and its $TMPDIR, which is short enough to be used.
func demoProgram(t *testing.T, flags ...string) (cmd *exec.Cmd, temp string) {
	temp = testkit.Must(os.MkdirTemp("/tmp", "demo"))
	t.Cleanup(func() { os.RemoveAll(temp) })
	cmd = program(t, append([]string{"demo"}, flags...)...)
	cmd.Env = append(cmd.Env, "TMPDIR="+temp)
	return cmd, temp
}

// processesIn returns the command lines of the processes whose arguments or environment name dir.
func processesIn(dir string) (found []string) {
	for _, process := range testkit.Must(filepath.Glob("/proc/[0-9]*")) {
		command, _ := os.ReadFile(process + "/cmdline")
		environ, _ := os.ReadFile(process + "/environ")
		if strings.Contains(string(command)+string(environ), dir+"/") {
			found = append(found, string(command))
		}
	}
	return found
}

func expectNothingLeft(t *testing.T, temp string) {
	t.Helper()
	if left := testkit.Must(os.ReadDir(temp)); len(left) > 0 {
		t.Errorf("files after the demo = %v, want none", left)
	}
	if left := processesIn(temp); len(left) > 0 {
		t.Errorf("processes after the demo = %q, want none", left)
	}
}

// demoVariables matches the parts of the demo's output that differ between runs.
var demoVariables = regexp.MustCompile(` \S+\.b32\.i2p|east|north|west| *\d+(\.\d)?`)

// TestDemo checks that the demo prints what the README shows, on one screen, and that its JSON agrees.
func TestDemo(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	cmd, temp := demoProgram(t, "--json")
	var steps strings.Builder
	cmd.Env, cmd.Stderr = append(cmd.Env, "PATH="), &steps
	object, err := cmd.Output()
	if err != nil {
		for line := range strings.Lines(steps.String()) {
			t.Log(line) // the summary of a stage has only the first line of each message
		}
		t.Fatalf("demo: %v", err)
	}
	expectNothingLeft(t, temp)

	readme := string(testkit.Must(os.ReadFile("../../README.md")))
	if !strings.Contains(demoVariables.ReplaceAllString(readme, "#"), demoVariables.ReplaceAllString(steps.String(), "#")) {
		t.Errorf("README.md does not show this output:\n%s", &steps)
	}
	if strings.Count(steps.String(), "\n") > 22 || regexp.MustCompile(`.{81}`).MatchString(steps.String()) {
		t.Errorf("the output does not fit a screen of 80 by 24:\n%s", &steps)
	}

	r := decode[demo.Report](t, string(object))
	if want := (demo.StreamsReport{Opened: 1, Survived: 1, Bytes: 2 << 20, HashOK: true}); r.Streams != want {
		t.Errorf("streams = %+v, want %+v", r.Streams, want)
	}
	if r.LeaseSet.Routers != 3 || r.LeaseSet.Publishes < 2 || !r.LeaseSet.InNetDB {
		t.Errorf("LeaseSet = %+v, want one of 3 routers, and a later one in the netDB", r.LeaseSet)
	}
	if q := r.Requests; q.Answered == 0 || q.Answered+q.Cut != q.Sent {
		t.Errorf("requests = %+v, want each either answered or cut", q)
	}
	if len(r.Events) != 2 || r.Events[0].Kind != "router" || r.Events[1].Kind != "leader" {
		t.Fatalf("events = %+v, want the loss of a router and of the leader", r.Events)
	}
	if r.Events[0].RecoveredMS == nil || r.Events[0].LeasesGoneMS == nil || r.Events[1].RecoveredMS == nil {
		t.Errorf("an event lacks a duration:\n%s", object)
	}
}

func TestDemoCleansUpAfterASignal(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for _, signal := range []os.Signal{os.Interrupt, syscall.SIGTERM} {
		cmd, temp := demoProgram(t)
		running := startCommand(t, cmd)
		running.awaitLog("in a process of its own")
		if got := processesIn(temp); len(got) < 6 {
			t.Errorf("processes = %q, want three machines and their plugins", got)
		}
		testkit.Check(t, cmd.Process.Signal(signal))
		if got := code(t, cmd.Wait()); got != exitFailed || !strings.HasSuffix(running.log(), "onelease: interrupted\n") {
			t.Errorf("%v: exit code %d, stderr %q; want a failure that reports the interruption", signal, got, running.log())
		}
		expectNothingLeft(t, temp)
	}
}

// TestDemoKeep uses each address that --keep prints, and pastes each command.
func TestDemoKeep(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	for _, usual := range []string{"127.0.0.1:4444", "127.0.0.1:7656"} {
		if ln, err := net.Listen("tcp", usual); err == nil { // otherwise it is taken already
			defer ln.Close()
		}
	}
	cmd, temp := demoProgram(t, "--keep")
	output := &process{t: t}
	cmd.Stdout = output
	running := startCommand(t, cmd)
	defer func() { t.Logf("output:\n%s%s", running.log(), output.log()) }()
	output.awaitLog("Requests:")
	output.awaitLog(" apply ")
	printed := func(pattern string) string { return regexp.MustCompile(pattern).FindStringSubmatch(output.log())[1] }

	// The plugin has data, and starts a program that would outlive it.
	app := scriptPlugin(t, "app", "printf mine >index.html; setsid sleep 600 >/dev/null 2>&1 </dev/null &")
	paste := func(command string) (string, error) {
		shell := exec.Command("sh", "-c", command)
		shell.Dir, shell.Env = filepath.Dir(app), cmd.Env
		text, err := shell.CombinedOutput()
		return string(text), err
	}
	expect := func(pattern, want string) {
		t.Helper()
		if got, err := paste(printed(pattern)); err != nil || !strings.Contains(got, want) {
			t.Fatalf("%s: %v, want %q in:\n%s", printed(pattern), err, want, got)
		}
	}
	awaitOutput := func(pattern, want string) {
		t.Helper()
		testkit.Until(t, printed(pattern)+" prints "+want, func() bool {
			got, _ := paste(printed(pattern))
			return strings.Contains(got, want)
		})
	}
	const visit, status = `(curl .*)`, `(\S+ status --dir .*)`

	expect(visit, "Hello from version 2.")
	expect(status, "up is ready")
	if r := samvisit.Fetch(t.Context(), printed(`SAM port +(\S+),`), printed(`Site +http://(\S+)/`), 0); r.Status != http.StatusOK {
		t.Errorf("visit through the SAM port = %+v, want status 200", r)
	}

	expect(`(kill -9 .*)`, "")
	running.awaitLog(" is down.")
	awaitOutput(status, "2 of 3 up")
	awaitOutput(visit, "Hello from version 2.")
	link := testkit.Must(url.Parse(printed(`Status page +(\S+)`)))
	tokenFile := secretFile(t, strings.TrimPrefix(link.Fragment, "token="))
	awaitCommand(t, 0, []string{"Status page  http://" + link.Host}, "status", "--admin", link.Host, "--token-file", tokenFile)
	response := testkit.Must(http.Get(link.String()))
	defer response.Body.Close()
	if page := testkit.Must(io.ReadAll(response.Body)); !bytes.Contains(page, []byte("<title>")) {
		t.Errorf("status page after the kill = %.200q, want HTML", page)
	}

	definition := printed(` apply (\S+)`)
	testkit.WriteFile(t, definition, string(testkit.Must(os.ReadFile(definition)))+"settings = { root = '/proc/self/cwd' }\n", 0o600)
	expect(`(install .*)`, "")
	expect(`(\S+ apply .*)`, "Done")
	expect(visit, "mine")
	awaitOutput(status, "[+] machines: 3 of 3 up")

	running.stop()
	expectNothingLeft(t, temp)
}

// hideLandlock makes the calling thread and its children see a kernel without Landlock. The thread exits with the test.
func hideLandlock(t *testing.T) {
	runtime.LockOSThread()
	testkit.Check(t, unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the system call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_LANDLOCK_CREATE_RULESET, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	_, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&program)))
	if errno != 0 || confine.Supported() {
		t.Fatalf("Landlock is not hidden: %v", errno)
	}
}

// TestDemoOnOddMachines runs two demos at a time. Each has its own empty temporary directories, and must leave them so.
func TestDemoOnOddMachines(t *testing.T) {
	switches.SkipUnlessLong(t)
	if exec.Command("unshare", "--mount", "true").Run() != nil {
		t.Skip("needs a mount namespace")
	}
	t.Parallel()
	const script = `set -e
		exec 3<"$0"
		for dir in /tmp /var/tmp /dev/shm; do mount -t tmpfs -o %s none $dir; done
		mount -t tmpfs none /mnt
		install /dev/fd/3 '/mnt/one lease'
		mkdir "$TMPDIR"
		mount -t tmpfs -o %s none "$TMPDIR"
		'/mnt/one lease' demo
		echo "left: [$(find /tmp /var/tmp /dev/shm -mindepth 1 ! -path "$TMPDIR")]"`
	const withPlugin = "the site's plugin in a process"
	for _, test := range []struct {
		name, temp, tempOptions, otherOptions, want string
		lacksLandlock                               bool
	}{
		{"long TMPDIR and no Landlock", "/tmp/" + strings.Repeat("long ", 40), "exec", "exec", "The plugin runs unconfined, since " + lacksLandlock, true},
		{"noexec TMPDIR", "/tmp/t", "noexec", "exec", withPlugin, false},
		{"no plugins", "/tmp/t", "noexec", "noexec", "No plugin is shown", false},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			if test.lacksLandlock {
				hideLandlock(t)
			}
			onelease := program(t)
			cmd := exec.Command("unshare", "--mount", "sh", "-c", fmt.Sprintf(script, test.otherOptions, test.tempOptions), onelease.Path)
			cmd.Env = append(onelease.Env, "TMPDIR="+test.temp, "HOME=", "XDG_CACHE_HOME=", "XDG_RUNTIME_DIR=")
			output, err := cmd.CombinedOutput()
			for _, want := range []string{test.want, "arrived intact", "left: []"} {
				if err != nil || !strings.Contains(string(output), want) {
					t.Fatalf("demo: %v, want %q in:\n%s", err, want, output)
				}
			}
		})
	}
}
