// Package atomicfile atomically and durably writes and removes small files, such as keys and
// certificates. ReplaceLarge and Pending are for large ones.
package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/internal/disk"
)

// StagedPattern matches the temporary files that a crash can leave beside a file, as for path.Match.
const StagedPattern = ".new-[0-9]*[0-9]"

// New creates a file with the given content and mode. If the file exists, New fails with
// fs.ErrExist, since the file may hold the only copy of a key.
func New(path string, content []byte, mode fs.FileMode) error {
	return timed(path, content, func() error { return create(path, content, mode) })
}

// maxTimed is the size of the largest file whose slow write shows that the disk hangs, in bytes.
const maxTimed = 1 << 20

func timed(path string, content []byte, write func() error) error {
	if len(content) > maxTimed {
		return write()
	}
	return disk.Write(path, write)
}

func create(path string, content []byte, mode fs.FileMode) error {
	staged, err := stage(path, content, mode, nil)
	if err != nil {
		return err
	}
	defer os.Remove(staged)
	if err := Publish(staged, path); err != nil {
		return err
	}
	return Sync(filepath.Dir(path))
}

// Publish gives a complete, synced file its name in the same directory. It fails with fs.ErrExist if that name is
// taken. The caller removes the staged name, which may remain.
func Publish(staged, path string) error {
	err := os.Link(staged, path) // unlike Rename, it fails if the target exists
	if isUnsupported(err) {
		return renameToNew(staged, path)
	}
	return err
}

// isUnsupported reports whether an operation on this process's own new file has failed because the file system lacks
// links or modes, as exFAT does.
func isUnsupported(err error) bool {
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, errors.ErrUnsupported)
}

// renameToNew reserves path, so that it replaces no other file. A crash can leave an empty file there.
func renameToNew(staged, path string) error {
	reserved, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	reserved.Close()
	if err := os.Rename(staged, path); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}

// Replace atomically creates or replaces a file with the given content and mode.
func Replace(path string, content []byte, mode fs.FileMode) error {
	return ReplaceWith(path, content, mode, nil)
}

// ReplaceWith is like Replace, but calls prepare on the new file before it appears, for example to
// set its owner.
func ReplaceWith(path string, content []byte, mode fs.FileMode, prepare func(*os.File) error) error {
	return timed(path, content, func() error { return replace(path, content, mode, prepare) })
}

// ReplaceLarge is like Replace, for content that need not fit in memory. If write fails, the file stays as it was.
func ReplaceLarge(path string, mode fs.FileMode, write func(*os.File) error) error {
	return replace(path, nil, mode, write)
}

func replace(path string, content []byte, mode fs.FileMode, prepare func(*os.File) error) error {
	staged, err := stage(path, content, mode, prepare)
	if err != nil {
		return err
	}
	if err := os.Rename(staged, path); err != nil {
		return errors.Join(err, os.Remove(staged))
	}
	return Sync(filepath.Dir(path))
}

// Move renames a file or directory and syncs its new directory, so that moves survive a power
// failure in the order in which they were made.
func Move(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return Sync(filepath.Dir(to))
}

// Remove removes a file and syncs its directory, so that the removal survives a power failure.
func Remove(path string) error {
	if err := os.Remove(path); err != nil {
		return err
	}
	return Sync(filepath.Dir(path))
}

// RemoveIfExists is like Remove, but a missing file is no error.
func RemoveIfExists(path string) error {
	if err := Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// stage writes content to a temporary file in the directory of path, syncs it, and returns its
// name.
func stage(path string, content []byte, mode fs.FileMode, prepare func(*os.File) error) (string, error) {
	f, err := os.CreateTemp(filepath.Dir(path), ".new-*") // mode 0600
	if err != nil {
		return "", err
	}
	_, err = f.Write(content)
	if err == nil && prepare != nil {
		err = prepare(f)
	}
	err = errors.Join(err, setMode(f, mode), f.Sync(), f.Close())
	if err != nil {
		return "", errors.Join(err, os.Remove(f.Name()))
	}
	return f.Name(), nil
}

// setMode sets the mode of a staged file, if the file system has modes.
func setMode(f *os.File, mode fs.FileMode) error {
	if err := f.Chmod(mode); !isUnsupported(err) {
		return err
	}
	return nil
}

// Sync flushes the content of a file, or the entries of a directory, to disk.
func Sync(path string) error { return disk.Sync(path) }
