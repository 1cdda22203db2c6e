package changes

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io/fs"
	"os"
	"path"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/raftstate/replica/cutfile"
)

const (
	arrivals   = unix.IN_CREATE | unix.IN_MOVED_TO
	departures = unix.IN_DELETE | unix.IN_MOVED_FROM
	lossOfSelf = unix.IN_DELETE_SELF | unix.IN_MOVE_SELF
	watchMask  = unix.IN_OPEN | unix.IN_CLOSE_WRITE | unix.IN_MODIFY | unix.IN_ATTRIB | arrivals | departures | lossOfSelf |
		unix.IN_EXCL_UNLINK | unix.IN_ONLYDIR | unix.IN_DONT_FOLLOW

	eventBufferSize = 64 << 10
)

// A backlog is what the next cut must look at.
type backlog struct {
	// names may have changed. The value is true if everything below may have too.
	names map[string]bool
	// hasArrivals means that a name has appeared. It may have been a link to any file, and be gone again.
	hasArrivals bool
	// isAudit means that the cut trusts nothing.
	isAudit bool
}

func (b *backlog) add(name string, isDeep bool) {
	if b.names == nil {
		b.names = map[string]bool{}
	}
	b.names[name] = b.names[name] || isDeep
}

func (b *backlog) merge(other backlog) {
	for name, isDeep := range other.names {
		b.add(name, isDeep)
	}
	b.hasArrivals = b.hasArrivals || other.hasArrivals
	b.isAudit = b.isAudit || other.isAudit
}

// covers reports whether name is in the backlog, or lies below a deep name.
func (b *backlog) covers(name string) bool {
	_, isListed := b.names[name]
	return isListed || isBelow(name, b.names)
}

// isBelow reports whether a directory above name is true in dirs.
func isBelow(name string, dirs map[string]bool) bool {
	for name != cutfile.Top {
		name = path.Dir(name)
		if dirs[name] {
			return true
		}
	}
	return false
}

// watchLocked watches a directory, or notes the new name of one that is watched, and returns the watch's descriptor.
func (t *Tracker) watchLocked(dir string) (int32, error) {
	v, err := visibilityOf(t.path(dir))
	if err != nil {
		return 0, err
	}
	t.visibility = max(t.visibility, v)

	wd, err := unix.InotifyAddWatch(t.inotify, t.path(dir), watchMask)
	if err == unix.ENOSPC || err == unix.ENOMEM {
		return 0, fmt.Errorf("%s: %w", t.path(dir), ErrWatch)
	}
	if err != nil {
		return 0, &fs.PathError{Op: "watch", Path: t.path(dir), Err: err}
	}
	t.watches[int32(wd)] = dir
	return int32(wd), nil
}

// drainLocked handles the events that have been queued.
func (t *Tracker) drainLocked() {
	for t.err == nil {
		n, err := unix.Read(t.inotify, t.events)
		switch err {
		case nil:
		case unix.EINTR:
			continue
		case unix.EAGAIN:
			return
		default:
			t.err = os.NewSyscallError("read inotify", err)
			return
		}

		for b := t.events[:n]; len(b) > 0; {
			wd := int32(binary.NativeEndian.Uint32(b))
			mask := binary.NativeEndian.Uint32(b[4:])
			end := unix.SizeofInotifyEvent + binary.NativeEndian.Uint32(b[12:])
			t.handleLocked(wd, mask, bytes.TrimRight(b[unix.SizeofInotifyEvent:end], "\x00"))
			b = b[end:]
		}

		hadRoom := len(t.events)-n > unix.SizeofInotifyEvent+unix.NAME_MAX+1
		if hadRoom { // so the queue was empty; a busy program could otherwise keep this loop running
			return
		}
	}
}

func (t *Tracker) handleLocked(wd int32, mask uint32, base []byte) {
	if mask&unix.IN_Q_OVERFLOW != 0 {
		t.backlog.add(cutfile.Top, true)
		return
	}
	dir, isWatched := t.watches[wd]
	if !isWatched {
		return
	}
	if len(base) == 0 {
		t.handleSelfLocked(wd, mask, dir)
		return
	}

	name := path.Join(dir, string(base))
	switch {
	case mask&(arrivals|departures) != 0:
		t.backlog.add(name, true)
		t.backlog.add(dir, false) // for its time
		t.backlog.hasArrivals = t.backlog.hasArrivals || mask&arrivals != 0
	case mask&unix.IN_OPEN != 0:
		if mask&unix.IN_ISDIR == 0 {
			t.suspects[name] = struct{}{}
		}
	case mask&unix.IN_CLOSE_WRITE != 0:
		if t.visibility >= hidesStores {
			t.backlog.add(name, false)
		}
	default:
		t.backlog.add(name, false)
	}
}

// handleSelfLocked handles an event of a watched directory itself. Its parent reports the others too.
func (t *Tracker) handleSelfLocked(wd int32, mask uint32, dir string) {
	if mask&unix.IN_IGNORED != 0 {
		delete(t.watches, wd)
	}

	switch {
	case dir == cutfile.Top && mask&(lossOfSelf|unix.IN_UNMOUNT|unix.IN_IGNORED) != 0:
		t.err = fmt.Errorf("%s: %w", t.root.Name(), ErrVanished)
	case mask&unix.IN_UNMOUNT != 0:
		t.err = fmt.Errorf("%s: %w", t.path(dir), ErrVanished)
	}
}
