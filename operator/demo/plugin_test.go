package demo

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/plugins/echo"
	"github.com/onelease/onelease/plugins/site"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/panictest"
)

// TestMain lets the test binary act as the site plugin, or as another if it is started
// under that one's name.
func TestMain(m *testing.M) {
	if os.Getenv("ONELEASE_PLUGIN") != "" {
		if filepath.Base(os.Args[0]) == "echo" {
			backend.Serve(&echo.Service{}, backend.ServeName("echo"))
		}
		if filepath.Base(os.Args[0]) == "notes" {
			backend.Serve(backend.ServiceFunc(failAfterSaving))
		}
		if filepath.Base(os.Args[0]) == "slow" {
			backend.Serve(backend.ServiceFunc(restartSlowly))
		}
		if service := restartingPlugins[filepath.Base(os.Args[0])]; service != nil {
			backend.Serve(service)
		}
		backend.Serve(&site.Service{}, backend.ServeName("site"), backend.ServeVersion("1.0"))
	}
	os.Exit(panictest.Run(m))
}

func failAfterSaving(ctx context.Context, _ backend.Node) error {
	dir, err := backend.StateDirectory(ctx)
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "notes"), nil, 0o600); err != nil {
		return err
	}
	return errors.New("saved, but the database is missing")
}

// slowRestart outlasts the rest of a pluginDemo after its kill.
const slowRestart = 2*time.Second + responseTimeout + time.Second

// restartSlowly serves a site, but waits for slowRestart if it has run before.
func restartSlowly(ctx context.Context, node backend.Node) error {
	dir, err := backend.StateDirectory(ctx)
	if err != nil {
		return err
	}
	if err := os.Mkdir(filepath.Join(dir, "started"), 0o700); errors.Is(err, os.ErrExist) {
		time.Sleep(slowRestart)
	}
	ln, err := node.Listen(80)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { ln.Close() })
	_ = http.Serve(ln, http.NotFoundHandler()) // it ends when ln is closed
	return nil
}

// pluginNamed returns a path at which the test binary acts as the named plugin; see TestMain.
func pluginNamed(t *testing.T, name string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	testkit.Check(t, os.Symlink(testkit.Must(os.Executable()), path))
	return path
}

// pluginDemo configures a demo that uses the test binary as its plugin. The demo must run in real
// time, because the plugin is a separate process.
func pluginDemo(t *testing.T, settings string, kill ...string) (Config, *bytes.Buffer) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cfg := config(4*time.Second, Sticky, kill...)
	cfg.Plugin, cfg.Settings, cfg.Routers = self, filepath.Join(t.TempDir(), "site.toml"), 2
	// A stock router reports no new tunnel until its previous report is answered. On a busy
	// machine, a pool whose tunnels are built simultaneously would therefore stay incomplete for
	// minutes.
	cfg.firstTunnelDelay, cfg.Tunnels = 200*time.Millisecond, 1
	testkit.WriteFile(t, cfg.Settings, []byte(settings), 0o644)
	out := new(bytes.Buffer)
	cfg.Out, cfg.Progress = out, new(bytes.Buffer)
	return cfg, out
}

// TestPluginKilled checks that killing a plugin affects only the requests in flight.
func TestPluginKilled(t *testing.T) {
	switches.SkipUnlessLong(t)
	www := t.TempDir()
	testkit.WriteFile(t, filepath.Join(www, "index.html"), []byte("hello"), 0o644)
	cfg, out := pluginDemo(t, `root = "`+www+`"`, killPlugin)
	cfg.Backends = 2
	if err := Run(t.Context(), cfg); err != nil {
		t.Fatalf("Run: %v; output: %s\nprogress:\n%s", err, out, cfg.Progress)
	}
	var r Report
	decode(t, out, &r)
	if q := r.Requests; q.Lost > 0 || q.Answered < 4 || q.Answered+q.Cut != q.Sent {
		t.Errorf("requests = %+v, want each either answered or cut, and at least 4 answered", q)
	}
	if p := r.Plugin; p == nil || p.Name != "site" || p.Version != "1.0" || p.Restarts != 1 || p.Responses["200"] != r.Requests.Answered {
		t.Errorf("plugin = %+v, want site 1.0 with 1 restart and only 200 responses", r.Plugin)
	}
	if len(r.Events) != 1 || r.Events[0].Kind != killPlugin || r.Events[0].RecoveredMS == nil {
		t.Fatalf("want one plugin kill with a recovery time in %s", out)
	}
	t.Logf("a new stream was answered %d ms after the kill", *r.Events[0].RecoveredMS)
}

// TestPluginRestartsSlowly checks that the visitors keep trying until the successor answers.
func TestPluginRestartsSlowly(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	cfg, out := pluginDemo(t, "", killPlugin)
	cfg.Plugin = pluginNamed(t, "slow")
	if err := Run(t.Context(), cfg); err != nil {
		t.Fatalf("Run: %v; output: %s\nprogress:\n%s", err, out, cfg.Progress)
	}
	var r Report
	decode(t, out, &r)
	if got := time.Duration(*r.Events[0].RecoveredMS) * time.Millisecond; got < slowRestart {
		t.Errorf("recovery took %v, want at least the restart's %v", got, slowRestart)
	}
}

// TestPluginIsNoSite checks that the demo fails at the first response that is not HTTP.
func TestPluginIsNoSite(t *testing.T) {
	switches.SkipUnlessSlow(t)
	cfg, out := pluginDemo(t, "", killNone)
	cfg.Plugin, cfg.For = pluginNamed(t, "echo"), time.Hour
	ctx, cancel := context.WithTimeout(t.Context(), testkit.HangLimit)
	defer cancel()
	if err := Run(ctx, cfg); !errors.Is(err, errNotHTTP) || out.Len() > 0 {
		t.Errorf("Run with an echo plugin: error = %v, want errNotHTTP and no output:\n%s", err, out)
	}
	if ctx.Err() != nil {
		t.Error("Run continued after the first response")
	}
}

func TestPluginHasADirectoryAndItsErrorIsShown(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	cfg, _ := pluginDemo(t, "", killNone)
	cfg.Plugin = pluginNamed(t, "notes")
	err := Run(t.Context(), cfg)
	if err == nil || !strings.Contains(err.Error(), "saved, but the database is missing") {
		t.Errorf("Run with a plugin that fails: error = %v, want the plugin's own", err)
	}
}

// TestPluginNotStarted checks that a plugin's startup error ends the demo. One that went on waiting for
// the plugin would return errNotReady.
func TestPluginNotStarted(t *testing.T) {
	switches.SkipUnlessSlow(t)
	cfg, _ := pluginDemo(t, `rooot = "/"`, killNone)
	if err := Run(t.Context(), cfg); !errors.Is(err, plugin.ErrSettings) || !strings.Contains(err.Error(), "rooot") {
		t.Errorf("Run with invalid settings: error = %v, want ErrSettings", err)
	}
	cfg.Plugin = "/bin/true"
	if err := Run(t.Context(), cfg); !errors.Is(err, plugin.ErrNotPlugin) {
		t.Errorf("Run with a program that is not a plugin: error = %v, want ErrNotPlugin", err)
	}
}
