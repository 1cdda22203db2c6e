package dircopy

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/userfile"
)

// Revert makes a directory equal to its copy, without replacing the directory or any that both have. It moves the entries
// that differ into aside, and touches no other. The copy stays as it is, so Revert can be repeated after a crash.
func Revert(dir, copy, aside string) error {
	r := reversion{dir: dir, copy: copy, aside: aside, Copier: New(context.Background(), nil)}
	if err := errors.Join(r.compare("."), os.MkdirAll(aside, 0o700)); err != nil {
		return err
	}
	if err := r.apply(); err != nil {
		return err
	}
	return Sync(dir)
}

// RevertEntries is like Revert, for some entries of a directory. It neither reads nor changes the others.
func RevertEntries(dir, copy, aside string, names []string) error {
	r := reversion{dir: dir, copy: copy, aside: aside, Copier: New(context.Background(), nil)}
	if err := r.compareEntries(".", names); err != nil {
		return err
	}
	if err := r.apply(); err != nil {
		return err
	}

	for _, name := range names {
		if err := Sync(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	if !isReadable(dir) {
		return nil
	}
	return atomicfile.Sync(dir)
}

// apply replaces the entries that differ.
func (r *reversion) apply() error {
	for _, name := range r.changed {
		if err := r.setAside(name); err != nil {
			return err
		}
	}
	if err := Sync(r.aside); err != nil {
		return err
	}
	r.Copier = New(context.Background(), nil) // it must not link to the displaced files
	for _, name := range r.changed {
		if err := r.replace(name); err != nil {
			return err
		}
	}
	for _, name := range r.opened {
		r.resetDir(name)
	}
	return nil
}

// resetDir gives a directory the Attributes and the mode of its copy, unless it is another user's.
func (r *reversion) resetDir(name string) {
	path, pathOfCopy := filepath.Join(r.dir, name), filepath.Join(r.copy, name)
	is, err := os.Lstat(path)
	was, copyErr := os.Lstat(pathOfCopy)
	if err != nil || copyErr != nil {
		return
	}

	if attributes, err := attributesAt(pathOfCopy); err == nil {
		_ = attributes.applyTo(os.OpenFile, path)
	}
	if (is.Mode()^was.Mode())&^fs.ModeSetgid != 0 { // SetMode may have denied that bit to the copy, and would clear it here
		_ = SetMode(os.Chmod, path, was.Mode()&modeBits)
	}
}

// A reversion is the state of Revert. Its names are relative to the three directories.
type reversion struct {
	*Copier
	dir, copy, aside string
	changed          []string
	opened           []string // the directories whose mode must be set, the deepest first
}

// compare finds the entries of a directory that differ from its copy.
func (r *reversion) compare(parent string) error {
	dir, copy := filepath.Join(r.dir, parent), filepath.Join(r.copy, parent)
	info, err := os.Lstat(dir)
	if err != nil {
		return err
	}
	if info.Mode().Perm()&0o700 != 0o700 {
		_ = SetMode(os.Chmod, dir, info.Mode()|0o700) // if that is needed, a later step fails
	}
	defer func() { r.opened = append(r.opened, parent) }()

	names, err := namesIn(dir, copy)
	if err != nil {
		return err
	}
	return r.compareEntries(parent, names)
}

// compareEntries is like compare, for some entries of a directory.
func (r *reversion) compareEntries(parent string, names []string) (err error) {
	for _, name := range names {
		path, pathOfCopy := filepath.Join(r.dir, parent, name), filepath.Join(r.copy, parent, name)
		is, _ := os.Lstat(path) // nil if it is missing
		was, _ := os.Lstat(pathOfCopy)
		switch {
		case is == nil && was == nil:
		case isLeftAlone(path, is, parent), isLeftAlone(pathOfCopy, was, parent):
		case is != nil && was != nil && is.IsDir() && was.IsDir():
			err = errors.Join(err, r.compare(filepath.Join(parent, name)))
		case is == nil, was == nil, !isEqual(path, pathOfCopy, is, was):
			r.changed = append(r.changed, filepath.Join(parent, name))
		}
	}
	return err
}

// isLeftAlone reports whether Revert must not touch an entry, which may be missing. The plugin cannot have created
// another user's file.
func isLeftAlone(path string, info fs.FileInfo, parent string) bool {
	if info == nil {
		return false
	}
	kind := KindOf(path, info, parent == ".")
	return kind == Foreign || (kind == Unreadable && !IsOwn(info))
}

// namesIn returns the names that any of the directories has.
func namesIn(dirs ...string) (names []string, _ error) {
	for _, dir := range dirs {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return nil, err
		}
		for _, entry := range entries {
			names = append(names, entry.Name())
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// isEqual compares the content, since a write through a mapping need not change a file's time.
func isEqual(a, b string, infoA, infoB fs.FileInfo) bool {
	const compared = fs.ModeType | fs.ModePerm
	if infoA.Mode()&compared != infoB.Mode()&compared || infoA.Size() != infoB.Size() {
		return false
	}
	x, errX := digest(a, infoA)
	y, errY := digest(b, infoB)
	return errX == nil && errY == nil && bytes.Equal(x, y)
}

func digest(path string, info fs.FileInfo) ([]byte, error) {
	if info.Mode().Type() == fs.ModeSymlink {
		target, err := os.Readlink(path)
		return []byte(target), err
	}
	if !info.Mode().IsRegular() {
		return nil, nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	attributes, err := ReadAttributes(f)
	if err != nil {
		return nil, err
	}
	hash := sha256.New()
	fmt.Fprintf(hash, "%q", attributes)
	err = ReadBlocks(f, info.Size(), make([]byte, 4*BlockSize), func(offset int64, block []byte) error {
		fmt.Fprintln(hash, offset)
		hash.Write(block)
		return nil
	})
	return hash.Sum(nil), err
}

// setAside moves an entry into r.aside, or copies it if that is another file system. If there is no room, the entry
// gets a reserved name where it is.
func (r *reversion) setAside(name string) error {
	from, to := filepath.Join(r.dir, name), filepath.Join(r.aside, name)
	if !userfile.Exists(from) {
		return nil
	}
	if os.MkdirAll(filepath.Dir(to), 0o700) == nil {
		if os.Rename(from, to) == nil || r.copyBelowTop(to, from) == nil {
			return nil
		}
	}
	_ = Remove(to) // it is incomplete
	inPlace, err := os.MkdirTemp(filepath.Dir(from), Reserved+"displaced-")
	if err != nil {
		return err
	}
	return os.Rename(from, filepath.Join(inPlace, filepath.Base(from)))
}

// replace gives an entry that has been set aside the content of its copy.
func (r *reversion) replace(name string) error {
	to, from := filepath.Join(r.dir, name), filepath.Join(r.copy, name)
	err := Remove(to)
	if !userfile.Exists(from) {
		return nil // an entry that another user has added may have to stay
	}
	if err != nil {
		return err
	}
	return r.copyBelowTop(to, from)
}

// copyBelowTop is like Copy, for an entry whose content does not lie at the top of its tree.
func (r *reversion) copyBelowTop(to, from string) error {
	return r.copyChild(filepath.Dir(to), filepath.Dir(from), filepath.Base(from), 2)
}
