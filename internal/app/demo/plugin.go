package demo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/plugin/catalog"
)

// pluginDrainLimit is how long a plugin may finish its streams when the demo ends.
const pluginDrainLimit = 2 * time.Second

// pluginStartLimit is how long a plugin may take to start. No flag raises it, so it allows for a busy machine.
const pluginStartLimit = time.Minute

// newPlugin creates the plugin service configured by --plugin and --settings.
func (c Config) newPlugin() (*plugin.Supervisor, error) {
	return plugin.New(plugin.Config{
		Name: c.pluginName(), Path: c.Plugin, SettingsFile: c.Settings, MustStart: true,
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

// completePluginReport adds the plugin's restarts and responses to the report.
func (r *run) completePluginReport() {
	if r.report.Plugin == nil {
		return
	}
	for _, s := range r.world.plugins {
		r.report.Plugin.Restarts += s.Stats().Restarts
	}
	r.report.Plugin.Responses = r.world.probes.responses()
}
