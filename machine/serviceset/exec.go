package serviceset

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/internal/userfile"
)

// ErrNotYet matches the refusal of Exec for a plugin that is starting, or whose first data has no machine yet.
var ErrNotYet = errors.New("the plugin is still starting")

// A toolStarter is the process of a plugin, as unitNode.Enter receives it.
type toolStarter interface {
	StartTool(ctx context.Context, args []string, stdio [3]*os.File) (wait func() (code int, err error), err error)
}

// Exec runs a program beside a plugin, with its variables and confinement, and returns the exit code. It refuses unless
// the plugin has the data that visitors use. The program is stopped when ctx is canceled, or the plugin stops.
func (set *Set) Exec(ctx context.Context, order BackupOrder, args []string, stdio [3]*os.File) (code int, err error) {
	u, err := set.orderedUnit(order)
	if err != nil {
		return 0, err
	}

	wait, err := u.startTool(ctx, order, args, stdio)
	if err == nil {
		code, err = wait()
	}
	if err != nil {
		return code, fmt.Errorf("service %s: %w", u.Name, err)
	}
	return code, nil
}

func (u *unit) startTool(ctx context.Context, order BackupOrder, args []string, stdio [3]*os.File) (wait func() (int, error), err error) {
	set := u.set
	switch {
	case u.placeholder:
		return nil, u.Health()
	case u.plugin == nil:
		return nil, errors.New("only a plugin or a command has a process of its own")
	case set.config.Dir == "":
		return nil, errors.New("the plugin has no state directory")
	case !syncs.IsClosed(set.serving):
		return nil, ErrNotYet
	case !set.changeMu.TryLock():
		return nil, errors.New("a release, a move or a backup is in progress: try again when it has finished")
	}
	defer set.changeMu.Unlock()

	if err := u.checkToolPlace(order); err != nil {
		return nil, err
	}
	if u.awaitsProcess() {
		return nil, ErrNotYet
	}
	return (*u.process.Load()).(toolStarter).StartTool(ctx, args, stdio)
}

// checkToolPlace returns an error unless the site will keep what a tool writes on this machine.
func (u *unit) checkToolPlace(order BackupOrder) error {
	if !u.isManaged() {
		return nil
	}

	err := u.checkLiveCopy(order)
	isUndecided := u.set.guard.verdictFor(u) != placed && order.Chosen == ""
	if isUndecided && (err == nil || err == errUnconfirmed) {
		return userfile.Mark(errNotPlaced, ErrNotYet)
	}
	return err
}

// awaitsProcess reports whether a plugin is about to run. One that has failed may be starting for ever.
func (u *unit) awaitsProcess() bool {
	exit := u.plugin.Stats().LastExit
	hasFailed := !exit.At.IsZero() && !exit.Planned
	return u.process.Load() == nil || (!u.hasProcess() && !hasFailed && !u.finished.Load())
}
