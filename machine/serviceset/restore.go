package serviceset

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/syncs"
)

// This file puts other data in the place of a plugin's. That is a release, so a refusal leaves the data as it was.

// A RestoreTarget describes a plugin whose data this machine may restore.
type RestoreTarget struct {
	Service string `json:"service"`
	// Deployed is as in Service.
	Deployed bool `json:"deployed,omitempty"`
	// Waits means that the site's live copy is lost, so that its plugins are stopped until a machine is chosen.
	Waits bool `json:"waits,omitempty"`
	// Others names the site's other plugins without unmanaged-data, except for those that still have their live data.
	Others []string `json:"others,omitempty"`
	// Named has the paths in the settings of all those plugins at which they may have had data.
	Named []string `json:"named,omitempty"`
}

// RestoreTarget fails unless this machine may restore the service's data. The order needs no Progress.
func (set *Set) RestoreTarget(order BackupOrder) (RestoreTarget, error) {
	u, err := set.restorable(order)
	if err != nil {
		return RestoreTarget{}, err
	}

	target := RestoreTarget{Service: u.Name, Deployed: u.snapshot().Deployed, Waits: u.awaitedData() != nil}
	for _, other := range set.current() {
		isSpared := target.Waits && other != u && other.isIntact.Load()
		if other.checkManaged() != nil || isSpared {
			continue
		}
		target.Named = append(target.Named, other.inventory().Places()[1:]...)
		if other != u {
			target.Others = append(target.Others, other.Name)
		}
	}
	return target, nil
}

func (set *Set) restorable(order BackupOrder) (*unit, error) {
	u, err := set.orderedUnit(order)
	if err != nil {
		return nil, err
	}

	err = u.checkManaged()
	switch {
	case err != nil:
	case !syncs.IsClosed(set.serving):
		err = errStarting
	case backend.DutyOf(set.group.node).Drained:
		err = fmt.Errorf(`this machine is drained, so it would not serve the data: first run "onelease undrain %s"`, order.Machine)
	case u.awaitedData() == nil:
		err = u.checkChosen(order)
	}
	if elsewhere, ok := errors.AsType[elsewhereError](err); ok && !u.snapshot().ReplicateData {
		err = fmt.Errorf(`%w; only if it is lost for good, give its data up with "onelease cluster remove %s"`, err, elsewhere.machine)
	}
	if err != nil {
		return nil, fmt.Errorf("restore service %s: %w", u.Name, err)
	}
	return u, nil
}

// A RestoreSource is a plugin's archive, or else the path or name of one of its copies.
type RestoreSource struct {
	Archive io.Reader
	Copy    string
}

// BeginRestore makes the service's next release start from the source. The caller must Close the result.
func (set *Set) BeginRestore(ctx context.Context, order BackupOrder, from RestoreSource) (*plugindata.Return, error) {
	u, err := set.restorable(order)
	if err != nil {
		return nil, err
	}
	if from.Archive == nil {
		return u.store().ReturnToCopy(from.Copy)
	}
	return u.store().ReturnToArchive(ctx, from.Archive)
}

// FinishRestore runs that release: of the running version, or with rollback of the one before. While the site waits for
// its data, it replaces only the files.
func (set *Set) FinishRestore(ctx context.Context, order BackupOrder, r *plugindata.Return, rollback bool) error {
	set.changeMu.Lock()
	u, err := set.restorable(order) // the transfer may have taken long
	switch {
	case err != nil, syncs.IsClosed(r.Done()): // another release may have used it
		set.changeMu.Unlock()
		return err
	case u.awaitedData() != nil:
		defer set.changeMu.Unlock()
		return u.restoreHeld(ctx, r)
	}

	c := set.newChange(Terms{})
	change := newPluginChange(u, u.snapshot(), nil)
	if rollback {
		change.method = func(s *plugin.Supervisor, ctx context.Context, _ plugin.Config) error { return s.Rollback(ctx) }
	}
	c.reloads = append(c.reloads, change)
	if err := c.run(ctx); err != nil {
		return err
	}
	if !syncs.IsClosed(r.Done()) {
		return errors.New("the plugin has not started on that data: see onelease status")
	}
	return nil
}

func (u *unit) restoreHeld(ctx context.Context, r *plugindata.Return) error {
	if len(u.plugin.Stats().Instances) > 0 { // it may still save
		return errors.New("the plugin is still stopping: try again")
	}
	if err := r.Apply(ctx, u.scope()); err != nil || u.set.replicator.agent == nil {
		return err
	}
	return u.set.replicator.agent.SetRestored(u.Name)
}
