package servicetest

import (
	"cmp"
	"context"
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/pelletier/go-toml/v2"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/internal/confine"
	"github.com/onelease/onelease/internal/graceful"
)

// stepTimeout is a generous timeout for each step.
const stepTimeout = 2 * time.Minute

// Conform checks in subtests that a plugin program meets Onelease's requirements: it describes
// itself, rejects unknown settings, opens its ports, serves again after a kill, hands over to a new
// process, and stops on request. The Config is as for plugin.New, with working settings. To test
// the service itself use Start, which also accepts the result of plugin.New. Conform does not work
// inside testing/synctest, since a process has its own clock. On a kernel that cannot confine the plugin, it
// runs that unconfined, and logs so.
func Conform(t *testing.T, cfg plugin.Config) {
	if !cfg.Unconfined && !confine.Works() {
		t.Log(confine.UnconfinedNotice())
		cfg.Unconfined = true
	}
	cfg.MustStart = true
	cfg.Probation = cmp.Or(cfg.Probation, time.Second)
	t.Run("describes itself", func(t *testing.T) { checkDescription(t, cfg) })
	t.Run("rejects unknown settings", func(t *testing.T) { checkUnknownSettings(t, cfg) })
	t.Run("lifecycle", func(t *testing.T) { checkLifecycle(t, cfg) })
}

func checkDescription(t *testing.T, cfg plugin.Config) {
	d, err := plugin.Describe(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	if d.Name == "" {
		t.Error("plugin description has no name")
	}
	var settings map[string]any
	if err := toml.Unmarshal([]byte(d.Settings), &settings); err != nil {
		t.Errorf("example settings are not valid TOML: %v\n%s", err, d.Settings)
	}
}

func checkUnknownSettings(t *testing.T, cfg plugin.Config) {
	cfg.Settings = "no-plugin-has-this-setting = 1"
	cfg.SettingsFile = ""
	s := supervise(t, cfg)
	var serveErr error
	w := Start(t, backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		serveErr = s.Serve(ctx, node)
		return nil
	}), Options{})
	select {
	case <-w.Done():
	case <-time.After(stepTimeout):
		t.Fatal("plugin is running despite an unknown setting, want it to fail")
	}
	if !errors.Is(serveErr, plugin.ErrSettings) {
		t.Errorf("Serve with an unknown setting = %v, want ErrSettings", serveErr)
	}
}

// checkLifecycle checks that a plugin starts, restarts after a kill, reloads and stops.
func checkLifecycle(t *testing.T, cfg plugin.Config) {
	s := supervise(t, cfg)
	w := Start(t, s, Options{})
	waitForStats(t, s, "open a port", func(st plugin.Stats) bool { return hasNewProcess(st, 0) && st.Ports > 0 })
	ports := s.Stats().Ports
	firstPID := s.Stats().Instances[0].PID
	if err := syscall.Kill(firstPID, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	waitForStats(t, s, "restart after being killed", func(st plugin.Stats) bool { return hasNewProcess(st, firstPID) && st.Restarts > 0 })
	secondPID := s.Stats().Instances[0].PID
	if err := s.Reload(t.Context()); err != nil {
		t.Errorf("Reload: %v", err)
	}
	waitForStats(t, s, "hand over to a new process", func(st plugin.Stats) bool { return hasNewProcess(st, secondPID) && len(st.Instances) == 1 })
	waitForStats(t, s, "reopen its ports", func(st plugin.Stats) bool { return st.Ports >= ports })
	start := time.Now()
	if err := w.Stop(); err != nil {
		t.Errorf("Stop: %v", err)
	}
	if took := time.Since(start); took > graceful.DefaultLimit { // only a plugin that ignores the request reaches that
		t.Errorf("Stop with no open streams took %v, want at most %v", took, graceful.DefaultLimit)
	}
}

func supervise(t *testing.T, cfg plugin.Config) *plugin.Supervisor {
	t.Helper()
	s, err := plugin.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// hasNewProcess reports whether a process is serving whose PID differs from oldPID.
func hasNewProcess(st plugin.Stats, oldPID int) bool {
	return len(st.Instances) > 0 && st.Instances[0].State == plugin.Running && st.Instances[0].PID != oldPID
}

func waitForStats(t *testing.T, s *plugin.Supervisor, what string, ok func(plugin.Stats) bool) {
	t.Helper()
	for deadline := time.Now().Add(stepTimeout); !ok(s.Stats()); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for the plugin to %s; stats: %+v", what, s.Stats())
		}
	}
}
