package changes

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/raftstate/replica/cutfile"
)

// A Tracker follows one directory. It is safe for concurrent use; its methods wait for a running Cut.
type Tracker struct {
	store *cutfile.File
	root  *os.Root

	mu         sync.Mutex
	err        error // ends all cuts
	inotify    int
	events     []byte           // a buffer
	watches    map[int32]string // the directories by watch descriptor
	visibility visibility       // the worst of all watched directories
	backlog    backlog
	suspects   map[string]struct{} // names that have been opened, and may have writers
	byID       map[uint64]*file
	byInode    map[inodeKey]*file
	cuts       uint64 // Head.Cuts once the last cut has been applied
}

// A file is a regular file of the last cut.
type file struct {
	id    uint64
	names []string
	// stamp is as of the last comparison. isProven means that any change since then has changed it.
	stamp    stamp
	isProven bool
	// hashes are those of the stored content. A cut replaces them, and never changes them.
	hashes cutfile.Hashes
}

// Watch follows a directory with any content. Its first cut compares all of that with the store.
func Watch(dir string, store *cutfile.File) (*Tracker, error) { return watch(dir, store, false) }

// WatchCheckout follows a directory to which the store's last cut has just been checked out. No process may have opened
// anything in it since.
func WatchCheckout(dir string, store *cutfile.File) (*Tracker, error) { return watch(dir, store, true) }

func watch(dir string, store *cutfile.File, isCheckout bool) (*Tracker, error) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	inotify, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err != nil {
		root.Close()
		return nil, fmt.Errorf("%s: %w: %w", dir, err, ErrWatch)
	}

	t := &Tracker{
		store:    store,
		root:     root,
		inotify:  inotify,
		events:   make([]byte, eventBufferSize),
		watches:  map[int32]string{},
		suspects: map[string]struct{}{},
		byID:     map[uint64]*file{},
		byInode:  map[inodeKey]*file{},
	}
	if err := store.View(func(r *cutfile.Reader) error { return t.adopt(r, isCheckout) }); err != nil {
		t.Close()
		return nil, err
	}
	return t, nil
}

// adopt pairs the stored files with the inodes that have their names.
func (t *Tracker) adopt(r *cutfile.Reader, isCheckout bool) error {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.cuts = r.Head().Cuts
	if _, err := t.watchLocked(cutfile.Top); err != nil {
		return err
	}
	if !isCheckout {
		t.backlog.add(cutfile.Top, true)
	}

	return r.Walk(cutfile.Top, func(name string, n cutfile.Node) (err error) {
		switch {
		case n.File != 0:
			t.adoptFileLocked(name, n.File, isCheckout)
		case n.Mode.IsDir() && isCheckout:
			_, err = t.watchLocked(name)
		}
		return err
	})
}

func (t *Tracker) adoptFileLocked(name string, id uint64, isCheckout bool) {
	if f := t.byID[id]; f != nil {
		f.names = append(f.names, name)
		return
	}
	f := &file{id: id, names: []string{name}}
	t.byID[id] = f

	info, err := os.Lstat(t.path(name))
	if err == nil && info.Mode().IsRegular() && t.byInode[stampOf(info).inode] == nil {
		f.stamp = stampOf(info)
		f.isProven = isCheckout && awaitTick(f.stamp.ctime)
		t.byInode[f.stamp.inode] = f
	}
	if !f.isProven {
		t.backlog.add(name, false)
	}
}

func (t *Tracker) path(name string) string { return filepath.Join(t.root.Name(), name) }

// Changed reports whether anything may have changed since the last cut that has succeeded. It sees all writes that were
// finished before the call. Its cost is a system call, and another for each file that is open or was opened since Sweep.
func (t *Tracker) Changed() bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.drainLocked()
	if len(t.backlog.names) == 0 {
		t.checkSuspectsLocked()
	}
	return t.err != nil || len(t.backlog.names) > 0
}

// ComparesContent reports whether the file system hides stores into mappings. Changed is then true as long as a file is
// open for writing, and each cut reads all such files.
func (t *Tracker) ComparesContent() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.visibility >= hidesStores
}

// checkSuspectsLocked moves the suspects that may have changed to the backlog.
func (t *Tracker) checkSuspectsLocked() {
	if t.visibility >= hidesStores {
		t.sweepLocked()
		return
	}

	for name := range t.suspects {
		if !t.isUnchangedLocked(os.Lstat(t.path(name))) {
			t.convictLocked(name)
		}
	}
}

// isUnchangedLocked reports whether the result of a stat proves that a file is as in the last cut.
func (t *Tracker) isUnchangedLocked(info fs.FileInfo, err error) bool {
	if err != nil {
		return false
	}
	if !info.Mode().IsRegular() { // it has no content, and the rest causes events
		return true
	}

	now := stampOf(info)
	f := t.byInode[now.inode]
	return f != nil && f.isProven && f.stamp == now
}

func (t *Tracker) convictLocked(name string) {
	delete(t.suspects, name)
	t.backlog.add(name, false)
}

// Sweep stops following the files that have no writers, which keeps Changed cheap. Call it about each second.
func (t *Tracker) Sweep() {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.drainLocked()
	t.sweepLocked()
}

func (t *Tracker) sweepLocked() {
	if t.err != nil || len(t.suspects) == 0 {
		return
	}
	for _, name := range slices.Collect(maps.Keys(t.suspects)) {
		t.sweepNameLocked(name)
	}
	t.drainLocked() // a writer that has just left is known only by its IN_CLOSE_WRITE
}

func (t *Tracker) sweepNameLocked(name string) {
	info, err := os.Lstat(t.path(name))
	if !t.isUnchangedLocked(info, err) {
		t.convictLocked(name)
		return
	}
	if !info.Mode().IsRegular() { // opening a pipe would wake its writer
		delete(t.suspects, name)
		return
	}

	f, mayBeWritten, err := t.openLocked(name)
	if err != nil {
		t.convictLocked(name)
		return
	}
	defer f.Close()

	isHidden := mayBeWritten && t.visibility >= hidesStores
	if isHidden || !t.isUnchangedLocked(f.Stat()) {
		t.convictLocked(name)
	}
}

// openLocked opens a regular file, and reports whether it may be written without a further event. Exactly then its name
// is a suspect afterwards. The caller must read the ctime after this call.
//
// The order makes it needless to tell our own IN_OPEN from others: a writer whose event was consumed is either noticed by
// the lease, or has left, and then its writes show in the ctime.
func (t *Tracker) openLocked(name string) (f *os.File, mayBeWritten bool, err error) {
	f, err = t.root.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, false, err
	}
	info, err := f.Stat()
	if err != nil {
		f.Close()
		return nil, false, err
	}
	t.drainLocked()

	known := t.byInode[stampOf(info).inode]
	hasUnwatchedName := known == nil || linksOf(info) > len(known.names)
	if hasUnwatchedName || hasWriter(f) {
		t.suspects[name] = struct{}{}
		return f, true, nil
	}
	delete(t.suspects, name)
	return f, false, nil
}

// Audit makes the next cut compare everything, whatever the events and the ctimes say. See Result.Missed.
func (t *Tracker) Audit() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.backlog.isAudit = true
}

// checkRootLocked returns the error that ends all cuts, if there is one.
func (t *Tracker) checkRootLocked() error {
	if t.err != nil {
		return t.err
	}
	opened, err := t.root.Lstat(cutfile.Top)
	if err != nil {
		return err
	}

	named, err := os.Lstat(t.root.Name())
	if errors.Is(err, fs.ErrNotExist) || (err == nil && !os.SameFile(opened, named)) {
		t.err = fmt.Errorf("%s: %w", t.root.Name(), ErrVanished)
		return t.err
	}
	return err
}

// Close ends the watches. Afterwards Changed is true, and Cut fails.
func (t *Tracker) Close() error {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.err == fs.ErrClosed {
		return nil
	}
	t.err = fs.ErrClosed
	return errors.Join(unix.Close(t.inotify), t.root.Close())
}
