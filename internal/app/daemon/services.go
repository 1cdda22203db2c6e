package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/internal/admin"
	"github.com/onelease/onelease/internal/strict"
	"github.com/onelease/onelease/internal/userfile"
)

// A Set has the services of a process, plugins and built-in ones, which run side by side. It is
// a backend.Service.
type Set struct {
	log   *slog.Logger
	units []*unit
	temp  string // of sockets of plugins, empty if there are none

	mu   sync.Mutex
	late error // of services that could not end as they should
}

// NewSet makes c's Services ready to run, with its Plugins, DrainLimit and Logger; it
// starts nothing. Close it. Errors are ErrConfig, and those of packages plugin and catalog.
func NewSet(c Config) (*Set, error) {
	set := &Set{log: c.Logger}
	for _, s := range c.Services {
		if err := set.add(c, s); err != nil {
			set.Close()
			return nil, err
		}
	}
	return set, nil
}

func (set *Set) add(c Config, s Service) (err error) {
	if s.Builtin == "" && set.temp == "" {
		if set.temp, err = makeTemp(); err != nil {
			return err
		}
	}
	u, err := newUnit(c, s, set.temp)
	set.units = append(set.units, u)
	return err
}

// maxTemp is the longest path of a directory for sockets, in bytes: their own names are long.
const maxTemp = 45

// makeTemp makes a directory that only we may enter.
func makeTemp() (string, error) {
	dir, err := os.MkdirTemp("", "onelease-backend-")
	if err != nil || len(dir) <= maxTemp {
		return dir, err
	}
	os.Remove(dir)
	return os.MkdirTemp("/tmp", "onelease-backend-")
}

// Close removes the files of the Set. Its services have ended, or the process is about to.
func (set *Set) Close() { os.RemoveAll(set.temp) }

// Serve implements backend.Service: it runs all services.
func (set *Set) Serve(ctx context.Context, node backend.Node) error {
	var all []backend.Service
	for _, u := range set.units {
		all = append(all, backend.ServiceFunc(func(ctx context.Context, node backend.Node) error { return set.serve(ctx, node, u) }))
	}
	watching, stop := context.WithCancel(ctx)
	defer stop()
	go set.reportHealth(watching, node)
	return backend.Services(all...).Serve(ctx, node)
}

func (set *Set) serve(ctx context.Context, node backend.Node, u *unit) error {
	set.log.Info("service begins", "service", u.Name)
	if u.plugin == nil {
		node = healthNode{node, u}
	}
	err := u.serve.Serve(ctx, node)
	set.log.Info("service has ended", "service", u.Name)
	if err == nil {
		u.finished.Store(true)
		return nil
	}
	err = fmt.Errorf("%s: %w", u.Name, err)
	var told *backend.Ending
	if errors.As(context.Cause(ctx), &told) {
		set.mu.Lock()
		defer set.mu.Unlock()
		set.late = errors.Join(set.late, err)
	}
	return err
}

// Late returns the errors of services that could not end as they should when a backend.Ending
// told them to, as an ErrCut; nil if all did.
func (set *Set) Late() error {
	set.mu.Lock()
	defer set.mu.Unlock()
	if set.late == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrCut, set.late)
}

// Status has the status of each service.
func (set *Set) Status() (all []ServiceStatus) {
	for _, u := range set.units {
		all = append(all, u.status())
	}
	return all
}

// Watch adds the checks of services and the metrics of plugins to a snapshot.
func (set *Set) Watch(s *admin.Snapshot, services []ServiceStatus) {
	for _, service := range services {
		checkService(s, service)
	}
	for _, u := range set.units {
		if u.plugin != nil {
			MeasureService(s, u.Name, u.plugin.Stats())
		}
	}
}

var _ backend.Service = (*Set)(nil)

// errBuiltin says why a service cannot be reloaded.
var errBuiltin = errors.New("it is built in: restart the process to change it")

// A unit is one service of the daemon.
type unit struct {
	Service                   // mu guards its Settings and SettingsFile
	catalog  *catalog.Catalog // nil if it is not from one
	serve    backend.Service
	plugin   *plugin.Supervisor // nil if it is built in
	finished atomic.Bool        // it has done its work

	mu sync.Mutex
	// ran is the fingerprint of the running program and settings.
	ran string
	// trouble is the problem that a built-in service reports, nil if it is well.
	trouble error
}

// newUnit makes a service ready to run. temp is a directory for sockets.
func newUnit(c Config, s Service, temp string) (*unit, error) {
	u := &unit{Service: s}
	if s.Builtin != "" {
		return u, u.buildIn()
	}
	cfg := plugin.Config{
		Name: s.Name, Path: s.Path, Edit: func(text string) (string, error) { s := u.now(); return s.edit(text) }, MustStart: true,
		DrainLimit: time.Duration(c.DrainLimit), TempDir: temp,
	}
	if s.Plugin != "" {
		var err error
		if u.catalog, err = catalog.Open(c.Plugins); err != nil {
			return nil, missing(err)
		}
		cfg.Catalog, cfg.Entry = u.catalog, s.Plugin
	}
	var err error
	if u.plugin, err = plugin.New(cfg); err != nil {
		return nil, missing(err)
	}
	u.serve = u.plugin
	u.ran, err = u.print(&s)
	return u, err
}

// missing makes the error of a missing file an ErrConfig.
func missing(err error) error {
	if errors.Is(err, fs.ErrNotExist) && !errors.Is(err, ErrConfig) {
		return userfile.Mark(err, ErrConfig)
	}
	return err
}

// now returns the service with its present settings.
func (u *unit) now() Service {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.Service
}

func (u *unit) buildIn() error {
	settings, err := u.Service.edit("")
	if err != nil {
		return err
	}
	if u.serve, err = newBuiltin(u.Builtin, settings); err != nil {
		return fmt.Errorf("service %s: %w", u.Name, err)
	}
	return nil
}

// edit returns the settings for the service: those of its file, or else the given ones, with its
// single settings on top.
func (s *Service) edit(settings string) (string, error) {
	if s.SettingsFile != "" {
		text, err := s.readFile()
		if err != nil {
			return "", userfile.Mark(fmt.Errorf("settings of service %s, from %s: %w", s.Name, s.SettingsFile, err), ErrConfig)
		}
		settings = text
	}
	merged, err := strict.MergeText(settings, s.Settings)
	if err != nil {
		return "", userfile.Mark(fmt.Errorf("settings of service %s: %w", s.Name, err), ErrConfig)
	}
	return merged, nil
}

// readFile returns the text of the file with its settings, in whatever encoding an editor has
// saved it.
func (s *Service) readFile() (string, error) {
	b, err := userfile.Read(s.SettingsFile, maxFile, "file of settings")
	if err != nil {
		return "", err
	}
	text, err := userfile.TextOf(b)
	return string(text), err
}

// print returns a fingerprint of the program and settings that a reload would start. If it differs
// from ran, the service has changed.
func (u *unit) print(s *Service) (string, error) {
	if u.catalog == nil {
		sum, err := catalog.Sum(u.Path)
		if err != nil {
			return "", err
		}
		settings, err := s.edit("")
		return sum + settings, err
	}
	entry, err := u.catalog.Info(u.Plugin)
	if err != nil {
		return "", err
	}
	settings, err := u.catalog.Settings(entry)
	if err != nil {
		return "", err
	}
	settings, err = s.edit(settings)
	return fmt.Sprint(entry.SHA256, entry.NoTLS, entry.Limits, settings), err
}

// reload replaces the running process by one of the present program and settings.
func (u *unit) reload(ctx context.Context) error {
	if u.plugin == nil {
		return fmt.Errorf("service %s: %w", u.Name, errBuiltin)
	}
	s := u.now()
	next, err := u.print(&s)
	if err != nil {
		return err
	}
	if err := u.plugin.Reload(ctx); err != nil {
		return err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.ran = next
	return nil
}

// changed reports whether there is something new to run, with the settings of s.
func (u *unit) changed(s *Service) (bool, error) {
	if u.plugin == nil {
		was := u.now()
		before, _ := was.edit("")
		after, err := s.edit("")
		return before != after, err
	}
	now, err := u.print(s)
	u.mu.Lock()
	defer u.mu.Unlock()
	return now != u.ran, err
}

// set replaces the settings by those of s. The next reload uses them.
func (u *unit) set(s *Service) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.Settings, u.SettingsFile = s.Settings, s.SettingsFile
}

// A change is a reload of one service, with its new settings.
type change struct {
	*unit
	was, is Service
}

// Reload reads the certificate again, and reloads the services whose program or settings
// have changed; next has the settings. Either all of that is done or nothing: an error
// leaves everything as it was, but for a program that was replaced before another
// service's was refused.
func (d *Daemon) Reload(ctx context.Context, next Config) error {
	next, err := next.complete()
	if err != nil {
		return err
	}
	return d.set.Reload(ctx, next.Services, d.reloadCertificate)
}

// Reload reloads the services whose program or settings have changed; next has the
// settings, and is complete. Either all of that is done or nothing, as by Daemon.Reload:
// nothing if also fails, which is called once all new settings are known to be good.
func (set *Set) Reload(ctx context.Context, next []Service, also func() error) error {
	changes, err := set.changes(next)
	if err == nil {
		err = also()
	}
	if err != nil {
		return err
	}
	for i, c := range changes {
		if err := c.apply(ctx); err != nil {
			return errors.Join(err, undo(ctx, changes[:i]))
		}
	}
	return nil
}

// changes lists the services to reload, or returns why that is not possible.
func (set *Set) changes(next []Service) (all []change, err error) {
	if len(next) != len(set.units) {
		return nil, fmt.Errorf("%d services in place of %d: restart the process", len(next), len(set.units))
	}
	for i, u := range set.units {
		c := change{u, u.now(), next[i]}
		changed, err := u.changed(&c.is)
		switch {
		case err != nil:
			return nil, settingsError(err, i, &c.is)
		case changed && u.plugin == nil:
			return nil, strict.At(fmt.Errorf("service %s: %w", u.Name, errBuiltin), "service", i, "settings")
		case changed:
			all = append(all, c)
		}
	}
	return all, nil
}

// apply reloads the service with its new settings, or leaves it as it was.
func (c *change) apply(ctx context.Context) error {
	c.set(&c.is)
	err := c.reload(ctx)
	if err != nil {
		c.set(&c.was)
	}
	return err
}

// undo gives services their settings back, the last first.
func undo(ctx context.Context, changes []change) error {
	var errs []error
	for i := len(changes) - 1; i >= 0; i-- {
		c := change{changes[i].unit, changes[i].is, changes[i].was}
		if err := c.apply(ctx); err != nil {
			errs = append(errs, fmt.Errorf("go back to the old settings: %w", err))
		}
	}
	return errors.Join(errs...)
}
