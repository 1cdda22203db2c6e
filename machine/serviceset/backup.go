package serviceset

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/plugins/site/secretfile"
)

// ErrChanging refuses a backup while the data may belong to a version on trial.
var ErrChanging = errors.New("a deployment or a reload is in progress: try again when it has finished")

var errStarting = errors.New("the services are still starting: try again later")

// A BackupOrder says which data to back up, or to restore.
type BackupOrder struct {
	Service string
	// Machine is the name of this machine, and Chosen that of the one with the site's live copy, if there is any.
	Machine, Chosen string
	// Progress is called with the bytes that have been copied, and their expected total. It must not block.
	Progress func(copied, total int64)
}

// A Stock says where a service with managed data keeps that on this machine.
type Stock struct {
	Service string `json:"service"`
	// Program is the checksum of the plugin that runs, or else of the configured one.
	Program string `json:"program,omitempty"`
	// HasState means that the state directory has data, or should have.
	HasState bool `json:"has_state,omitempty"`
	// Named is the result of plugindata.Inventory.Named.
	Named []string `json:"named,omitempty"`
}

// HasData reports whether a backup must cover the service.
func (s Stock) HasData() bool { return s.HasState || len(s.Named) > 0 }

// Stocks describes the plugins without unmanaged-data, or the linked program.
func (set *Set) Stocks() (stocks []Stock) {
	for _, u := range set.managed() {
		inventory := u.inventory()
		stocks = append(stocks, Stock{Service: u.Name, Program: u.program(), HasState: inventory.HasState(), Named: inventory.Named()})
	}
	return stocks
}

// A backupTaker is the process of a plugin, as unitNode.Enter receives it.
type backupTaker interface {
	BackUp(ctx context.Context, b *plugindata.Backup, progress func(bytes int64)) error
	Flush(ctx context.Context) error
}

// BackUp stops a plugin, copies its data, and starts it again. A Change, or the backup of another service, waits
// meanwhile. The caller must Close the result.
func (set *Set) BackUp(ctx context.Context, order BackupOrder) (*plugindata.Backup, error) {
	u, err := set.orderedUnit(order)
	if err != nil {
		return nil, err
	}

	var b *plugindata.Backup
	err = u.flush(ctx)
	if err == nil {
		b, err = u.backUp(ctx, order)
	}
	if errors.Is(err, plugin.ErrNotServing) {
		err = errors.New("the plugin has stopped, or is stopping")
	}
	if err != nil {
		return nil, fmt.Errorf("back up service %s: %w", order.Service, err)
	}
	return b, nil
}

func (set *Set) orderedUnit(order BackupOrder) (*unit, error) {
	units := set.current()
	at := slices.IndexFunc(units, func(u *unit) bool { return u.Name == order.Service })
	if at < 0 {
		return nil, userfile.Mark(fmt.Errorf("no service %q is running here: see onelease status --all", order.Service), ErrUnknownService)
	}
	return units[at], nil
}

func (u *unit) backUp(ctx context.Context, order BackupOrder) (*plugindata.Backup, error) {
	if u.isInBackup.Swap(true) { // a queue would keep the visitors waiting
		return nil, errors.New("another backup is copying its data: try again when it has finished")
	}
	defer u.isInBackup.Store(false)

	set := u.set
	if !syncs.IsClosed(set.serving) {
		return nil, errStarting
	}
	set.backupMu.Lock()
	defer set.backupMu.Unlock()
	if !set.changeMu.TryLock() {
		return nil, ErrChanging
	}
	defer set.changeMu.Unlock()

	if err := u.checkManaged(); err != nil {
		return nil, err
	}
	if err := u.checkLive(order); err != nil {
		return nil, err
	}

	b, err := u.copyData(ctx, order.Progress)
	if err != nil {
		set.ages.failedBackup.Store(&failedBackup{time.Now(), "The backup of " + u.Name + " failed: " + err.Error()})
	}
	return b, err
}

// checkManaged returns an error unless Onelease can stop all writes to the service's data.
func (u *unit) checkManaged() error {
	switch {
	case u.set.linked:
		return fmt.Errorf("the service is linked into its program: stop that, and copy %s", u.store().Data())
	case u.Builtin != "":
		return errors.New("a built-in service has no managed data")
	case u.snapshot().UnmanagedData:
		return errors.New("the service has unmanaged-data: use its database's own backup, or remove that setting")
	case u.placeholder:
		return u.Health()
	}
	return nil
}

// checkLive returns an error unless the plugin has the data that visitors use. The caller must hold set.changeMu.
func (u *unit) checkLive(order BackupOrder) error {
	if err := u.checkLiveCopy(order); err != nil {
		return err
	}

	switch {
	case u.process.Load() == nil:
		return errStarting
	case !u.inventory().HasState():
		return errors.New("the plugin has no data in its state directory, and files elsewhere get no backup")
	}
	return nil
}

// checkLiveCopy returns an error if another machine has the site's data, or none has.
func (u *unit) checkLiveCopy(order BackupOrder) error {
	if err := u.awaitedData(); err != nil {
		return err
	}

	// Only a command takes data from its machine, so that can use it without a leader.
	isPlacedHere := order.Chosen != "" && order.Chosen == order.Machine && u.set.HasLiveData()
	if err := u.checkChosen(order); err != nil && !(isPlacedHere && err == errUnconfirmed) {
		return err
	}
	return nil
}

// checkChosen returns an error unless this machine serves the site.
func (u *unit) checkChosen(order BackupOrder) error {
	g := u.set.group
	switch {
	case g.ctx.Err() != nil, !slices.Contains(u.set.current(), u):
		return plugin.ErrNotServing
	case backend.DutyOf(g.node).Chosen:
		return nil
	case order.Chosen != "" && order.Chosen != order.Machine:
		return elsewhereError{order.Chosen}
	}
	return errUnconfirmed
}

// An elsewhereError names the machine that has the live copy.
type elsewhereError struct{ machine string }

func (e elsewhereError) Error() string {
	return "machine " + e.machine + " has the live copy: run the command there"
}

var errUnconfirmed = errors.New("no leader confirms that this machine has the live copy: see onelease status --all")

func (u *unit) copyData(ctx context.Context, progress func(copied, total int64)) (*plugindata.Backup, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(u.set.group.ctx, func() { cancel(plugin.ErrNotServing) })()

	b, err := u.store().PlanBackup(ctx, u.scope(), secretfile.OwnKind)
	if err != nil {
		return nil, err
	}

	expected := b.Bytes
	report := func(copied int64) { progress(copied, max(copied, expected)) }
	report(0)
	if err := (*u.process.Load()).(backupTaker).BackUp(ctx, b, report); err != nil {
		b.Close()
		return nil, err
	}
	return b, nil
}
