package dircopy

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// A Size is an amount of files. Bytes is what they take on the disk.
type Size struct{ Bytes, Files int64 }

// A Tree describes the content of a directory. Its paths begin with the one that Scan got, so they are absolute if
// that was.
type Tree struct {
	// Size includes the entries with reserved names, which take room too.
	Size
	// Content is the length of the data's regular files in bytes, without their holes.
	Content int64
	// Links are the sorted paths of the data's symbolic links.
	Links []string
	// Mounts are the mount points on or below the directory.
	Mounts []string
	// Unreadable are the sorted paths of at most 20 entries that may hold data, but that no copy can carry.
	Unreadable []string
	// Device identifies the file system of the directory itself.
	Device uint64
	// IsPinned means that a copy cannot take its place: it has a mount point, or an entry that is reserved or belongs
	// to another user.
	IsPinned bool
}

const maxUnreadable = 20

// Scan describes a directory or a file. A missing one is empty. A file with several names takes its room once.
func Scan(path string) Tree {
	s := scanner{seen: map[[2]uint64]bool{}}
	mounts, err := mountsIn(path)
	s.Mounts = mounts
	s.IsPinned = err != nil || len(mounts) > 0

	info, err := os.Lstat(path)
	if err != nil {
		s.noteFailure(path, err)
		return s.Tree
	}

	s.Device = inodeOf(info).id[0]
	s.add(path, info, 0, true)
	slices.Sort(s.Links)
	slices.Sort(s.Unreadable)
	return s.Tree
}

// A scanner is the state of Scan.
type scanner struct {
	Tree
	seen map[[2]uint64]bool // the files that have several names
}

// add adds an entry with its content. isData is false within a Foreign one.
func (s *scanner) add(path string, info fs.FileInfo, depth int, isData bool) {
	kind, node := KindOf(path, info, depth == 1), inodeOf(info)
	isData = isData && kind != Foreign
	isOtherVolume := info.IsDir() && node.id[0] != s.Device // such as a subvolume
	if kind == Foreign || !IsOwn(info) || isOtherVolume {
		s.IsPinned = true
	}

	if !s.seen[node.id] {
		s.Bytes += roomFor(info)
		if isData && info.Mode().IsRegular() {
			s.Content += min(info.Size(), roomFor(info))
		}
	}
	if node.isShared {
		s.seen[node.id] = true
	}
	if !info.IsDir() && kind != NoData {
		s.Files++
	}

	var err error
	switch {
	case kind == Unreadable:
		err = ErrUnreadable
	case info.IsDir():
		err = s.addContent(path, depth+1, isData)
	case isData && info.Mode().Type() == fs.ModeSymlink:
		s.Links = append(s.Links, path)
	}
	if isData {
		s.noteFailure(path, err)
	}
}

func (s *scanner) addContent(dir string, depth int, isData bool) error {
	listing, err := os.Open(dir + "/.") // as in OpenSubdir
	if err != nil {
		return err
	}
	defer listing.Close()

	return eachName(listing, func(name string) error {
		path := filepath.Join(dir, name)
		if info, err := os.Lstat(path); err == nil {
			s.add(path, info, depth, isData)
		} else if isData {
			s.noteFailure(path, err)
		}
		return nil
	})
}

// noteFailure names an entry that could not be read, unless a running program has removed or replaced it.
func (s *scanner) noteFailure(path string, err error) {
	isGone := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
	isTooDeep := errors.Is(err, syscall.ENAMETOOLONG) // an archive and a move carry it, and a Copier names it
	if err != nil && !isGone && !isTooDeep && len(s.Unreadable) < maxUnreadable {
		s.Unreadable = append(s.Unreadable, path)
	}
}
