package stops

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

const pollInterval = time.Second

// A world is a private network with a visitor.
type world struct {
	onelease, network string
	visitor           *http.Client
	// starting limits the sites that build their first tunnels concurrently, which a busy processor would make time out.
	starting chan struct{}
}

func newWorld(t *testing.T) *world {
	dir, proxy := t.TempDir(), testkit.ReserveAddr(t)
	w := &world{
		onelease: programs.Build(t, "cmd/onelease"),
		network:  filepath.Join(dir, "network.toml"),
		visitor:  &http.Client{Transport: &http.Transport{Proxy: http.ProxyURL(&url.URL{Scheme: "http", Host: proxy}), DisableKeepAlives: true}},
		starting: make(chan struct{}, 3),
	}

	log := filepath.Join(dir, "log")
	start(t, log, w.onelease, "simnet", "--network", w.network, "--http-proxy", proxy)
	testkit.Until(t, "the network", func() bool { return strings.Contains(string(testkit.Must(os.ReadFile(log))), proxy) })
	return w
}

// A process is a program that runs until the test ends, at the latest.
type process struct {
	*exec.Cmd
	exited chan struct{}
}

func start(t *testing.T, log, program string, args ...string) process {
	out := testkit.Must(os.OpenFile(log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600))
	defer out.Close()
	p := process{exec.Command(program, args...), make(chan struct{})}
	p.Stdout = out
	p.Stderr = out
	p.Env = append(os.Environ(), "TMPDIR="+testkit.SocketDir(t), "GOMAXPROCS=1", "GOGC=400") // many processes share the processor
	p.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	testkit.Check(t, p.Start())

	go func() {
		p.Wait()
		close(p.exited)
	}()
	t.Cleanup(p.kill)
	return p
}

func (p process) terminate() { p.Process.Signal(syscall.SIGTERM) }

func (p process) kill() {
	p.Process.Kill()
	<-p.exited
}

// build returns the kind's program. That of a release needs the repository's history.
func (k kind) build(t *testing.T) string {
	switch {
	case k.isLinked:
		return programs.Build(t, "test/stops/testdata/linked")
	case k.isServer:
		return programs.Build(t, "test/stops/testdata/server")
	case k.isPlain:
		return programs.Build(t, "test/stops/testdata/plain")
	case k.isPython:
		source := string(testkit.Must(os.ReadFile("testdata/plugin.py")))
		return testkit.TempFile(t, "plugin.py", strings.Replace(source, "ROOT", testkit.Must(filepath.Abs("../..")), 1), 0o700)
	case k.release == "":
		return programs.Build(t, "test/stops/testdata/plugin")
	}

	const script = `git -C ../.. archive "$0" | tar -x -C "$1"
		mkdir -p "$1/test/stops"
		cp -r application.go testdata "$1/test/stops"
		go -C "$1" build -ldflags=-w -o plugin ./test/stops/testdata/plugin
		chmod 700 "$1/plugin"`
	dir := t.TempDir()
	build := exec.Command("sh", "-ec", script, k.release.Commit(), dir)
	build.Env = programs.Environ()
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the plugin with %s: %v\n%s", k.release, err, out)
	}
	return filepath.Join(dir, "plugin")
}

// A site is a single machine that runs the application.
type site struct {
	*world
	process
	t    *testing.T
	kind kind

	program, home string
	address       string
	clusterAddr   string // of a linked program
	drainLimit    string
	version       int // see nextService
}

func (w *world) startSite(t *testing.T, k kind, program string) *site {
	w.starting <- struct{}{}
	defer func() { <-w.starting }()
	s := &site{world: w, t: t, kind: k, program: program, home: testkit.SocketDir(t), clusterAddr: testkit.ReserveAddr(t), drainLimit: "5m"}
	t.Cleanup(func() {
		s.data().AwaitOrphans(context.Background(), 0, slog.New(slog.DiscardHandler)) // the machine has been killed
		if t.Failed() {
			t.Logf("journal: %s\nlog:\n%s", s.journal(), s.log())
		}
	})

	s.address = strings.TrimSpace(string(testkit.Must(exec.Command(w.onelease, "key", "generate", s.keys()).Output())))
	s.configure()
	s.launch()
	s.visit("/")
	return s
}

func (s *site) dir() string  { return filepath.Join(s.home, "site") }
func (s *site) keys() string { return filepath.Join(s.home, "site.dat") }

func (s *site) log() string { return string(testkit.Must(os.ReadFile(filepath.Join(s.home, "log")))) }

func (s *site) data() *plugindata.Store {
	if s.kind.isLinked {
		return plugindata.Of(s.dir(), plugindata.LinkedName)
	}
	return plugindata.Of(s.dir(), "app")
}

func (s *site) journal() []string {
	text, _ := os.ReadFile(filepath.Join(s.data().Data(), "journal")) // there is none before the first start
	return strings.Fields(string(text))
}

// nextService returns the definition of the plugin, which differs from the last one.
func (s *site) nextService() string {
	s.version++
	source := fmt.Sprintf("path = %q", s.program)
	if s.kind.isServer {
		source = fmt.Sprintf(`command = [%q], settings = { check-path = "/", check-interval = "1s" }`, s.program)
	}
	if s.kind.isPython {
		source += ", no-tls = true"
	}
	return fmt.Sprintf(`service = [{ name = "app", %s, env = { VERSION = "%d" } }]`, source, s.version)
}

// configure writes the machine's own file, with the next version of the plugin.
func (s *site) configure() {
	const format = `follow-revisions = true
		own-router = [{ name = "a", network = %q }]
		hops = 1
		tunnels = 2
		drain-limit = %q
		%s`
	testkit.WriteFile(s.t, filepath.Join(s.home, "up.toml"), fmt.Sprintf(format, s.network, s.drainLimit, s.nextService()), 0o600)
}

// launch starts the machine, and waits until the application has started.
func (s *site) launch() {
	journaled, log := len(s.journal()), filepath.Join(s.home, "log")
	if s.kind.isLinked {
		s.process = start(s.t, log, s.program, s.dir(), s.keys(), s.network, s.clusterAddr, fmt.Sprint(s.kind.isPlain))
	} else {
		s.process = start(s.t, log, s.onelease, "up", "--dir", s.dir(), "--keys", s.keys(), "--config", filepath.Join(s.home, "up.toml"))
	}
	s.awaitStart(journaled)
}

func (s *site) restart() string {
	s.terminate()
	return s.relaunch()
}

// relaunch waits for the machine's exit, and starts it again.
func (s *site) relaunch() string {
	<-s.exited
	if !s.ProcessState.Success() {
		s.t.Errorf("the machine has stopped with %v, want the exit code 0", s.ProcessState)
	}
	s.launch()
	return ""
}

// awaitStart waits until the journal has a start after its first words, and the application serves. It returns the
// words in between.
func (s *site) awaitStart(first int) (words []string) {
	s.until("the next start", func() bool {
		words = s.journal()[first:]
		return slices.Contains(words, "started") && s.check("service").OK
	})
	return words[:slices.Index(words, "started")]
}

func (s *site) until(what string, ok func() bool) {
	testkit.Until(s.t, what, func() bool {
		select {
		case <-s.exited:
			s.t.Fatalf("the machine has exited while the test waited for %s", what)
		case <-time.After(pollInterval):
		}
		return ok()
	})
}

// run runs a command, which must succeed, and returns its output.
func (s *site) run(args ...string) string {
	out, err := exec.Command(s.onelease, append(args, "--dir", s.dir())...).CombinedOutput()
	if err != nil {
		s.t.Fatalf("%q: %v\n%s", args, err, out)
	}
	return string(out)
}

// check returns the application's check of a kind from the status, or the zero Check.
func (s *site) check(kind string) admin.Check {
	var report struct{ Checks []admin.Check }
	_ = backendprocess.Command(s.t.Context(), backendprocess.ControlPath(s.dir()), http.MethodGet, "/status.json", &report) // it may be restarting
	for _, c := range report.Checks {
		if strings.HasPrefix(path.Base(c.Name), kind+" ") {
			return c
		}
	}
	return admin.Check{}
}

// watchNotices returns a function that returns what "onelease status" has printed during a slow stop.
func (s *site) watchNotices() (stop func() string) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var printed []byte
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for printed == nil && retry.Sleep(ctx, pollInterval) {
			if s.check("stop").OK {
				printed, _ = exec.Command(s.onelease, "status", "--dir", s.dir()).CombinedOutput() // the site is not ready
			}
		}
	})
	return func() string {
		cancel()
		watcher.Wait()
		return string(printed)
	}
}

// get requests a page, and reads all of it.
func (s *site) get(ctx context.Context, path string) (ok bool) {
	response, err := s.visitor.Do(testkit.Must(http.NewRequestWithContext(ctx, http.MethodGet, "http://"+s.address+path, nil)))
	if err != nil {
		return false
	}
	defer response.Body.Close()
	io.Copy(io.Discard, response.Body)
	return response.StatusCode == http.StatusOK
}

func (s *site) visit(path string) {
	s.until("the page "+path, func() bool {
		ctx, cancel := context.WithTimeout(s.t.Context(), 20*time.Second)
		defer cancel()
		return s.get(ctx, path)
	})
}

// prepare sends a request that may never end, and waits until its handler runs.
func (s *site) prepare(path string) {
	s.visit("/")
	journaled := len(s.journal())
	go s.get(s.t.Context(), path)
	s.until("the handler of "+path, func() bool { return len(s.journal()) > journaled })
}
