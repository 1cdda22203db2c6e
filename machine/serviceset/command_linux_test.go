package serviceset

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/testkit"
)

// script returns a service that runs a script from its files. That finds the notes server as $SERVER, and serves the page.
func (s *testSite) script(page, text string) Service {
	files := s.t.TempDir()
	testkit.WriteFile(s.t, filepath.Join(files, "index.html"), page, 0o644)
	testkit.WriteFile(s.t, filepath.Join(files, "start"), strings.ReplaceAll(text, "$SERVER", s.server()), 0o644)
	return Service{Name: "app", Command: []string{"sh", "-e", "${FILES}/start"}, Files: files}
}

func (s *testSite) reload(services ...Service) error {
	return s.set.Reload(s.t.Context(), services, func() error { return nil })
}

func (s *testSite) dataFile(name string) string {
	content, _ := os.ReadFile(filepath.Join(s.set.storeOf("app").Data(), name))
	return string(content)
}

// exec runs a script beside the service app, and returns both of its outputs.
func (s *testSite) exec(ctx context.Context, input string, args ...string) (output string, code int, err error) {
	in := testkit.Must(os.Open(testkit.TempFile(s.t, "input", input, 0o600)))
	defer in.Close()
	out := testkit.Must(os.Create(filepath.Join(s.t.TempDir(), "output")))
	defer out.Close()

	code, err = s.set.Exec(ctx, BackupOrder{Service: "app"}, args, [3]*os.File{in, out, out})
	return string(testkit.Must(os.ReadFile(out.Name()))), code, err
}

func isAlive(pid string) bool {
	stat, err := os.ReadFile("/proc/" + strings.TrimSpace(pid) + "/stat")
	return err == nil && !strings.Contains(string(stat), ") Z ")
}

func wantError(t *testing.T, err error, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("error = %v, want one with %q", err, text)
		}
	}
}

// TestCommandIsReleasedWithItsFiles edits the files in place, as an operator does without apply.
func TestCommandIsReleasedWithItsFiles(t *testing.T) {
	s := newTestSite(t)
	service := s.script("one ", "exec $SERVER")
	edit := func(name, text string) { testkit.WriteFile(t, filepath.Join(service.Files, name), text, 0o644) }
	s.start(service)
	s.await(80, "one ")

	edit("index.html", "two ")
	s.expect("before the reload", 80, "one ")
	testkit.Check(t, s.reload(service))
	s.expect("after the release", 80, "two ")

	edit("index.html", "three ")
	edit("start", "echo migrated >journal; echo 'no such column' >&2; exit 3")
	wantError(t, s.reload(service), "exited before it accepted a connection", "exit status 3", "no such column", "the data was restored")
	s.expect("after the refusal", 80, "two ")

	edit("start", "exec "+s.server())
	testkit.Check(t, s.reload(service))
	s.expect("after the fix", 80, "three ")

	testkit.Must(s.set.RollBack(t.Context(), "app"))
	s.expect("after the rollback", 80, "two ")
	if installed := testkit.Must(os.ReadDir(filepath.Join(s.set.storeOf("app").Dir(), "commands"))); len(installed) > 2 {
		t.Errorf("%d versions are installed, want at most 2", len(installed))
	}
}

func TestCopiedProgramIsReleased(t *testing.T) {
	s := newTestSite(t)
	program := filepath.Join(t.TempDir(), "app")
	write := func(note string) {
		testkit.WriteFile(t, program, fmt.Sprintf("#!/bin/sh\n[ $# = 0 ] || exec echo %[1]s\necho %[1]s >>journal\nexec %s\n", note, s.server()), 0o700)
	}
	service := Service{Name: "app", Command: []string{"./app"}, Program: program}
	write("one")
	s.start(service)
	s.await(80, "one\n")

	write("two")
	for _, name := range []string{"./app", "app"} {
		if output, _, err := s.exec(t.Context(), "", name, "--version"); output != "one\n" || err != nil {
			t.Errorf("output of %s = %q, %v; want that of the running version", name, output, err)
		}
	}
	testkit.Check(t, s.reload(service))
	s.expect("after the release", 80, "one\ntwo\n")
}

func TestServerThatDoesNotServeIsRefused(t *testing.T) {
	stranger := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(stranger.Close)

	for name, test := range map[string]struct {
		script, target string
		want           []string
	}{
		"never listens":  {script: "echo listening on port 8000; sleep 1000", want: []string{"accepted no connection", "listening on port 8000"}},
		"goes away":      {script: "setsid $SERVER &", want: []string{"stay in the foreground"}},
		"fails its page": {script: "FILES=/nowhere exec $SERVER", want: []string{"status 500", "/nowhere/index.html"}},
		"is a stranger":  {script: "sleep 1000", target: stranger.URL, want: []string{"another process already listens"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestSite(t)
			s.start(otherPort())
			s.set.AwaitServing(t.Context())

			service := s.script("page", test.script)
			service.StartLimit = backend.Duration(15 * time.Second)
			service.Settings = tomlconf.Table{"allow": []any{testkit.Keys(t).Destination.Base32()}} // it must hide nothing
			if test.target != "" {
				service.Settings["target"] = test.target
				service.AllowNetwork = true
			}
			_, err := s.prepare(Terms{Strict: true}, service)
			wantError(t, err, test.want...)
		})
	}
}

// TestBrokenServerExcusesNoSuccessor also has a server whose home page always fails, and which names another.
func TestBrokenServerExcusesNoSuccessor(t *testing.T) {
	s := newTestSite(t)
	broken := func(version string) Service { return s.script(version, "FILES=/nowhere exec $SERVER") }
	s.start(broken("one"))
	s.await(80, "500 <nil>")
	wantError(t, s.reload(broken("two")), "status 500")

	next := broken("three")
	next.Settings = tomlconf.Table{"check-path": "/missing"}
	wantError(t, s.reload(next), "status 404")
	next.Settings = tomlconf.Table{"check-path": "/size"}
	testkit.Check(t, s.reload(next))
}

func TestCommandHasTheProxysSettings(t *testing.T) {
	s := newTestSite(t)
	service := s.script("page", "exec $SERVER")
	s.start(service)
	s.await(80, "page")

	response := testkit.Must(s.browser.Get("http://" + s.keys.Destination.Base32() + "/"))
	response.Body.Close()
	if got := response.Header.Get("Server"); got != "" {
		t.Errorf("header Server = %q, want none", got)
	}

	pid := s.set.Status()[0].Instances[0].PID
	service.Settings = tomlconf.Table{"allow": []any{testkit.Keys(t).Destination.Base32()}}
	testkit.Check(t, s.reload(service))
	if s.page(80) == "page" {
		t.Error("a visitor that is not on the list was served")
	}
	if got := s.set.Status()[0].Instances[0].PID; got != pid {
		t.Errorf("process = %d, want %d: a list changes in place", got, pid)
	}
}

// TestTCPServerIsReleasedAlone has unmanaged data, with which other servers overlap.
func TestTCPServerIsReleasedAlone(t *testing.T) {
	s := newTestSite(t)
	address := testkit.ReserveAddr(t)
	version := func(page string) Service {
		service := s.script(page, "LISTEN="+address+" exec $SERVER")
		service.Settings = tomlconf.Table{"target": "http://" + address}
		service.AllowNetwork = true
		service.UnmanagedData = true
		return service
	}
	s.start(version("one"))
	s.await(80, "one")

	defer s.browse("one", "two")()
	testkit.Check(t, s.reload(version("two")))
	s.expect("after the release", 80, "two")
}

// daemonScript starts a process that leaves its parent, its session, its variables and its descriptors, and saves slowly.
const daemonScript = `(env -i setsid sh -c 'trap "sleep 1; echo saved >>saves; exit" TERM; echo $$ >daemon; while :; do sleep 0.1; done' <&- >&- 2>&- &)
until [ -s daemon ]; do sleep 0.05; done
`

func TestNoProcessOutlivesItsService(t *testing.T) {
	s := newTestSite(t)
	service := s.script("page", "rm -f daemon\n"+daemonScript+"exec $SERVER")
	s.start(service)

	for n, stop := range []struct {
		name  string
		cause func()
	}{
		{"release", func() { testkit.Must(s.set.ReloadNamed(t.Context(), "app")) }},
		{"exit of the server", func() { s.browser.Get("http://" + s.keys.Destination.Base32() + "/exit") }},
		{"kill of the runner", func() { syscall.Kill(s.set.Status()[0].Instances[0].PID, syscall.SIGKILL) }},
		{"removal", func() { testkit.Check(t, s.mustPrepare(s.service("site", "web", 0, "page")).Commit()) }},
	} {
		s.await(80, "page")
		daemon := s.dataFile("daemon")
		if !isAlive(daemon) {
			t.Fatalf("before the %s: the daemon is not running", stop.name)
		}

		stop.cause()
		testkit.Until(t, "the daemon's exit after the "+stop.name, func() bool { return !isAlive(daemon) })
		if got := strings.Count(s.dataFile("saves"), "saved"); got != n+1 {
			t.Fatalf("saves after the %s = %d, want %d", stop.name, got, n+1)
		}
	}
}

func TestExec(t *testing.T) {
	s := newTestSite(t)
	service := s.script("page", "env >env; cat /proc/self/limits >limits; exec $SERVER")
	service.Env = tomlconf.Table{"CONFIG": "${FILES}/config", "PLAIN": "$${FILES}"}
	service.OpenFiles = 77
	s.start(service)
	s.await(80, "page")

	secret := testkit.WriteFile(t, filepath.Join(s.set.config.Dir, "secret"), "key", 0o600)
	for script, want := range map[string]struct {
		output string
		code   int
	}{
		`cat; echo error >&2; exit 7`:                                        {"input\nerror\n", 7},
		`kill -KILL $$`:                                                      {"", 137},
		`echo note >>journal`:                                                {"", 0},
		`ulimit -n; grep -c "open files  *77 " limits`:                       {"77\n1\n", 0},
		`cat "${FILES}/index.html"; echo " $PLAIN"`:                          {"page ${FILES}\n", 0},
		`test "$CONFIG" = "$FILES/config" -a -S $SOCKET`:                     {"", 0},
		`echo $ADDRESS`:                                                      {s.keys.Destination.Base32() + "\n", 0},
		`exec 2>&-; cat ` + secret:                                           {"", 1},
		`exec 2>&-; touch "$FILES/new"`:                                      {"", 1},
		`grep -c 'Seccomp:.2' /proc/self/status`:                             {"1\n", 0},
		`grep -c 'PLUGIN\|ONELEASE' env`:                                     {"0\n", 1},
		`grep -v '^_=' env | sort >a; env | grep -v '^_=' | sort | diff a -`: {"", 0},
	} {
		output, code, err := s.exec(t.Context(), "input\n", "sh", "-c", script)
		if output != want.output || code != want.code || err != nil {
			t.Errorf("%s: output = %q, code = %d, error = %v; want %q and %d", script, output, code, err, want.output, want.code)
		}
	}
	s.expect("after the tool's write", 80, "pagenote\n")

	_, _, err := s.exec(t.Context(), "", "no-such-tool")
	wantError(t, err, "no-such-tool is not installed")

	_, _, err = s.exec(t.Context(), "", "sh", "-c", daemonScript)
	if err != nil || isAlive(s.dataFile("daemon")) || s.dataFile("saves") != "saved\n" {
		t.Errorf("error = %v, and saves = %q; want the tool's daemon stopped", err, s.dataFile("saves"))
	}
}

func TestToolEndsWithItsPlugin(t *testing.T) {
	s := newTestSite(t)
	plugin := s.service("plugin", "app", 80, "page")
	s.start(plugin)
	s.await(80, "page")

	const script = `trap 'sleep 1; echo saved >>saves; exit 5' TERM; echo >started; while :; do sleep 0.1; done`
	run := func(ctx context.Context, stop func()) (int, error) {
		os.Remove(filepath.Join(s.set.storeOf("app").Data(), "started"))
		var stopper sync.WaitGroup
		defer stopper.Wait()
		stopper.Go(func() {
			testkit.Until(t, "the tool's start", func() bool { return s.dataFile("started") != "" })
			stop()
		})
		_, code, err := s.exec(ctx, "", "sh", "-c", script)
		return code, err
	}

	ctx, cancel := context.WithCancel(t.Context())
	if code, err := run(ctx, cancel); code != 5 || err != nil {
		t.Errorf("canceled tool: code = %d, error = %v; want its own code", code, err)
	}

	_, err := run(t.Context(), func() {
		s.set.ReloadNamed(t.Context(), "app")
		if got := s.dataFile("saves"); got != "saved\nsaved\n" {
			t.Errorf("saves after the release = %q, want two", got)
		}
	})
	wantError(t, err, "the plugin has stopped")

	change := testkit.Must(s.set.Plan([]Service{plugin}, Terms{}))
	_, _, err = s.exec(t.Context(), "", "true")
	wantError(t, err, "a release, a move or a backup is in progress")
	testkit.Check(t, change.Commit())
}

// TestSmallLimitsAreTheServers has limits with which no runner could work.
func TestSmallLimitsAreTheServers(t *testing.T) {
	s := newTestSite(t)
	service := s.script("page", "exec $SERVER")
	service.OpenFiles = 16
	s.start(service)
	s.await(80, "page")

	service.MemoryMiB = 16
	service.Command = []string{"sh", "-c", "echo limit $(ulimit -d); exit 1"}
	wantError(t, s.reload(service), "limit 16384")
}

func TestInstalledProgramIsWatched(t *testing.T) {
	s := newTestSite(t)
	program := testkit.TempFile(t, "server", "#!/bin/sh\nexec "+s.server(), 0o700)
	service := Service{Name: "app", Command: []string{program}}
	s.start(service)
	s.await(80, "")
	warning := func() string {
		var snapshot admin.Snapshot
		s.set.Watch(&snapshot, nil)
		at := slices.IndexFunc(snapshot.Checks, func(c admin.Check) bool { return c.Name == "program app" })
		if at < 0 {
			return ""
		}
		return snapshot.Checks[at].Text
	}

	before := s.set.InstalledPrograms()["app"]
	testkit.WriteFile(t, program, "#!/bin/sh\n# upgraded\n", 0o700)
	if after := s.set.InstalledPrograms()["app"]; after == before || warning() != "" {
		t.Errorf("after an upgrade: checksum = %q, warning = %q; want another checksum, and no warning", after, warning())
	}

	testkit.Check(t, os.Remove(program))
	if got := warning(); !strings.Contains(got, program+" is not installed") {
		t.Errorf("warning = %q, want one that names the program", got)
	}
}

func TestServerFollowsTheAddress(t *testing.T) {
	s := newTestSite(t)
	var address atomic.Value
	address.Store("public.b32.i2p")
	s.address = func() string { return address.Load().(string) }

	s.start(s.script("", "echo $ADDRESS >>journal; exec $SERVER"))
	s.await(80, "public.b32.i2p\n")
	address.Store("private.b32.i2p")
	s.await(80, "public.b32.i2p\nprivate.b32.i2p\n")
}
