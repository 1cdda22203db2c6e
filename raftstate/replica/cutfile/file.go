package cutfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

var (
	// ErrDamaged means that stored data is not what was written.
	ErrDamaged = errors.New("the copy is damaged")
	// ErrVersion means that a later release has written a file or an entry.
	ErrVersion = errors.New("upgrade Onelease on this machine")
)

// The buckets. All values are sealed.
var (
	headBucket    = []byte("head")    // headKey: Head
	namesBucket   = []byte("names")   // nameKey: Node
	filesBucket   = []byte("files")   // ID: Inode
	blocksBucket  = []byte("blocks")  // ID and number: data
	stagedBucket  = []byte("staged")  // 1, 2, and so on: operations
	garbageBucket = []byte("garbage") // the first ID of a range whose blocks await deletion: its last ID

	buckets = [][]byte{headBucket, namesBucket, filesBucket, blocksBucket, stagedBucket, garbageBucket}
	headKey = []byte("head")
)

func numberKey(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

func blockKey(file, number uint64) []byte {
	return binary.BigEndian.AppendUint64(numberKey(file), number)
}

// nameKey keeps the entries of a directory together.
func nameKey(name string) []byte { return []byte(path.Dir(name) + "\x00" + path.Base(name)) }

const (
	// pageSize holds seven blocks. Pages of 4 or 16 KiB would waste a half or a third of the file.
	pageSize = 32 << 10
	// growth is the step in which the file grows. Each step costs a sync.
	growth = 1 << 20
	// mappingSize is never reached, since bbolt must wait for all readers before it enlarges its mapping.
	mappingSize = min(64<<30, math.MaxInt/8)
	lockTimeout = time.Second
)

// A File is an open file. It is safe for concurrent use. After an error of Apply or Replace, it must be opened again.
type File struct {
	path       string
	head       atomic.Pointer[Head]
	hasGarbage atomic.Bool

	writing sync.Mutex // serializes changes

	mu sync.RWMutex // is held for reading while db is in use
	db *bolt.DB
}

// Guard calls f, which uses a bbolt file, and returns ErrDamaged if that panics or faults, as it does with damaged pages.
func Guard(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("a page is unreadable: %v: %w", p, ErrDamaged)
		}
	}()
	return f()
}

// GuardOpen is like Guard for a function that opens a bbolt file with the given options. Errors that the content of the
// file has caused become ErrDamaged, and so does a missing or empty file.
func GuardOpen(path string, open func(*bolt.Options) error) error {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) || (err == nil && info.Size() == 0) {
		return fmt.Errorf("%s is missing or empty: %w", path, ErrDamaged)
	}

	err = checkPages(path)
	if err == nil {
		err = Guard(func() error { return open(&bolt.Options{Timeout: lockTimeout, FreelistType: bolt.FreelistMapType}) })
	}
	if err == nil {
		return nil
	}

	_, isOfSystem := errors.AsType[syscall.Errno](err)
	if isOfSystem || errors.Is(err, bolterrors.ErrTimeout) || errors.Is(err, ErrDamaged) {
		return fmt.Errorf("open %s: %w", path, err)
	}
	return fmt.Errorf("open %s: %w: %w", path, err, ErrDamaged)
}

func openDB(path string, options *bolt.Options) (*bolt.DB, error) {
	options.PageSize = pageSize
	if runtime.GOOS != "windows" { // where the file would be as large as its mapping
		options.InitialMmapSize = mappingSize
	}

	db, err := bolt.Open(path, 0o600, options)
	if err != nil {
		return nil, err
	}
	db.AllocSize = growth
	allowReadahead(db)
	return db, nil
}

// Create makes a file with an empty tree.
func Create(path string) error {
	db, err := openDB(path, &bolt.Options{Timeout: lockTimeout})
	if err != nil {
		return err
	}

	err = db.Update(func(tx *bolt.Tx) error {
		for _, name := range buckets {
			if _, err := tx.CreateBucket(name); err != nil {
				return err
			}
		}
		return put(tx.Bucket(headBucket), headKey, Head{}.append(nil))
	})
	return errors.Join(err, db.Close())
}

// Open opens a file, and reads all of it to verify it. Its errors are ErrDamaged, ErrVersion and those of the system.
func Open(path string) (*File, error) {
	f := &File{path: path}
	if err := f.open(); err != nil {
		return nil, err
	}

	if err := f.Verify(); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

func (f *File) open() error {
	err := GuardOpen(f.path, func(options *bolt.Options) (err error) {
		f.db, err = openDB(f.path, options)
		return err
	})
	if err != nil {
		return err
	}

	err = view(f.db, func(r *Reader) error {
		f.head.Store(&r.head)
		return nil
	})
	if err != nil {
		f.db.Close()
		return fmt.Errorf("open %s: %w", f.path, err)
	}
	return nil
}

// Head returns the state after the last transaction.
func (f *File) Head() Head { return *f.head.Load() }

// View calls read with the last whole cut. It does not block Apply, but the file grows meanwhile, so read should not
// wait for a network.
func (f *File) View(read func(*Reader) error) error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return view(f.db, read)
}

func view(db *bolt.DB, read func(*Reader) error) error {
	return Guard(func() error {
		return db.View(func(tx *bolt.Tx) error {
			r, err := newReader(tx)
			if err != nil {
				return err
			}
			return read(r)
		})
	})
}

// Close waits for the running calls, and closes the file.
func (f *File) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.db.Close()
}

func put(b *bolt.Bucket, key, value []byte) error { return b.Put(key, Seal(key, value)) }

// get returns a value, which is valid during the transaction, and whether it exists.
func get(b *bolt.Bucket, key []byte) (value []byte, exists bool, err error) {
	sealed := b.Get(key)
	if sealed == nil {
		return nil, false, nil
	}
	value, err = Unseal(key, sealed)
	return value, true, err
}
