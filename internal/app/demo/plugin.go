package demo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/plugin/catalog"
)

// pluginDrainLimit is how long a plugin may finish its streams when the demo ends.
const pluginDrainLimit = 2 * time.Second

// pluginStartLimit is how long a plugin may take to start. No flag raises it, so it allows for a busy machine.
const pluginStartLimit = time.Minute

// maxEarlyRestarts is how often a plugin is restarted while tunnels are built. That takes about 7 s.
const maxEarlyRestarts = 6

// newPlugin creates the plugin service configured by --plugin and --settings, with its data in dir.
func (c Config) newPlugin(dir string) (*plugin.Supervisor, error) {
	return plugin.New(plugin.Config{
		Name: c.pluginName(), Path: c.Plugin, SettingsFile: c.Settings, MustStart: true, Dir: dir,
		StartLimit: pluginStartLimit, DrainLimit: pluginDrainLimit,
	})
}

// pluginName returns the program's file name, if that is a valid plugin name.
func (c Config) pluginName() string {
	if name := filepath.Base(c.Plugin); catalog.CheckName(name) == nil {
		return name
	}
	return "plugin"
}

// describePlugin asks the plugin for its description, so that errors surface before tunnels are
// built.
func (c Config) describePlugin(ctx context.Context) (*PluginReport, error) {
	d, err := plugin.Describe(ctx, plugin.Config{Name: c.pluginName(), Path: c.Plugin, StartLimit: pluginStartLimit})
	if err != nil {
		return nil, err
	}
	return &PluginReport{Name: d.GetName(), Version: d.GetVersion(), Responses: map[string]int{}}, nil
}

func (w *world) pluginsReady() bool {
	for _, s := range w.plugins {
		if runningPID(s) == 0 {
			return false
		}
	}
	return true
}

// pluginFailure returns why a plugin's process has last exited, with its last output, or nil if none has.
func (w *world) pluginFailure() error {
	for _, s := range w.plugins {
		exit := s.Stats().LastExit
		if !exit.At.IsZero() {
			lines := append([]string{"the plugin has failed: " + exit.Reason}, exit.Lines...)
			return errors.New(strings.Join(lines, "\n  "))
		}
	}
	return nil
}

// checkPluginStart returns the failure of a plugin that keeps exiting before it has had a visitor.
func (w *world) checkPluginStart() error {
	for _, s := range w.plugins {
		if s.Stats().Restarts >= maxEarlyRestarts {
			return w.pluginFailure()
		}
	}
	return nil
}

// runningPID returns the PID of the serving process, or 0 if there is none.
func runningPID(s *plugin.Supervisor) int {
	for _, i := range s.Stats().Instances {
		if i.State == plugin.Running {
			return i.PID
		}
	}
	return 0
}

// errNoPlugin means that no plugin process is running.
var errNoPlugin = errors.New("no plugin process is running, so none can be killed")

// killPlugin sends SIGKILL to the plugin's process. New streams wait until its successor is ready.
func (r *run) killPlugin() error {
	pid := 0
	for _, s := range r.world.plugins {
		pid = cmp.Or(pid, runningPID(s))
	}
	if pid == 0 {
		return errNoPlugin
	}
	e := r.startEvent(killPlugin, fmt.Sprintf("process %d", pid))
	r.world.tally.Kill(e.at)
	process, err := os.FindProcess(pid)
	if err == nil {
		defer process.Release()
		err = process.Kill()
	}
	if err != nil {
		return fmt.Errorf("kill plugin: %w", err)
	}
	r.print(e.at, "killed the plugin with -9, "+e.report.Target)
	return nil
}

// checkPlugin records the first answer to a request made after the kill.
func (r *run) checkPlugin(e *event, now time.Time) {
	if e.report.RecoveredMS != nil {
		return
	}
	if at, ok := r.world.probes.firstAfter(e.at); ok {
		e.report.RecoveredMS = milliseconds(at.Sub(e.at))
		r.print(now, fmt.Sprintf("a new stream was answered %d ms after the kill", at.Sub(e.at).Milliseconds()))
	}
}

func (r *run) pluginKills() (count uint64) {
	for _, e := range r.events {
		if e.report.Kind == killPlugin {
			count++
		}
	}
	return count
}

func (w *world) pluginRestarts() (count uint64) {
	for _, s := range w.plugins {
		count += s.Stats().Restarts
	}
	return count
}

// awaitPlugins waits for the outcome of each kill of a plugin.
func (r *run) awaitPlugins(ctx context.Context) error {
	until := time.Now().Add(pluginStartLimit)
	for r.isPluginRecovering() && time.Now().Before(until) {
		if err := r.watch(ctx, time.Now().Add(pollInterval)); err != nil {
			return err
		}
	}
	return nil
}

// isPluginRecovering reports whether a kill still lacks its restart or an answer. Another backend may answer before
// the restart. A further restart means that the successor has failed.
func (r *run) isPluginRecovering() bool {
	restarts, kills := r.world.pluginRestarts(), r.pluginKills()
	lacksAnswer := slices.ContainsFunc(r.events, func(e *event) bool {
		return e.report.Kind == killPlugin && e.report.RecoveredMS == nil
	})
	return restarts < kills || (restarts == kills && lacksAnswer)
}

// completePluginReport adds the plugin's restarts and responses to the report.
func (r *run) completePluginReport() {
	if r.report.Plugin == nil {
		return
	}
	r.report.Plugin.Restarts = r.world.pluginRestarts()
	// A restart counts only after its delay, so without kills the exit itself is the evidence.
	if kills := r.pluginKills(); kills == 0 || r.report.Plugin.Restarts > kills {
		r.report.Plugin.failure = r.world.pluginFailure()
	}
	r.report.Plugin.Responses = r.world.probes.responses()
}
