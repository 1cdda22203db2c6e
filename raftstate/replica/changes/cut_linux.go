package changes

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/raftstate/replica/cutfile"
)

// maxMissed limits Result.Missed.
const maxMissed = 10

// Cut passes the differences between the directory and the store to emit, which must not keep them. All writers should be
// frozen; if it notices one that is not, it returns ErrUnsettled.
//
// After an error, discard the operations: the next cut finds those changes again. After a success with any, they must
// be finished and applied to the store before the next cut.
func (t *Tracker) Cut(emit func(cutfile.Op) error) (Result, error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.drainLocked()
	if err := t.checkRootLocked(); err != nil {
		return Result{}, err
	}
	t.checkSuspectsLocked()

	c := &cut{
		Tracker: t,
		todo:    t.backlog,
		sink:    emit,
		scanned: map[string]bool{},
		watched: map[int32]bool{},
		edits:   map[*file]*edit{},
	}
	t.backlog = backlog{}

	err := t.store.View(c.run)
	if err == nil {
		err = c.checkSettled()
	} else if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w: %w", err, ErrUnsettled)
	}
	if err != nil {
		c.undo()
		return Result{}, err
	}

	c.keep()
	return c.result, nil
}

// A cut is one call of Tracker.Cut, whose lock it holds. It first corrects the names, and then compares the files behind them.
type cut struct {
	*Tracker
	todo   backlog
	sink   func(cutfile.Op) error
	reader *cutfile.Reader
	result Result

	scanned map[string]bool // directories, present or past, below which everything has been handled
	watched map[int32]bool  // the watches that were found in those
	edits   map[*file]*edit
	order   []*file // the keys of edits

	lastFile uint64
	inPlace  int // the blocks of existing files that have changed
}

// An edit is the state of a file that a cut looks at.
type edit struct {
	before   file // its ID is 0 for a new file
	newNames []string
	// isReported means that events, or a ctime that they led to, have brought the file into the cut.
	isReported bool
}

func (c *cut) run(r *cutfile.Reader) error {
	c.reader = r
	c.lastFile = r.Head().LastFile
	if r.Head().Cuts < c.cuts {
		return fmt.Errorf("the previous cut of %s has not been applied", c.root.Name())
	}
	c.cuts = r.Head().Cuts

	if c.todo.hasArrivals {
		c.findLinked()
	}
	if err := c.visitAll(); err != nil {
		return err
	}

	for _, f := range c.order {
		if err := c.updateFile(f); err != nil {
			return err
		}
	}
	return nil
}

// findLinked adds the files that may have been reached through a name that no longer exists. A link changes the ctime.
func (c *cut) findLinked() {
	for _, f := range c.byID {
		if !c.isUnchangedLocked(os.Lstat(c.path(f.names[0]))) {
			c.todo.add(f.names[0], false)
		}
	}
}

func (c *cut) visitAll() error {
	if c.todo.isAudit || c.todo.names[cutfile.Top] {
		c.scanned[cutfile.Top] = true
		return c.scanDir(cutfile.Top)
	}

	for _, name := range slices.Sorted(maps.Keys(c.todo.names)) { // parents first
		if name == cutfile.Top || isBelow(name, c.scanned) {
			continue
		}
		if err := c.visitReported(name); err != nil {
			return err
		}
	}
	return nil
}

func (c *cut) emit(op cutfile.Op) error {
	c.result.Ops++
	return c.sink(op)
}

func (c *cut) noteMissed(name string) {
	if c.todo.isAudit && len(c.result.Missed) < maxMissed {
		c.result.Missed = append(c.result.Missed, name)
	}
}

// edit brings a file into the cut, through one of its names. It must be called before f is changed.
func (c *cut) edit(f *file, name string) *edit {
	e := c.edits[f]
	if e == nil {
		e = &edit{before: *f}
		f.names = slices.Clone(f.names)
		c.edits[f] = e
		c.order = append(c.order, f)
	}
	e.isReported = e.isReported || c.todo.covers(name)
	return e
}

// checkSettled returns an error if anything has changed since the cut began.
func (c *cut) checkSettled() error {
	for name := range c.suspects {
		info, err := os.Lstat(c.path(name))
		if err != nil || !info.Mode().IsRegular() {
			continue // an event has reported that
		}
		now := stampOf(info)
		if f := c.byInode[now.inode]; f != nil && f.stamp != now {
			c.backlog.add(name, false)
		}
	}

	c.drainLocked()
	if err := c.checkRootLocked(); err != nil {
		return err
	}
	if len(c.backlog.names) > 0 {
		return fmt.Errorf("%s: %w", c.root.Name(), ErrUnsettled)
	}
	return nil
}

// undo returns to the state of the previous cut, with everything in the backlog that this one has looked at.
func (c *cut) undo() {
	c.backlog.merge(c.todo)
	for f, e := range c.edits {
		if e.before.id == 0 {
			delete(c.byInode, f.stamp.inode)
			continue
		}
		*f = e.before
		f.isProven = false // it may have ceased to be a suspect
		c.backlog.add(f.names[0], false)
	}
}

// keep makes this cut the last one.
func (c *cut) keep() {
	if c.result.Ops > 0 {
		c.cuts++
	}

	for f, e := range c.edits {
		delete(c.byID, e.before.id)
		if len(f.names) > 0 {
			c.byID[f.id] = f
		} else if c.byInode[f.stamp.inode] == f {
			delete(c.byInode, f.stamp.inode)
		}
	}

	if len(c.scanned) > 0 {
		c.unwatchDeparted()
	}
}

// unwatchDeparted ends the watches of directories that have been moved out of the tree.
func (c *cut) unwatchDeparted() {
	for wd, dir := range c.watches {
		wasSought := c.scanned[dir] || isBelow(dir, c.scanned)
		if wasSought && !c.watched[wd] {
			_, _ = unix.InotifyRmWatch(c.inotify, uint32(wd)) // it fails if the directory has been deleted
			delete(c.watches, wd)
		}
	}
}
