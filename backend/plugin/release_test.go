package plugin

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/panictest"
)

const webPort = 8080

// webApp returns the Service of the kinds of plugin that speak HTTP, or nil. A page is the version. It fails in
// the versions "broken" and "panics", and while the plugin's directory has a file "broken".
func webApp(kind, version string) backend.Service {
	dir := os.Getenv("STATE_DIRECTORY")
	status := func() int {
		if _, err := os.Stat(filepath.Join(dir, "broken")); err == nil || version == "broken" {
			return http.StatusInternalServerError
		}
		return http.StatusOK
	}
	openDB := sync.OnceValue(func() *bbolt.DB { return testkit.Must(bbolt.Open(filepath.Join(dir, "db"), 0o600, nil)) })
	port := uint16(webPort)
	if version == "anyport" {
		port = 0
	}
	web := backend.HTTP(port, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if kind != "web" && kind != "ownport" {
			openDB()
		}
		if version == "panics" {
			panic(panictest.OnPurpose)
		}
		w.WriteHeader(status())
		io.WriteString(w, version)
		if r.URL.Path == "/download" {
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		}
	}))

	switch kind {
	case "web", "lockslate":
		return web
	case "locksfirst":
		return backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
			openDB()
			for version == "anyport" && !userfile.Exists(filepath.Join(dir, "proceed")) {
				time.Sleep(10 * time.Millisecond)
			}
			return web.Serve(ctx, node)
		})
	case "ownport":
		return backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
			habit := os.Getenv("HABIT")
			socket, err := bindOwnPort(ctx, habit, os.Getenv("ADDRESS"))
			if err == nil {
				defer socket.Close()
			} else if !strings.Contains(habit, "optional") {
				return err
			}
			return web.Serve(ctx, node)
		})
	case "foreign": // like a plugin in another language, it reports nothing
		return backend.Listener(webPort, func(_ context.Context, ln net.Listener) error {
			for {
				conn, err := ln.Accept()
				if err != nil {
					return err
				}
				if _, err := http.ReadRequest(bufio.NewReader(conn)); err == nil && version != "panics" {
					fmt.Fprintf(conn, "HTTP/1.0 %d X\r\n\r\n%s", status(), version)
				}
				conn.Close()
			}
		})
	}
	return nil
}

// bindOwnPort opens a socket as the words of habit say.
func bindOwnPort(ctx context.Context, habit, address string) (io.Closer, error) {
	var config net.ListenConfig
	if strings.Contains(habit, "shared") {
		config.Control = func(_, _ string, c syscall.RawConn) error {
			return c.Control(func(fd uintptr) { unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1) })
		}
	}
	if strings.Contains(habit, "random") {
		address = "127.0.0.1:0"
	}

	switch {
	case strings.Contains(habit, "tcp"):
		return config.Listen(ctx, "tcp", address)
	case strings.Contains(habit, "udp"):
		return config.ListenPacket(ctx, "udp", address)
	}
	return io.NopCloser(nil), nil
}

// startWeb starts a plugin of webApp. Only the probation is short, so that a busy machine fails no step.
func startWeb(t *testing.T, c Config) *rig {
	c.Probation = 100 * time.Millisecond
	r := start(t, c)
	r.untilRunning()
	r.node.await(t, webPort).Close()
	return r
}

func (r *rig) page() string { return r.get("/page") }

func (r *rig) expectPage(when, want string) {
	r.t.Helper()
	if got := r.page(); got != want {
		r.t.Errorf("page %s = %q, want %q", when, got, want)
	}
}

// reloadUnderTraffic reloads the plugin, and checks that every page meanwhile is of version 1 or 2.
func (r *rig) reloadUnderTraffic() error {
	r.t.Helper()
	result := make(chan error)
	go func() { result <- r.sup.Reload(r.t.Context()) }()
	for {
		select {
		case err := <-result:
			return err
		case <-time.After(10 * time.Millisecond):
		}
		if got := r.page(); got != "1" && got != "2" {
			r.t.Errorf("page during the reload = %q, want that of a working version", got)
		}
	}
}

func TestBadReleaseGetsNoVisitor(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for _, kind := range []string{"web", "foreign", "locksfirst"} {
		t.Run(kind, func(t *testing.T) {
			p := install(t, kind+"-1")
			r := startWeb(t, Config{Path: p.path, Dir: t.TempDir()})
			for _, version := range []string{"broken", "panics"} {
				r.expectPage("before version "+version, "1")
				p.put(kind + "-" + version)
				if err := r.reloadUnderTraffic(); err == nil || !strings.Contains(err.Error(), "does not serve pages") {
					t.Errorf("Reload of version %s = %v, want a refusal for its page", version, err)
				}
			}
			r.expectPage("after the refusals", "1")
		})
	}
}

func TestPluginHealthFollowsResponses(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for _, kind := range []string{"web", "foreign"} {
		t.Run(kind, func(t *testing.T) {
			p, dir := install(t, kind+"-1"), t.TempDir()
			r := startWeb(t, Config{Path: p.path, Dir: dir})
			testkit.WriteFile(t, filepath.Join(dir, "data", "broken"), "", 0o600)
			r.page()
			testkit.Until(t, "the failure is reported", func() bool { return strings.Contains(fmt.Sprint(r.sup.Health()), "status 500") })

			p.put(kind + "-2")
			if err := r.sup.Reload(t.Context()); err != nil {
				t.Errorf("Reload of a version that is no worse = %v, want nil", err)
			}
		})
	}
}

func TestUpgradeWithALockedDatabase(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for _, kind := range []string{"locksfirst", "lockslate"} {
		t.Run(kind, func(t *testing.T) {
			p, dir := install(t, kind+"-1"), t.TempDir()
			r := startWeb(t, Config{Path: p.path, Dir: dir})
			download := r.node.await(t, webPort)
			defer download.Close()
			io.WriteString(download, "GET /download HTTP/1.0\r\n\r\n")
			testkit.Must(download.Read(make([]byte, 100)))

			p.put(kind + "-2")
			testkit.Check(t, r.reloadUnderTraffic())
			r.expectPage("after the upgrade", "2")
			if mode := testkit.Must(os.Stat(filepath.Join(dir, "data"))).Mode().Perm(); mode != 0o700 {
				t.Errorf("mode of the plugin's directory = %o, want 700", mode)
			}
		})
	}
}

// TestReleaseMovesToPort0 checks that a visitor who has waited at the old port during the pause is served.
func TestReleaseMovesToPort0(t *testing.T) {
	t.Parallel()
	p, dir := install(t, "locksfirst-1"), t.TempDir()
	r := start(t, Config{Path: p.path, Dir: dir, Probation: 100 * time.Millisecond}, func(s *Supervisor) { s.timing.portGrace = 500 * time.Millisecond })
	r.untilRunning()
	r.node.await(t, webPort).Close()
	p.put("locksfirst-anyport")
	reloaded := make(chan error, 1)
	go func() { reloaded <- r.sup.Reload(t.Context()) }()

	testkit.Until(t, "the new version runs", func() bool {
		running := r.sup.Stats().Instances
		return len(running) == 1 && running[0].State == Candidate
	})
	visitor := r.node.await(t, webPort)
	defer visitor.Close()
	testkit.Until(t, "the visitor waits", func() bool { return r.sup.Stats().Waiting > 0 })
	testkit.WriteFile(t, filepath.Join(dir, "data", "proceed"), "", 0o600)
	io.WriteString(visitor, "GET / HTTP/1.0\r\n\r\n")
	if response, err := io.ReadAll(visitor); !strings.HasSuffix(string(response), "anyport") {
		t.Errorf("response after the pause = %q, %v; want the new version's page", response, err)
	}
	testkit.Check(t, <-reloaded)
	if ports := r.sup.Stats().Ports; ports != 1 {
		t.Errorf("open ports after the release = %d, want 1", ports)
	}
}

func TestConfirmedVersionSurvivesRestarts(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	p := install(t, "web-1")
	c := Config{Path: p.path, Dir: t.TempDir(), MustStart: true}
	startWeb(t, c).stop()
	for _, kind := range []string{"web-broken", "settings", "garbage", "fails"} {
		p.put(kind)
		r := startWeb(t, c)
		r.expectPage("after a start with "+kind, "1")
		if r.sup.Stats().RolledBack == "" {
			t.Errorf("the status does not say why %s is not running", kind)
		}
		r.stop()
	}

	p.put("web-2")
	startWeb(t, c).expectPage("after a start with a good version", "2")
}

func TestStartKeepsAVersionThatIsNoWorse(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	p := install(t, "web-1")
	c := Config{Path: p.path, Dir: t.TempDir()}
	startWeb(t, c).stop()
	testkit.WriteFile(t, filepath.Join(c.Dir, "data", "broken"), "", 0o600)
	p.put("web-2")
	startWeb(t, c).expectPage("while every version's pages fail", "2")
}

func TestStoredSettingsReadmitNobody(t *testing.T) {
	const own = "allow = ['a', 'b']"
	s := &Supervisor{log: slog.New(slog.DiscardHandler)}
	for current, wantErr := range map[string]error{own + "\nnew = 1": nil, "allow = ['a']\nnew = 1": ErrSettings} {
		stored := &spec{settings: own}
		err := s.withSettings(stored, current, func() error {
			if stored.settings != own {
				return ErrSettings
			}
			return nil
		})
		if err != wantErr {
			t.Errorf("start of a version that rejects %q = %v, want %v", current, err, wantErr)
		}
	}
}

func TestRollback(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	p := install(t, "web-1")
	c := Config{Name: "site", Path: p.path, Dir: t.TempDir(), Probation: 100 * time.Millisecond}
	r := start(t, c)
	r.node.await(t, webPort).Close()
	if err := r.sup.Rollback(t.Context()); err == nil || !strings.Contains(err.Error(), "no other version") {
		t.Errorf("Rollback of the first version = %v, want a refusal", err)
	}

	p.put("web-2")
	testkit.Check(t, r.sup.Reload(t.Context()))
	for range 2 {
		testkit.Check(t, r.sup.Rollback(t.Context()))
		r.expectPage("after a rollback", "1")
	}
	testkit.Check(t, r.sup.UpdateFrom(t.Context(), c))
	r.expectPage("after a change of the configuration", "1")
	r.stop()

	r = startWeb(t, c)
	r.expectPage("after a restart", "1")
	testkit.Check(t, r.sup.Reload(t.Context()))
	r.stop()
	startWeb(t, c).expectPage("after a reload and a restart", "2")
}
