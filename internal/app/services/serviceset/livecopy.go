package serviceset

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/lib/atomicfile"
	"github.com/onelease/onelease/internal/lib/plugindata"
	"github.com/onelease/onelease/internal/lib/retry"
	"github.com/onelease/onelease/internal/lib/syncutil"
	"github.com/onelease/onelease/internal/lib/userfile"
	"github.com/onelease/onelease/internal/ownrouter/fence"
)

// While a site's live copy is lost, its plugins run on no machine. They can then neither create files that look like
// data, nor overwrite what the operator copies, and they read that when a machine is chosen.
//
//	              the live copy is lost
//	running <=============================> held
//	               a machine is chosen

// notLiveFile, in a site's directory, means that its plugins' files are not the live copy's data.
const notLiveFile = "not-live"

const holdPollInterval = 50 * time.Millisecond

// A dataGuard is the fence.DataGuard of a Set.
type dataGuard struct {
	set      *Set
	informed chan struct{}          // closed once Follow has been called; nil without GuardData
	command  atomic.Pointer[string] // fence.LiveCopy.Command; nil unless the plugins are held

	// Only Follow changes these.
	brought   int         // the directories that had data before any service started
	place     fence.Place // the last one before a loss
	wasChosen bool        // the plugins may have visitors' writes in memory
	isMarked  bool        // notLiveFile exists
}

// GuardData is site.Spec.GuardData. It must be called before Serve.
func (set *Set) GuardData() fence.DataGuard {
	g := &set.guard
	g.set = set
	g.informed = make(chan struct{})
	for _, data := range plugindata.InSite(set.config.Dir) {
		if containsFile(data, maxSearchDepth) {
			g.brought++
		}
	}
	g.isMarked = userfile.Exists(g.markPath())
	return g
}

// maxSearchDepth ends a loop of links.
const maxSearchDepth = 12

// containsFile reports whether a directory has more than empty folders, such as a new volume's lost+found.
func containsFile(dir string, depth int) bool {
	entries, _ := os.ReadDir(dir) // the plugin could not read it either
	return depth > 0 && slices.ContainsFunc(entries, func(entry os.DirEntry) bool {
		path := filepath.Join(dir, entry.Name())
		info, err := os.Stat(path)
		if err != nil {
			return false
		}
		if info.IsDir() {
			return containsFile(path, depth-1)
		}
		return info.Mode().IsRegular()
	})
}

func (g *dataGuard) markPath() string { return filepath.Join(g.set.config.Dir, notLiveFile) }

// isManagedPlugin reports whether u is a plugin whose files would need care.
func (u *unit) isManagedPlugin() bool {
	return u.Builtin == "" && !u.set.linked && !u.snapshot().UnmanagedData
}

func (g *dataGuard) hasPlugins() bool {
	return slices.ContainsFunc(g.set.current(), (*unit).isManagedPlugin)
}

// awaitLeader delays the start of plugins that may have to be held. Those of a live copy or its listed standbys
// restart without a leader.
func (g *dataGuard) awaitLeader(ctx context.Context) {
	if g.informed == nil || !g.hasPlugins() {
		return
	}
	isNew := func(u *unit) bool { return u.isManagedPlugin() && !g.set.dirOf(u.Name).HasRun() }
	if userfile.Exists(g.markPath()) || slices.ContainsFunc(g.set.current(), isNew) {
		select {
		case <-g.informed:
		case <-ctx.Done():
		}
	}
}

// Follow implements fence.DataGuard.
func (g *dataGuard) Follow(live fence.LiveCopy) (report fence.DataReport) {
	if !syncutil.IsClosed(g.informed) {
		defer close(g.informed)
	}
	if live.Place == fence.Lost {
		return g.followLoss(live)
	}

	g.place = live.Place
	g.command.Store(nil)
	g.mark(live.Place == fence.Elsewhere && (g.set.linked || g.hasPlugins()))
	if live.Place == fence.Here {
		g.wasChosen = true
		report.Directories = new(uint32(len(g.set.ServicesWithData())))
	}
	return report
}

func (g *dataGuard) followLoss(live fence.LiveCopy) fence.DataReport {
	needed := g.neededDirectories(live)
	hasSurvived := g.place == fence.Here // only the balancers were restored
	if needed == 0 || hasSurvived {
		return fence.DataReport{Prepared: true}
	}

	isListedStandby := g.place == fence.Shared
	hasBroughtData := g.place == fence.Unknown && !g.isMarked && g.brought >= needed
	lacksData := !isListedStandby && !hasBroughtData
	g.mark(lacksData)
	if g.command.Swap(&live.Command) == nil && lacksData {
		g.set.log.Warn("live copy is lost; waiting for its data", "dir", plugindata.ServicesDir(g.set.config.Dir), "then", live.Command)
	}
	return fence.DataReport{Prepared: g.stopPlugins(), LacksData: lacksData}
}

// neededDirectories returns how many services had data in a lost copy. Release 0.8 did not count them, so any plugin
// may have had some.
func (g *dataGuard) neededDirectories(live fence.LiveCopy) int {
	switch {
	case live.Directories != nil:
		return int(*live.Directories)
	case g.hasPlugins():
		return 1
	}
	return 0
}

// mark creates or removes notLiveFile. After a failure, which the check of the disk reports, the next call tries again.
func (g *dataGuard) mark(wanted bool) {
	switch {
	case wanted == g.isMarked:
	case wanted:
		g.isMarked = atomicfile.Replace(g.markPath(), nil, 0o600) == nil
	default:
		g.isMarked = os.RemoveAll(g.markPath()) != nil
	}
}

// stopPlugins begins to stop the plugins, and reports whether all have stopped.
func (g *dataGuard) stopPlugins() (stopped bool) {
	cause := fence.ErrDataAwaited
	if g.wasChosen {
		cause = context.Canceled // which lets them save
	}
	stopped = true
	for _, u := range g.set.current() {
		if hold := u.hold.Load(); hold != nil && u.isManagedPlugin() {
			(*hold)(cause)
			stopped = false
		}
	}
	return stopped
}

// awaitedData returns what the operator must do for a service whose live copy is lost, or nil.
func (u *unit) awaitedData() error {
	command := u.set.guard.command.Load()
	switch {
	case command == nil:
		return nil
	case u.set.linked:
		return fmt.Errorf("%w: stop the program, put the data in %s, start it, and run %q", fence.ErrDataAwaited, u.set.dirOf(u.Name).Data(), *command)
	case u.isManagedPlugin():
		return fmt.Errorf("%w: put it in %s, and run %q", fence.ErrDataAwaited, u.set.dirOf(u.Name).Data(), *command)
	}
	return nil
}

// servePlugin runs a plugin whenever it is not held.
func (u *unit) servePlugin(ctx context.Context, node backend.Node) error {
	for {
		if err := u.serveUntilHeld(ctx, node); !errors.Is(err, fence.ErrDataAwaited) {
			return err
		}
		_ = os.MkdirAll(u.set.dirOf(u.Name).Data(), 0o700) // for the operator's copy; a start reports the error
		for u.awaitedData() != nil {
			if !retry.Sleep(ctx, holdPollInterval) {
				return nil
			}
		}
	}
}

func (u *unit) serveUntilHeld(ctx context.Context, node backend.Node) error {
	running, hold := context.WithCancelCause(ctx)
	defer hold(nil)
	u.hold.Store(&hold)
	defer u.hold.Store(nil)
	if err := u.awaitedData(); err != nil {
		return err
	}

	err := u.impl.Serve(running, node)
	if running.Err() != nil && ctx.Err() == nil {
		return fence.ErrDataAwaited
	}
	return err
}

// checkHeld refuses to try a plugin that may not run, or to remove it: the site would stay down.
func (c *Change) checkHeld() error {
	for _, u := range append(c.outgoing(), c.added...) {
		if err := u.awaitedData(); err != nil && !c.terms.Force {
			return fmt.Errorf("service %s: %w", u.Name, err)
		}
	}
	return nil
}

var _ fence.DataGuard = (*dataGuard)(nil)
