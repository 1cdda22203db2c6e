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
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/internal/confine"
)

// pluginDrainLimit is how long a plugin may finish its streams when the demo ends.
const pluginDrainLimit = 2 * time.Second

// pluginStartLimit is how long a plugin may take to start. No flag raises it, so it allows for a busy machine.
const pluginStartLimit = time.Minute

// maxEarlyRestarts is how often a plugin is restarted while tunnels are built. That takes about 7 s.
const maxEarlyRestarts = 6

// maxFailures is how often a plugin may fail before the demo stops waiting for its last responses.
const maxFailures = 6

// newPlugin creates the plugin service configured by --plugin and --settings, with its data in dir.
func (c Config) newPlugin(dir string) (*plugin.Supervisor, error) {
	config := c.pluginConfig()
	config.SettingsFile = c.Settings
	config.MustStart = true
	config.Dir = dir
	config.DrainLimit = pluginDrainLimit
	return plugin.New(config)
}

// pluginConfig says how the program of --plugin is started.
func (c Config) pluginConfig() plugin.Config {
	return plugin.Config{
		Name:         c.pluginName(),
		Path:         c.Plugin,
		AllowNetwork: c.AllowNetwork,
		Unconfined:   c.Unconfined || !confine.Works(),
		StartLimit:   pluginStartLimit,
	}
}

// A watchedPlugin notices that a plugin's service has finished, which its Stats do not show.
type watchedPlugin struct {
	*plugin.Supervisor
	hasReturned atomic.Bool // without an error
}

// Serve implements backend.Service.
func (p *watchedPlugin) Serve(ctx context.Context, node backend.Node) error {
	err := p.Supervisor.Serve(ctx, node)
	p.hasReturned.Store(err == nil && ctx.Err() == nil)
	return err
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
	if !c.Unconfined && !confine.Works() && c.Progress != nil {
		fmt.Fprintln(c.Progress, confine.UnconfinedNotice())
	}
	d, err := plugin.Describe(ctx, c.pluginConfig())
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
			return exitError(exit)
		}
	}
	return nil
}

var errServiceFinished = errors.New("the plugin's service has returned without an error, so it is not restarted")

func exitError(exit plugin.Exit) error {
	lines := append([]string{"the plugin has failed: " + exit.Reason}, exit.Lines...)
	return errors.New(strings.Join(lines, "\n  "))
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

// successorTimeout is how long the demo waits for a killed plugin's successor to start and accept a stream.
const successorTimeout = pluginStartLimit + hangTimeout

// A restart follows a killed plugin until its successor serves.
type restart struct {
	worker    *worker
	killedPID int
	endOutage func(time.Time)

	runningAt  time.Time // when a successor was first seen to run
	hasFailed  bool      // a successor has exited; a later one may still serve
	isComplete bool
}

// killPlugin sends SIGKILL to the plugin's process. New streams wait until its successor is ready.
func (r *run) killPlugin() error {
	victim, pid := r.world.runningPlugin()
	if victim == nil {
		return errors.Join(errNoPlugin, r.report.Plugin.failure)
	}
	e := r.startEvent(killPlugin, fmt.Sprintf("process %d", pid))
	e.restart = &restart{worker: victim, killedPID: pid, endOutage: r.world.tally.Outage(e.at)}
	victim.knownRestarts++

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

// runningPlugin returns the first backend whose plugin runs and that process's ID, or nil.
func (w *world) runningPlugin() (*worker, int) {
	for _, b := range w.workers {
		if pid := runningPID(b.plugin.Supervisor); pid != 0 && !b.killed {
			return b, pid
		}
	}
	return nil, 0
}

// checkPluginExits records the exits that no kill explains, and prints the first.
func (r *run) checkPluginExits(now time.Time) {
	for _, b := range r.world.workers {
		if b.plugin == nil || b.killed || b.hasFinished {
			continue
		}
		stats := b.plugin.Stats()
		b.hasFinished = b.plugin.hasReturned.Load()
		if stats.Restarts <= b.knownRestarts && !b.hasFinished {
			continue
		}
		b.failures += int(stats.Restarts) - int(b.knownRestarts)
		b.knownRestarts = stats.Restarts

		failure := exitError(stats.LastExit)
		if b.hasFinished {
			failure = errServiceFinished
		}
		if r.report.Plugin.failure == nil {
			r.print(now, failure.Error())
		}
		r.report.Plugin.failure = failure
		for _, e := range r.events {
			if e.restart != nil && e.restart.worker == b {
				e.restart.hasFailed = true
			}
		}
	}
}

// isPluginDown reports whether a plugin has finished, or keeps failing.
func (w *world) isPluginDown() bool {
	return slices.ContainsFunc(w.workers, func(b *worker) bool { return b.hasFinished || b.failures >= maxFailures })
}

// checkRestart ends a plugin's outage once a successor has accepted a stream, or no visitor needs it to.
// Responses alone prove nothing, since they may come from another backend or from the dying process.
func (r *run) checkRestart(re *restart) {
	instances := re.worker.plugin.Stats().Instances
	successor := slices.IndexFunc(instances, func(i plugin.InstanceStats) bool {
		return i.State == plugin.Running && i.PID != re.killedPID
	})
	if successor < 0 {
		return
	}

	now := time.Now()
	if re.runningAt.IsZero() {
		re.runningAt = now
	}
	_, allServed := r.world.tally.Recovery(re.runningAt)
	isUnneeded := allServed && !re.hasFailed
	if instances[successor].Streams > 0 || isUnneeded {
		re.isComplete = true
		re.endOutage(now)
	}
}

// checkPlugin follows the restart, and records the first answer to a request made after the kill.
func (r *run) checkPlugin(e *event, now time.Time) {
	if !e.restart.isComplete {
		r.checkRestart(e.restart)
	}
	if e.report.RecoveredMS != nil {
		return
	}
	if at, ok := r.world.probes.firstAfter(e.at); ok {
		e.report.RecoveredMS = milliseconds(at.Sub(e.at))
		r.print(now, fmt.Sprintf("a new stream was answered %d ms after the kill", at.Sub(e.at).Milliseconds()))
	}
}

func (w *world) pluginRestarts() (count uint64) {
	for _, s := range w.plugins {
		count += s.Stats().Restarts
	}
	return count
}

// awaitPlugins waits for the outcome of each kill of a plugin.
func (r *run) awaitPlugins(ctx context.Context) error {
	for slices.ContainsFunc(r.events, (*event).awaitsSuccessor) {
		if err := r.watch(ctx, time.Now().Add(pollInterval)); err != nil {
			return err
		}
	}
	return nil
}

func (e *event) lacksSuccessor() bool { return e.restart != nil && !e.restart.isComplete }

func (e *event) awaitsSuccessor() bool {
	return e.lacksSuccessor() && !e.restart.hasFailed && time.Since(e.at) < successorTimeout
}

// completePluginReport adds the plugin's restarts and responses to the report.
func (r *run) completePluginReport() {
	if r.world.probes != nil {
		r.report.requestFailure = r.world.probes.lastFailure()
	}
	if r.report.Plugin == nil {
		return
	}
	r.report.Plugin.Restarts = r.world.pluginRestarts()
	r.report.Plugin.lacksSuccessor = slices.ContainsFunc(r.events, (*event).lacksSuccessor)
	// A restart counts only after its delay, so without kills the exit itself is the evidence.
	if r.cfg.count(killPlugin)+r.cfg.count(killBackend) == 0 {
		r.report.Plugin.failure = cmp.Or(r.report.Plugin.failure, r.world.pluginFailure())
	}
	r.report.Plugin.Responses = r.world.probes.responses()
}
