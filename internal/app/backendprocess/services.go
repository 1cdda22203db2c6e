package backendprocess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/internal/app/admin"
	"github.com/onelease/onelease/internal/app/samport"
	"github.com/onelease/onelease/internal/lib/syncutil"
	"github.com/onelease/onelease/internal/lib/tomlconf"
	"github.com/onelease/onelease/internal/lib/userfile"
)

// A Set runs a Destination's plugins and built-in services concurrently. It implements
// backend.Service. The code that changes the services while they run is in servicesreload.go.
type Set struct {
	log          *slog.Logger
	config       Config // see NewSet
	ports        portTable
	linked       bool                  // see NewLinkedSet
	surroundings samport.Surroundings  // see SetSurroundings
	withheld     atomic.Pointer[error] // see Withhold

	// changeMu is held while services are started, replaced or removed. It is acquired before mu.
	changeMu syncutil.Mutex
	group    *group // nil before Serve
	stopped  bool   // Serve has returned, or is about to

	mu      sync.Mutex
	units   []*unit // replaced, never modified
	tempDir string  // directory for the sockets of plugins; empty if there are none
	stopErr error   // errors of services that did not stop cleanly
}

// A group holds the state of one call of Serve.
type group struct {
	ctx     context.Context
	cancel  context.CancelCauseFunc
	node    backend.Node
	running atomic.Int32  // includes services that were replaced and still drain
	exited  chan struct{} // signaled after a service has returned
	err     error         // the first failure; guarded by Set.mu
}

// NewSet prepares c's Services with its Dir, Plugins, DrainLimit, OnFailure and Logger, and starts nothing. The
// caller must Close it. It returns ErrConfig, or an error from package plugin or catalog.
func NewSet(c Config) (*Set, error) {
	set := &Set{log: c.Logger, config: c}
	for _, s := range c.Services {
		u, err := set.newUnit(s, c.OnFailure == Stop)
		if err != nil && c.OnFailure == RetryAll {
			u = set.newPlaceholder(s, err)
		} else if err != nil {
			set.Close()
			return nil, err
		}
		set.units = append(set.units, u)
	}
	return set, nil
}

func (set *Set) newUnit(s Service, mustStart bool) (u *unit, err error) {
	set.mu.Lock()
	if s.Builtin == "" && set.tempDir == "" {
		set.tempDir, err = makeTempDir()
	}
	tempDir := set.tempDir
	set.mu.Unlock()
	if err != nil {
		return nil, err
	}
	return newUnit(set.config, s, tempDir, mustStart)
}

// current returns the configured services.
func (set *Set) current() []*unit {
	set.mu.Lock()
	defer set.mu.Unlock()
	return set.units
}

// maxTempDirLen is the maximum path length of the socket directory, in bytes, since the sockets' names
// are long.
const maxTempDirLen = 45

// makeTempDir creates a private directory.
func makeTempDir() (string, error) {
	dir, err := os.MkdirTemp("", "onelease-backend-")
	if err != nil || len(dir) <= maxTempDirLen {
		return dir, err
	}
	os.Remove(dir)
	return os.MkdirTemp("/tmp", "onelease-backend-")
}

// Close removes the Set's temporary files. It must be called only after the services have returned,
// or when the process is about to exit.
func (set *Set) Close() {
	set.mu.Lock()
	defer set.mu.Unlock()
	os.RemoveAll(set.tempDir)
}

// Serve implements backend.Service. It returns when all services have returned. The failure of one
// stops the others, since a Destination with half of its services would look healthy.
func (set *Set) Serve(ctx context.Context, node backend.Node) error {
	g := &group{node: node, exited: make(chan struct{}, 1)}
	g.ctx, g.cancel = context.WithCancelCause(ctx)
	defer g.cancel(nil)
	set.changeMu.Lock()
	set.group = g
	for _, u := range set.current() {
		set.start(u)
	}
	set.changeMu.Unlock()
	if !set.linked {
		go set.reportHealth(g.ctx, node)
	}
	for !set.stopIfIdle() {
		<-g.exited
	}
	set.mu.Lock()
	defer set.mu.Unlock()
	return g.err
}

// stopIfIdle reports whether all services have returned. If they have, it marks the Set as stopped, so
// that no new service starts.
func (set *Set) stopIfIdle() bool {
	set.changeMu.Lock()
	defer set.changeMu.Unlock()
	set.stopped = set.group.running.Load() == 0
	return set.stopped
}

// start runs a service. The caller must hold set.changeMu.
func (set *Set) start(u *unit) {
	g := set.group
	ctx, stop := context.WithCancelCause(g.ctx)
	u.stop, u.done = stop, make(chan struct{})
	node := set.nodeFor(u)
	g.running.Add(1)
	go func() {
		defer stop(nil)
		set.log.Info("service started", "service", u.Name)
		u.err = set.serveUnit(ctx, u, node)
		set.ports.release(u)
		set.log.Info("service stopped", "service", u.Name)
		set.noteExit(g, u)
		close(u.done)
		g.running.Add(-1)
		select {
		case g.exited <- struct{}{}:
		default:
		}
	}()
}

// nodeFor returns the Node that a service gets. The caller must hold set.changeMu.
func (set *Set) nodeFor(u *unit) backend.Node {
	node := set.group.node
	switch {
	case set.linked:
		return node
	case u.bridge() != nil:
		return samport.Node{Host: node.(*backend.Host), Surroundings: set.surroundings}
	case u.plugin != nil:
		return pluginNode{healthNode{node, u}}
	}
	return builtinNode{healthNode{node, u}, &set.ports}
}

func (set *Set) noteExit(g *group, u *unit) {
	if u.err == nil {
		u.finished.Store(true)
		return
	}
	if set.linked && g.ctx.Err() != nil { // as backend.Service says; Shutdown detects streams that were cut
		if !errors.Is(u.err, context.Canceled) {
			set.log.Info("service returned an error while stopping", "err", u.err)
		}
		return
	}
	err := fmt.Errorf("%s: %w", u.Name, u.err)
	if errors.Is(err, backend.ErrPortInUse) {
		err = fmt.Errorf("%w: give each service a port of its own", err)
	}
	set.mu.Lock()
	defer set.mu.Unlock()
	if !slices.Contains(set.units, u) { // it was replaced, or its reload is not committed
		set.log.Warn("service did not stop cleanly", "err", err)
		return
	}
	if errors.As(context.Cause(g.ctx), new(*backend.Ending)) {
		set.stopErr = errors.Join(set.stopErr, err)
	}
	g.err = cmp.Or(g.err, err)
	g.cancel(err)
}

// Late returns an ErrCut with the errors of the services that did not stop cleanly after a
// backend.Ending. It returns nil if there are no such errors.
func (set *Set) Late() error {
	set.mu.Lock()
	defer set.mu.Unlock()
	if set.stopErr == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrCut, set.stopErr)
}

// Status returns the status of each service.
func (set *Set) Status() (all []ServiceStatus) {
	for _, u := range set.current() {
		all = append(all, u.status())
	}
	return all
}

// Watch adds the checks of services and the metrics of plugins to a snapshot.
func (set *Set) Watch(s *admin.Snapshot, services []ServiceStatus) {
	for _, service := range services {
		checkService(s, service)
	}
	for _, u := range set.current() {
		u.checkQueue(s)
		if bridge := u.bridge(); bridge != nil {
			bridge.Watch(s)
		}
		if u.plugin != nil {
			stats := u.plugin.Stats()
			MeasureService(s, u.Name, stats)
			u.checkVersion(s, stats)
		}
	}
}

var _ backend.Service = (*Set)(nil)

// errBuiltin is returned when "onelease plugin reload" names a built-in service.
var errBuiltin = errors.New("built-in services have no process to reload: SIGHUP applies changed settings without a restart")

// A unit is one service of a Set.
type unit struct {
	Service              // mu guards all but its Name and Builtin
	plugins       string // the catalog's directory
	impl          backend.Service
	plugin        *plugin.Supervisor // nil for a built-in service
	linkedHealth  func() error       // nil unless the service is a linked program's
	finished      atomic.Bool        // the service returned without an error
	addedByReload bool               // the service may be replacing one that still holds its ports
	released      bool               // the service may not open more ports; guarded by portTable.mu

	placeholder    bool                  // see Set.newPlaceholder
	startErr       atomic.Pointer[error] // set while a start is to be retried
	loggedStartErr string

	siteAddress func() string              // may be nil
	waiting     atomic.Pointer[func() int] // see healthNode.WatchQueue

	// Set.start sets these. err is the result once done is closed.
	stop context.CancelCauseFunc
	done chan struct{}
	err  error

	mu sync.Mutex
	// activeFingerprint is the fingerprint of the running program and settings.
	activeFingerprint string
	// healthErr is the error that a built-in service has reported, or nil.
	healthErr error
	// openedPorts are the ports that a plugin has ever opened.
	openedPorts []uint16
}

// newUnit prepares a service. It creates plugin sockets in the directory temp. mustStart is as in
// plugin.Config.
func newUnit(c Config, s Service, temp string, mustStart bool) (*unit, error) {
	u := &unit{Service: s, plugins: c.Plugins, siteAddress: c.SiteAddress}
	if s.Builtin != "" {
		return u, u.initBuiltin()
	}
	cfg, err := u.source(&s)
	if err != nil {
		return nil, err
	}
	cfg.MustStart = mustStart
	cfg.DrainLimit = time.Duration(c.DrainLimit)
	cfg.TempDir = temp
	cfg.Probation = probation
	if c.Dir != "" {
		cfg.Dir = filepath.Join(ServicesDir(c.Dir), s.Name)
	}

	u.plugin, err = plugin.New(cfg)
	if err != nil {
		return nil, markMissing(err)
	}
	u.impl = u.plugin
	u.activeFingerprint, err = u.fingerprint(&s)
	return u, err
}

// source returns the Config with which a supervisor finds the program of s, and u's settings.
func (u *unit) source(s *Service) (cfg plugin.Config, err error) {
	cfg = plugin.Config{
		Name: s.Name, Path: s.Path, Entry: s.Plugin,
		Edit: func(text string) (string, error) { s := u.snapshot(); return s.mergeSettings(text) },
	}
	if s.Plugin != "" {
		cfg.Catalog, err = catalog.Open(cmp.Or(s.Catalog, u.plugins))
	}
	return cfg, markMissing(err)
}

// markMissing marks a "file does not exist" error as ErrConfig.
func markMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) && !errors.Is(err, ErrConfig) {
		return userfile.Mark(err, ErrConfig)
	}
	return err
}

// snapshot returns the service with its current settings.
func (u *unit) snapshot() Service {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.Service
}

func (u *unit) initBuiltin() error {
	settings, err := u.Service.mergeSettings("")
	if err != nil {
		return err
	}
	u.activeFingerprint = settings + fileContents(u.Builtin, settings)
	u.impl, err = newBuiltin(u.Builtin, settings)
	if err != nil {
		return fmt.Errorf("service %s: %w", u.Name, err)
	}
	return nil
}

// mergeSettings returns the service's effective settings. It starts from the settings file or, if
// there is none, from the settings argument, and overrides them with s.Settings.
func (s *Service) mergeSettings(settings string) (string, error) {
	if s.SettingsFile != "" {
		text, err := s.readFile()
		if err != nil {
			return "", userfile.Mark(fmt.Errorf("settings of service %s, from %s: %w", s.Name, s.SettingsFile, err), ErrConfig)
		}
		settings = text
	}
	merged, err := tomlconf.MergeText(settings, s.Settings)
	if err != nil {
		return "", userfile.Mark(fmt.Errorf("settings of service %s: %w", s.Name, err), ErrConfig)
	}
	return merged, nil
}

// readFile returns the text of the settings file, in whichever encoding an editor saved it.
func (s *Service) readFile() (string, error) {
	b, err := userfile.Read(s.SettingsFile, maxFile, "settings file")
	if err != nil {
		return "", err
	}
	userfile.Protect(s.SettingsFile, "settings file")
	text, err := userfile.TextOf(b)
	return string(text), err
}

// fingerprint identifies the program, settings and files that a reload would start with. If it
// differs from u.activeFingerprint, the service has changed.
func (u *unit) fingerprint(s *Service) (string, error) {
	if u.plugin == nil {
		settings, err := s.mergeSettings("")
		return settings + fileContents(u.Builtin, settings), err
	}
	if s.Plugin == "" {
		sum, err := catalog.Sum(s.Path)
		if err != nil {
			return "", err
		}
		settings, err := s.mergeSettings("")
		return s.Path + sum + settings, err
	}
	plugins, err := catalog.Open(cmp.Or(s.Catalog, u.plugins))
	if err != nil {
		return "", err
	}
	entry, err := plugins.Info(s.Plugin)
	if err != nil {
		return "", err
	}
	settings, err := plugins.Settings(entry)
	if err != nil {
		return "", err
	}
	settings, err = s.mergeSettings(settings)
	return fmt.Sprint(s.Plugin, s.Catalog, entry.SHA256, entry.NoTLS, entry.Limits, settings), err
}

// reload replaces a plugin's process, using the current program and settings.
func (u *unit) reload(ctx context.Context) error {
	return u.reloadBy(ctx, (*plugin.Supervisor).ReloadFrom)
}

// reloadBy passes the current program and settings to a method of the plugin's supervisor.
func (u *unit) reloadBy(ctx context.Context, method func(*plugin.Supervisor, context.Context, plugin.Config) error) error {
	s := u.snapshot()
	next, err := u.fingerprint(&s)
	if err != nil {
		return err
	}
	source, err := u.source(&s)
	if err != nil {
		return err
	}
	if err := method(u.plugin, ctx, source); err != nil {
		return err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.activeFingerprint = next
	return nil
}

// changed reports whether the program, or the settings in s, differ from those that u is running
// with. A plugin that was rolled back counts as changed.
func (u *unit) changed(s *Service) (bool, error) {
	next, err := u.fingerprint(s)
	if u.plugin != nil && u.plugin.Stats().RolledBack != "" {
		return true, err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return next != u.activeFingerprint, err
}

// setSettings replaces the program and settings with those of s. The next reload uses them.
func (u *unit) setSettings(s *Service) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.Plugin, u.Path, u.Settings, u.SettingsFile = s.Plugin, s.Path, s.Settings, s.SettingsFile
	u.Catalog = s.Catalog
	u.Deployed = s.Deployed
}
