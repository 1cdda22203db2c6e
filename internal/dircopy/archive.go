package dircopy

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/onelease/onelease/internal/tarstream"
)

// An Archiver is like a Copier, but copies one directory into a tar archive. It remembers only the files that have
// several names.
type Archiver struct {
	// To receives the entries. The caller closes it.
	To *tarstream.Writer
	// Origin, if set, is the directory of which the archived one is a temporary copy. Messages name its paths, and a link
	// that leads there leads into the archive. It must be absolute, and have no links.
	Origin string
	// Secrets make Archive fail if the directory has one of them.
	Secrets Inodes
	// Linked are the folders elsewhere that take the place of their links. They must not overlap.
	Linked []LinkedFolder
	// LeadsToData has the paths of the further links whose targets a restore would need.
	LeadsToData map[string]bool
	// SecretKind returns a description of a file in such a folder that must be left out, and otherwise "".
	SecretKind func(io.ReaderAt, fs.FileInfo) string
	// Lack is called for each entry whose data a restore may not bring back. Warn is called for other omissions.
	Lack, Warn func(text string)
	// Files counts the archived entries other than directories.
	Files int64

	ctx   context.Context
	dir   string
	names map[[2]uint64]string // of the files that have several
}

// A LinkedFolder is a directory, and a symbolic link that leads to it from the archived one. Both paths are
// absolute, and have no other links.
type LinkedFolder struct{ Link, Path string }

// An entry is a file or directory that is to be archived.
type entry struct {
	fs.FileInfo
	parent     *os.Root // which keeps another program from redirecting the Archiver by a new link
	path, name string   // on the disk, and in the archive
	isTop      bool     // as in KindOf
}

// Archive adds a directory under the name ".". Its path must be absolute, and have no links.
func (a *Archiver) Archive(ctx context.Context, dir string) error {
	a.ctx = ctx
	a.dir = dir
	a.names = map[[2]uint64]string{}
	return a.addTree(dir, ".")
}

func (a *Archiver) addTree(path, name string) error {
	dir, err := os.OpenRoot(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	return a.addDir(dir, path, name, true)
}

func (a *Archiver) addDir(dir *os.Root, path, name string, isTop bool) error {
	listing, err := dir.Open(".")
	if err != nil {
		return at(path, err)
	}
	defer listing.Close()

	info, err := a.inspect(listing, path)
	if err != nil {
		return err
	}
	h := headerOf(info, name+"/", "")
	if err := addAttributes(&h, listing); err != nil {
		return err
	}
	if err := a.To.Add(h, nil, nil); err != nil {
		return err
	}

	return eachName(listing, func(base string) (err error) {
		e := entry{parent: dir, path: filepath.Join(path, base), name: name + "/" + base, isTop: isTop}
		e.FileInfo, err = dir.Lstat(base)
		err = at(e.path, err)
		if err == nil {
			err = a.addEntry(e)
		}
		if errors.Is(err, fs.ErrNotExist) {
			a.reportChange(e.path)
			return nil
		}
		return err
	})
}

// at gives the error of an os.Root the whole path.
func at(path string, err error) error {
	if relative, ok := errors.AsType[*fs.PathError](err); ok {
		return &fs.PathError{Op: "read", Path: path, Err: relative.Err}
	}
	return err
}

// original returns the path that the operator knows.
func (a *Archiver) original(path string) string {
	if a.Origin == "" || !IsWithin(path, a.dir) {
		return path
	}
	return a.Origin + strings.TrimPrefix(path, a.dir)
}

// inspect describes an open file, and fails if that is a secret.
func (a *Archiver) inspect(f *os.File, path string) (fs.FileInfo, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if secret := a.Secrets.find(info); secret != "" {
		return nil, fmt.Errorf("%q is Onelease's own %s: remove that link or mount from the data", a.original(path), secret)
	}
	return info, nil
}

func (a *Archiver) addEntry(e entry) error {
	if err := context.Cause(a.ctx); err != nil {
		return err
	}
	switch KindOf(e.path, e, e.isTop) {
	case NoData, Foreign:
		return nil
	case Unreadable:
		a.Lack(fmt.Sprintf("the archive lacks %q, which Onelease's user may not read: give it to that user, make it readable, or remove it", a.original(e.path)))
		return nil
	}

	switch e.Mode().Type() {
	case fs.ModeDir:
		dir, err := OpenSubdir(e.parent, e.Name())
		if err != nil {
			return at(e.path, err)
		}
		defer dir.Close()
		return a.addDir(dir, e.path, e.name, false)
	case fs.ModeSymlink:
		return a.addLink(e)
	case fs.ModeNamedPipe:
		return a.addHeader(headerOf(e, e.name, ""))
	}
	return a.addFile(e)
}

// headerOf returns the header of anything but a socket.
func headerOf(info fs.FileInfo, name, target string) tar.Header {
	h, _ := tar.FileInfoHeader(info, target) // it fails only for sockets and unknown types
	h.Name = name
	h.ModTime = h.ModTime.Truncate(time.Second) // more would triple the header's size
	h.AccessTime = time.Time{}
	h.ChangeTime = time.Time{}
	return *h
}

// attributeRecord begins the key under which a header has an extended attribute. A key ends at "=", so GNU tar
// escapes that.
const attributeRecord = "SCHILY.xattr."

var (
	escapeKey   = strings.NewReplacer("%", "%25", "=", "%3D")
	unescapeKey = strings.NewReplacer("%25", "%", "%3D", "=")
)

func addAttributes(h *tar.Header, f *os.File) error {
	attributes, err := ReadAttributes(f)
	h.PAXRecords = map[string]string{}
	for name, value := range attributes {
		h.PAXRecords[attributeRecord+escapeKey.Replace(name)] = value
	}
	return err
}

func attributesIn(h *tar.Header) Attributes {
	attributes := Attributes{}
	for key, value := range h.PAXRecords {
		if name, ok := strings.CutPrefix(key, attributeRecord); ok {
			attributes[unescapeKey.Replace(name)] = value
		}
	}
	return attributes
}

func (a *Archiver) addHeader(h tar.Header) error {
	a.Files++
	return a.To.Add(h, nil, nil)
}

func (a *Archiver) addLink(e entry) error {
	text, err := e.parent.Readlink(e.Name())
	if err != nil {
		return at(e.path, err)
	}

	target, err := filepath.EvalSymlinks(e.path)
	if a.Origin != "" && IsWithin(target, a.Origin) {
		target = a.dir + strings.TrimPrefix(target, a.Origin)
	}
	name := a.nameOf(target)
	switch {
	case err != nil && !filepath.IsAbs(text) && !a.LeadsToData[e.path]: // as some programs use for a lock
	case slices.Contains(a.Linked, LinkedFolder{Link: e.path, Path: target}):
		return a.addTree(target, e.name)
	case name != "" && a.staysValid(e, text):
	case name != "": // it must also work in another directory
		text, _ = filepath.Rel(filepath.Dir(e.name), name) // both are below "."
	case a.LeadsToData[e.path]:
		a.Lack(fmt.Sprintf("the archive has the link %q, but not its target %q: move that into the data, or remove the link", a.original(e.path), text))
	default:
		a.Warn(fmt.Sprintf("the archive has the link %q, but not its target %q", a.original(e.path), text))
	}
	return a.addHeader(headerOf(e, e.name, text))
}

// staysValid reports whether each step in the text of a link leads to the same entry in the archive as on the disk.
func (a *Archiver) staysValid(link entry, text string) bool {
	if filepath.IsAbs(text) {
		return false
	}

	dir := filepath.Dir(link.path)
	for step := range strings.SplitSeq(text, string(filepath.Separator)) {
		next, err := filepath.EvalSymlinks(filepath.Join(dir, step))
		if err != nil || a.nameOf(next) == "" {
			return false
		}
		dir = next
	}
	return true
}

// nameOf returns the name that a path without links has in the archive, or "".
func (a *Archiver) nameOf(path string) string {
	for _, folder := range a.Linked {
		if IsWithin(path, folder.Path) {
			path = folder.Link + strings.TrimPrefix(path, folder.Path)
			break
		}
	}
	if !IsWithin(path, a.dir) {
		return ""
	}
	return "." + strings.TrimPrefix(path, a.dir)
}

func (a *Archiver) addFile(e entry) error {
	f, err := e.parent.OpenFile(e.Name(), os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return at(e.path, err)
	}
	defer f.Close()

	info, err := a.inspect(f, e.path)
	if err != nil {
		return err
	}
	if !IsWithin(e.path, a.dir) {
		if kind := a.SecretKind(f, info); kind != "" {
			a.Warn(fmt.Sprintf("the archive lacks the linked %s %q", kind, e.path))
			return nil
		}
	}

	h := headerOf(info, e.name, "")
	if node := inodeOf(info); node.isShared {
		if first := a.names[node.id]; first != "" {
			h.Typeflag = tar.TypeLink
			h.Linkname = first
			h.Size = 0
			return a.addHeader(h)
		}
		a.names[node.id] = e.name
	}

	if err := addAttributes(&h, f); err != nil {
		return err
	}
	a.Files++
	err = a.To.Add(h, f, extentsOf(f, h.Size))
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%q has shrunk during the copy: stop other programs that write to it", a.original(e.path))
	}
	if after, statErr := f.Stat(); statErr == nil && !after.ModTime().Equal(info.ModTime()) {
		a.reportChange(e.path)
	}
	return err
}

func (a *Archiver) reportChange(path string) {
	a.Lack(fmt.Sprintf("another program has changed %q during the copy: stop it first", a.original(path)))
}

// minHole is the size below which a hole is archived as zeros, so that any tar can extract ordinary files.
const minHole = 1 << 20

// extentsOf returns the parts of a file that an archive must store.
func extentsOf(f *os.File, size int64) []tarstream.Extent {
	if size < minHole {
		return []tarstream.Extent{{Length: size}}
	}

	var extents []tarstream.Extent
	var current tarstream.Extent
	for end := int64(0); end < size; end = current.Offset + current.Length {
		start, length := findData(f, end, size)
		start = min(start, size) // the file may be growing
		if start-end >= minHole {
			extents = appendExtent(extents, current)
			current.Offset = start
		}
		current.Length = min(start+length, size) - current.Offset
	}
	return appendExtent(extents, current)
}

func appendExtent(extents []tarstream.Extent, e tarstream.Extent) []tarstream.Extent {
	if e.Length == 0 {
		return extents
	}
	return append(extents, e)
}
