//go:build !linux

package dircopy

import (
	"errors"
	"io/fs"
	"os"
)

// Free returns the bytes that this user can still store in a directory, if that is known.
func Free(string) (bytes int64, known bool) { return 0, false }

// Space returns totals of 0, which mean that they are unknown.
func Space(string) (free, total Size) { return Size{}, Size{} }

const canSyncFileSystem = false

func inodeOf(info fs.FileInfo) inode {
	return inode{uid: os.Geteuid(), gid: ownGroup, bytes: info.Size()}
}

// PunchHole does nothing on this system.
func PunchHole(_ *os.File, offset, length int64) (ok bool) { return false }

func findData(_ *os.File, offset, size int64) (start, length int64) { return offset, size - offset }

func mountsIn(string) ([]string, error) { return nil, errors.ErrUnsupported }
func access(string, fs.FileMode) error  { return nil }
func beginWriteback(*os.File)           {}
func syncFileSystem(string) error       { return errors.ErrUnsupported }

// MakePipe fails on this system.
func MakePipe(string) error { return errors.ErrUnsupported }

var errNoAttribute = errors.New("no such attribute")

func listAttributes(*os.File) (string, error)           { return "", errors.ErrUnsupported }
func getAttribute(*os.File, string) (string, error)     { return "", errors.ErrUnsupported }
func setAttribute(_ *os.File, name, value string) error { return errors.ErrUnsupported }
func removeAttribute(*os.File, string) error            { return errors.ErrUnsupported }
