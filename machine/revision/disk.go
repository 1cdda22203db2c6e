package revision

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/disk"
)

const (
	// reserve is the free space, in bytes, that revisions leave for the state without which no LeaseSet is signed.
	reserve = 32 << 20
	// blockSize is the space that a file is assumed to take beyond its size.
	blockSize = 4 << 10
	// maxSingleSyncs is the number of files beyond which flushing the whole file system is faster.
	maxSingleSyncs = 64
)

// checkSpace returns an error unless that many bytes can be written.
func (s *Store) checkSpace(size int64) error {
	return disk.Write(s.dir, func() error {
		if free, known := freeSpace(s.dir); known && free < size+reserve {
			return fmt.Errorf("%s has %d MiB of free space, but needs %d MiB", s.dir, free>>20, (size+reserve)>>20+1)
		}
		return nil
	})
}

// create writes a new file, whose mode does not depend on the umask.
func create(path string, mode fs.FileMode, write func(io.Writer) error) error {
	var f *os.File
	err := disk.Write(path, func() (err error) { // the content may be too large to be timed
		f, err = os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
		return err
	})
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Chmod(mode), f.Close())
}

// syncTree flushes a directory with about that many files.
func syncTree(dir string, files int) error {
	if files > maxSingleSyncs {
		if err := syncFileSystem(dir); !errors.Is(err, errors.ErrUnsupported) {
			return err
		}
	}
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return atomicfile.Sync(path)
	})
}
