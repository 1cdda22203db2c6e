package cutfile

import (
	"errors"
	"fmt"

	bolt "go.etcd.io/bbolt"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/disk"
)

// CopyTo writes a copy without free pages, which hold deleted data, to a new file. It does not sync that.
func (f *File) CopyTo(path string) error {
	target, err := openDB(path, &bolt.Options{Timeout: lockTimeout, NoSync: true, NoGrowSync: true})
	if err != nil {
		return err
	}

	f.mu.RLock()
	defer f.mu.RUnlock()
	err = Guard(func() error { return bolt.Compact(target, f.db, transactionBlocks*BlockSize) })
	return errors.Join(err, target.Close())
}

// Size returns the bytes of the file's pages that are in use, which is about the size of a copy, and of the free ones.
func (f *File) Size() (used, free int64, err error) {
	err = f.View(func(r *Reader) error {
		stats := r.tx.DB().Stats()
		free = int64(stats.FreePageN+stats.PendingPageN) * pageSize
		used = r.tx.Size() - free
		return nil
	})
	return used, free, err
}

// ErrBadCopy means that Replace has refused a copy. The File is unchanged, and still usable.
var ErrBadCopy = errors.New("the new copy is unusable")

// Replace verifies a copy on the same file system, and durably moves it into the place of the file. It refuses one that
// is older than the file.
func (f *File) Replace(path string) error {
	head, err := checkCopy(path)
	if err != nil {
		return fmt.Errorf("%w: %v", ErrBadCopy, err) // an ErrDamaged would blame f
	}

	f.writing.Lock()
	defer f.writing.Unlock()
	if applied := f.Head().Index; head.Index < applied {
		return fmt.Errorf("%w: it ends at entry %d, before %d", ErrBadCopy, head.Index, applied)
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	closed := f.db
	if err := closed.Close(); err != nil {
		return err
	}
	if err := atomicfile.Move(path, f.path); err != nil {
		return err
	}
	if err := f.open(); err != nil {
		f.db = closed // whose methods return errors
		return err
	}
	return nil
}

func checkCopy(path string) (Head, error) {
	if err := disk.Sync(path); err != nil {
		return Head{}, err
	}
	f, err := Open(path)
	if err != nil {
		return Head{}, err
	}
	return f.Head(), f.Close()
}
