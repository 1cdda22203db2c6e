package serviceset

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/cluster/reload"
	"github.com/onelease/onelease/cluster/reloadpb"
	"github.com/onelease/onelease/monitor/admin"
)

// ErrUnknownService means that no service has the given name.
var ErrUnknownService = errors.New("see onelease status --all")

// ReloadNamed replaces the process of a plugin, whether or not it has changed. A deployed one keeps its revision's program.
func (set *Set) ReloadNamed(ctx context.Context, name string) (ServiceStatus, error) {
	return set.change(ctx, name, (*unit).checkPlugin, (*plugin.Supervisor).ReloadFrom)
}

// RollBack is like ReloadNamed, but returns to the version before the configured one.
func (set *Set) RollBack(ctx context.Context, name string) (ServiceStatus, error) {
	rollback := func(s *plugin.Supervisor, ctx context.Context, _ plugin.Config) error { return s.Rollback(ctx) }
	return set.change(ctx, name, (*unit).checkRollback, rollback)
}

// change runs a Change that replaces the process of one plugin, unless check refuses that.
func (set *Set) change(ctx context.Context, name string, check func(*unit) error, method reloadMethod) (ServiceStatus, error) {
	if status, err := set.inspect(name, check, func(*unit) {}); err != nil { // without waiting for another Change
		return status, err
	}
	set.changeMu.Lock()
	c := set.newChange(Terms{})
	status, err := set.inspect(name, check, func(u *unit) { c.reloads = append(c.reloads, newPluginChange(u, u.snapshot(), method)) })
	if err == nil && set.group == nil {
		err = fmt.Errorf("reload plugin %s: %w", name, plugin.ErrNotServing)
	}
	if err != nil {
		return status, c.Abort(err)
	}
	err = c.run(ctx)
	status, _ = set.inspect(name, check, func(*unit) {}) // a held plugin has a new unit
	return status, err
}

// inspect calls f with the named plugin, unless check refuses that.
func (set *Set) inspect(name string, check func(*unit) error, f func(*unit)) (ServiceStatus, error) {
	for _, u := range set.current() {
		if u.Name != name {
			continue
		}
		err := check(u)
		if err == nil {
			f(u)
		}
		return u.status(), err
	}
	return ServiceStatus{}, fmt.Errorf("no service %q is running here: %w", name, ErrUnknownService)
}

// checkPlugin returns an error unless the service has a process to replace.
func (u *unit) checkPlugin() error {
	switch {
	case u.placeholder:
		return fmt.Errorf("service %s: %w", u.Name, u.Health())
	case u.linkedHealth != nil:
		return fmt.Errorf("service %s: %w", u.Name, errLinked)
	case u.plugin == nil:
		return fmt.Errorf("service %s: %w", u.Name, errBuiltin)
	}
	return nil
}

// checkRollback is like checkPlugin, but also refuses a plugin whose version only a revision may change.
func (u *unit) checkRollback() error {
	err := u.checkPlugin()
	if err == nil && u.snapshot().Deployed {
		return fmt.Errorf("service %s comes from a revision: return with onelease apply --rollback", u.Name)
	}
	return err
}

// ReloadPlugin carries out an order of a cluster's leader. It is a reload.Func.
func (set *Set) ReloadPlugin(ctx context.Context, order string) *reloadpb.Result {
	verb, name := reload.ParseOrder(order)
	switch verb {
	case reload.CheckMove:
		return resultOf(set.checkSendable())
	case reload.Date:
		return set.date()
	case reload.Flush:
		return resultOf(set.Flush(ctx))
	}

	var status ServiceStatus
	var err error
	result := &reloadpb.Result{}
	_, before := set.DescribeData()
	switch verb {
	case reload.Rollback:
		status, err = set.RollBack(ctx, name)
	case reload.Inspect:
		status, err = set.inspect(name, (*unit).checkRollback, func(u *unit) {
			result.RollbackSha256, _ = u.plugin.RollbackTarget() // a rollback reports why there is none
		})
	default:
		status, err = set.ReloadNamed(ctx, name)
	}

	_, copies := set.DescribeData()
	copies = slices.DeleteFunc(copies, func(line string) bool { return slices.Contains(before, line) })
	result.Copies = strings.Join(copies, "; ")

	running := slices.IndexFunc(status.Instances, func(i InstanceStatus) bool { return i.State == string(plugin.Running) })
	switch {
	case errors.Is(err, ErrUnknownService):
		result.Absent = true
	case err != nil:
		result.Error = err.Error()
	case status.StandsBy != "":
		result.StandsBy = status.StandsBy
		if u := set.pluginNamed(status.Name); u != nil {
			result.Sha256 = u.program()
		}
	case running < 0:
		result.Error = "the new process has exited"
	default:
		result.Version = status.Instances[running].Version
		result.Sha256 = status.Instances[running].SHA256
	}
	return result
}

func resultOf(err error) *reloadpb.Result {
	if err != nil {
		return &reloadpb.Result{Error: err.Error()}
	}
	return &reloadpb.Result{}
}

// checkVersion adds a failed check if a plugin's new version was refused.
func (u *unit) checkVersion(s *admin.Snapshot) {
	if reason := u.rolledBack(); reason != "" {
		s.Advise("version "+u.Name, false, "", "the last reload was rolled back: fix or revert the new version, and reload: "+reason)
	}
}

// stored returns the catalog of a stored revision's plugin, and its entry there.
func (s *Service) stored() (_ *catalog.Catalog, _ catalog.Entry, ok bool) {
	if s.Catalog == "" {
		return nil, catalog.Entry{}, false
	}
	plugins, err := catalog.Open(s.Catalog)
	if err != nil {
		return nil, catalog.Entry{}, false
	}
	entry, err := plugins.Info(s.Plugin.Value)
	return plugins, entry, err == nil
}

// ConfiguredProgram returns the checksum of the program that s names, or "".
func (set *Set) ConfiguredProgram(s Service) string {
	if _, entry, ok := s.stored(); ok {
		return strings.ToLower(entry.SHA256)
	}
	sum, _ := s.programSum() // a Change reports the error
	return sum
}

// RunningProgram returns the checksum of the program that runs under the name of s, or "".
func (set *Set) RunningProgram(s Service) string {
	u := set.pluginNamed(s.Name)
	if u == nil {
		return ""
	}
	for _, i := range u.plugin.Stats().Instances {
		if i.State == plugin.Running {
			return strings.ToLower(i.SHA256)
		}
	}
	return ""
}

// program returns the checksum of the plugin that runs, or else of the configured one.
func (u *unit) program() string {
	s := u.snapshot()
	if running := u.set.RunningProgram(s); running != "" {
		return running
	}
	return u.set.ConfiguredProgram(s)
}
