package serviceset

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/backend/trial"
	"github.com/onelease/onelease/internal/command"
	"github.com/onelease/onelease/internal/userfile"
)

// errBuiltin is returned when "onelease plugin reload" names a built-in service.
var errBuiltin = errors.New("built-in services have no process to reload: SIGHUP applies changed settings without a restart")

// A unit is one service of a Set.
type unit struct {
	Service      // mu guards all but its Name and Builtin
	set          *Set
	impl         backend.Service
	plugin       *plugin.Supervisor // nil for a built-in service
	linkedHealth func() error       // nil unless the service is a linked program's
	finished     atomic.Bool        // the service returned without an error
	retired      bool               // the service gets no more visitors; guarded by portTable.mu
	lastPorts    []uint16           // see portNumbers; only Set.reportHealth uses it

	// A Change sets these.
	onTrial          atomic.Bool // a failure concerns only the Change
	wasUnhealthy     bool
	inheritsPorts    bool // a service that leaves has a working home page
	isPreview        bool // see Change.startPreviews
	change           atomic.Pointer[pluginChange]
	obsoleteRefusal  atomic.Uint64 // its number in plugin.Stats.Refusals, or 0; see rolledBack
	obsoleteRestarts atomic.Uint64 // those from before the plugin was held

	placeholder    bool                  // see Set.newPlaceholder
	startErr       atomic.Pointer[error] // set while a start is to be retried
	loggedStartErr string

	process atomic.Pointer[trial.Service] // see unitNode.Enter
	waiting atomic.Pointer[func() int]    // see unitNode.WatchQueue

	isFresh   atomic.Bool // it has been seen without data, and has not been placed since: see replies.go
	isIntact  atomic.Bool // see noteIntact
	lookout   plugindata.Lookout
	roomErr   atomic.Pointer[error]     // see surveyData
	startedAt atomic.Pointer[time.Time] // nil while a managed service is held, or has yet to start

	installed installedProgram

	replicationErr atomic.Pointer[error] // see surveyReplication; nil before the first survey

	isInBackup atomic.Bool // a backup is copying its data, or waiting to

	// Set.start sets these. err is the result once done is closed.
	stop context.CancelCauseFunc
	done chan struct{}
	err  error

	mu sync.Mutex
	// activeFingerprint is the fingerprint of the running program and settings.
	activeFingerprint string
	// applied has the settings that a built-in service runs with. After an update in place it is not impl.
	applied backend.Service
	// healthErr is the error that a built-in service has reported, or nil.
	healthErr error
}

// prepareUnit prepares a service. It creates plugin sockets in the directory temp. mustStart is as in
// plugin.Config.
func (set *Set) prepareUnit(s Service, temp string, mustStart bool) (*unit, error) {
	c := &set.config
	u := &unit{Service: s, set: set}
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
	cfg.Probation = set.probation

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
		Name:          s.Name,
		Path:          s.Path,
		Command:       s.commandSource(),
		Dir:           u.store().Dir(),
		Entry:         s.Plugin.Value,
		StartLimit:    s.startLimit(),
		UnmanagedData: s.UnmanagedData,
		Env:           s.environment(),
		NoTLS:         s.NoTLS,
		Limits:        s.limits(),
		Hidden:        u.set.hidden,
		AllowNetwork:  s.allowsNetwork(),
		Unconfined:    s.Unconfined,
		Edit:          func(text string) (string, error) { s := u.snapshot(); return s.mergeSettings(text) },
	}
	if s.Plugin.Value != "" {
		cfg.Catalog, err = catalog.Open(s.Catalog)
	}
	return cfg, markMissing(err)
}

// markMissing marks a "file does not exist" error as ErrConfig.
func markMissing(err error) error {
	isMissing := errors.Is(err, fs.ErrNotExist) || errors.Is(err, command.ErrNotInstalled)
	if isMissing && !errors.Is(err, ErrConfig) {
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
	u.applied = u.impl
	return nil
}

// fingerprint identifies the program, settings and files that a reload would start with. If it
// differs from u.activeFingerprint, the service has changed.
func (u *unit) fingerprint(s *Service) (string, error) {
	if u.plugin == nil {
		settings, err := s.mergeSettings("")
		return settings + fileContents(u.Builtin, settings), err
	}
	if s.Plugin.Value == "" {
		sum, err := s.programSum()
		if err != nil {
			return "", err
		}
		settings, err := s.mergeSettings("")
		return fmt.Sprint(s.Path, sum, s.conditions(), settings), err
	}
	plugins, err := catalog.Open(s.Catalog)
	if err != nil {
		return "", err
	}
	entry, err := plugins.Info(s.Plugin.Value)
	if err != nil {
		return "", err
	}
	settings, err := plugins.Settings(entry)
	if err != nil {
		return "", err
	}
	settings, err = s.mergeSettings(settings)
	return fmt.Sprint(s.Plugin.Value, s.Catalog, entry.SHA256, entry.NoTLS, entry.Limits, s.conditions(), settings), err
}

// reloadBy passes the current program and settings to a method of the plugin's supervisor.
func (u *unit) reloadBy(ctx context.Context, method reloadMethod) error {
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
	if u.rolledBack() != "" {
		return true, err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return next != u.activeFingerprint, err
}

// setSettings replaces the program and settings with those of s. The next reload uses them.
func (u *unit) setSettings(s *Service) {
	defer u.lookout.Reset()
	u.mu.Lock()
	defer u.mu.Unlock()
	u.Plugin = s.Plugin
	u.Path = s.Path
	u.Command = s.Command
	u.Files = s.Files
	u.Program = s.Program
	u.Settings = s.Settings
	u.SettingsFile = s.SettingsFile
	u.StartLimit = s.StartLimit
	u.UnmanagedData = s.UnmanagedData
	u.ReplicateData = s.ReplicateData
	u.Unconfined = s.Unconfined
	u.Env = s.Env
	u.ProcessKeys = s.ProcessKeys
	u.Catalog = s.Catalog
	u.Deployed = s.Deployed
	u.KeepsNetwork = s.KeepsNetwork
}

// unlessDifferent returns u if s has its configuration, whatever has become of the files that it names.
func (u *unit) unlessDifferent(s *Service) *unit {
	if reflect.DeepEqual(u.snapshot(), *s) {
		return u
	}
	return nil
}

// hasProcess reports whether a plugin's process is ready.
func (u *unit) hasProcess() bool {
	return slices.ContainsFunc(u.plugin.Stats().Instances, func(i plugin.InstanceStats) bool { return i.State == plugin.Running })
}
