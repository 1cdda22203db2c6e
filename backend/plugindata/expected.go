package plugindata

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/confine"
	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/internal/userfile"
)

// An unmounted volume looks like a new directory. This file therefore records where a service has had files. The record
// follows the files only while the service runs, so whatever vanishes at any other time is missed at the next start.

// ErrVanished matches the refusal to start a service without its data.
var ErrVanished = errors.New("the data has vanished")

const (
	// expectedName is the record. It lists dataName, the parts below that, and absolute named paths, separated by NUL bytes.
	expectedName = "has-data"
	// watchInterval is the interval at which the record follows a linked service's files.
	watchInterval = 2 * time.Second
)

// readList returns the entries of a file that separates them by NUL bytes. A missing file has none.
func readList(path string) []string {
	list, _ := os.ReadFile(path)
	return strings.FieldsFunc(string(list), func(r rune) bool { return r == 0 })
}

func writeList(path string, entries []string) error {
	return atomicfile.Replace(path, []byte(strings.Join(entries, "\x00")), 0o600)
}

// expected returns the entries of the record.
func (d *Store) expected() []string {
	if d.dir == "" {
		return nil
	}
	return readList(d.path(expectedName))
}

func (d *Store) setExpected(entries []string) error {
	slices.Sort(entries)
	entries = slices.Compact(entries)
	switch {
	case d.dir == "", slices.Equal(entries, d.expected()):
		return nil
	case len(entries) == 0:
		return atomicfile.RemoveIfExists(d.path(expectedName))
	}

	if err := os.MkdirAll(d.dir, 0o700); err != nil {
		return err
	}
	return writeList(d.path(expectedName), entries)
}

// placeOf returns the path for an entry of the record.
func (d *Store) placeOf(entry string) string {
	if filepath.IsAbs(entry) {
		return entry
	}
	return d.path(entry)
}

// noteParts remembers the links and mounts through which the state directory has files elsewhere. Those can vanish
// while its other files stay. Finding them takes a walk, so a Watch uses the latest result.
func (inv Inventory) noteParts(c *Contents) {
	paths := slices.Clone(c.Tree.Mounts)
	for _, folder := range c.Folders {
		if confine.IsLasting(inv.hidden(), folder.Path) {
			paths = append(paths, folder.Link)
		}
	}
	for _, link := range c.Links {
		if confine.IsLasting(inv.hidden(), link.Target) {
			paths = append(paths, link.Path)
		}
	}

	var parts []string
	for _, path := range paths {
		if part := c.partAt(path); part != "" {
			parts = append(parts, part)
		}
	}
	inv.store.parts.Store(&parts)
}

// partAt returns the record's entry for a path in the state directory, or "".
func (c *Contents) partAt(path string) string {
	if name, isInside := strings.CutPrefix(path, c.data+"/"); isInside {
		return filepath.Join(dataName, name)
	}
	return ""
}

// knownParts returns the result of noteParts, or else the parts that the record has.
func (d *Store) knownParts() []string {
	if parts := d.parts.Load(); parts != nil {
		return *parts
	}
	return slices.DeleteFunc(d.expected(), func(entry string) bool { return !isPart(entry) })
}

// heldData resolves the place of an entry, if the record has that. Otherwise it returns "". A place with data stays one
// if the service can no longer write there, as on a disk that has failed. Only the operator's chmod a-w ends that.
func (d *Store) heldData(entry string) string {
	if !slices.Contains(d.expected(), entry) {
		return ""
	}
	if info, err := os.Stat(d.placeOf(entry)); err == nil && info.Mode().Perm()&0o222 == 0 {
		return ""
	}

	path, _ := filepath.EvalSymlinks(d.placeOf(entry)) // a missing one has vanished
	return path
}

func isPart(entry string) bool { return strings.HasPrefix(entry, dataName+"/") }

// ExpectData records that the service has had files in its state directory. It then does not start until files are
// there, or the operator removes the record.
func (d *Store) ExpectData() error { return d.setExpected(append(d.expected(), dataName)) }

// ExpectNamedData is like ExpectData, for absolute paths that a plugin's settings name.
func (d *Store) ExpectNamedData(named []string) error {
	return d.setExpected(append(d.expected(), named...))
}

// ForgetData removes the record, so that the service starts with whatever files it has.
func (d *Store) ForgetData() error { return d.setExpected(nil) }

// CheckData returns an ErrVanished if the state directory, or a link or a mount in it, has lost all of its files since the service last ran.
func (d *Store) CheckData() error { return d.checkExpected(dataName) }

func (d *Store) checkExpected(entries ...string) error {
	if d.has(undoName) { // Restore comes first
		return nil
	}
	for _, entry := range d.expected() {
		place := d.placeOf(entry)
		isWanted := slices.Contains(entries, entry)
		if isPart(entry) { // the operator may remove its link or its mount point
			isWanted = slices.Contains(entries, dataName) && d.has(entry)
		}
		if !isWanted || containsFile(place) {
			continue
		}

		remedy := "remove " + d.path(expectedName)
		if dir := filepath.Dir(place); !userfile.Exists(dir) {
			remedy += ", and create " + dir + " for Onelease's user"
		}
		return fmt.Errorf("%w from %s: mount its volume, or put the data back; to start without it, %s", ErrVanished, place, remedy)
	}
	return nil
}

// A Watch makes the record follow the files of a running service. It is not safe for concurrent use.
type Watch struct {
	dir *Store
	// seen describes each entry's place as it was when it last had files.
	seen map[string]fs.FileInfo
}

// Watch returns a Watch for d.
func (d *Store) Watch() *Watch { return &Watch{dir: d, seen: map[string]fs.FileInfo{}} }

// Update records whether the state directory and the confirmed version's named paths have files. It must be called only
// while the service runs, and at its exit: a deletion then counts as the service's own.
func (w *Watch) Update(scope Scope) error {
	inv := w.dir.Inventory(scope)
	watched := append([]string{dataName}, w.dir.knownParts()...)
	for name, path := range inv.savableAmong(w.dir.NamedPaths()) {
		if confine.IsLasting(inv.hidden(), path) {
			watched = append(watched, name)
		}
	}

	var entries []string
	for _, entry := range watched {
		place := w.dir.placeOf(entry)
		if info, err := os.Stat(place); err == nil && containsFile(place) {
			w.seen[entry] = info
			entries = append(entries, entry)
		}
	}
	for _, entry := range w.dir.expected() {
		if w.hasLostDisk(entry) {
			entries = append(entries, entry)
		}
	}
	return w.dir.setExpected(entries)
}

// hasLostDisk reports whether an entry's place is now on another file system than its files were, as after an unmount.
func (w *Watch) hasLostDisk(entry string) bool {
	before := w.seen[entry]
	if before == nil {
		return false
	}

	for path := w.dir.placeOf(entry); ; path = filepath.Dir(path) {
		now, err := os.Stat(path)
		if err == nil {
			return !dircopy.SameDisk(before, now)
		}
		if !errors.Is(err, fs.ErrNotExist) || path == filepath.Dir(path) {
			return true
		}
	}
}
