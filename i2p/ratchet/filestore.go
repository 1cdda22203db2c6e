package ratchet

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// A FileStore is a Store in a directory of a local disk.
//
// Each holder writes a separate file, sessions.N. It takes over by exclusively creating the file
// with the next number and then making earlier files read-only. Earlier holders can still write to
// their open files, so they check the mode after each write and before sending. The next holder
// reads everything written while the file was writable.
//
// A value that is replaced or deleted leaves the directory within ten minutes, and at Close.
type FileStore struct {
	dir string
	key [32]byte

	// syncMu is held while waiting for the disk. It is acquired before mu.
	syncMu sync.Mutex
	synced uint64 // the value of written at the last sync

	mu        sync.Mutex
	taken     bool
	discarded error
	file      *valueFile // nil before Take and after Close
	values    map[uint64][]byte
	written   uint64 // number of values written, across all files
	// scrubber is set while the file has a value that was replaced or deleted.
	scrubber *time.Timer
}

const (
	// scrubDelay is how long an obsolete value stays in the file. Such values name past visitors, and
	// can decrypt recorded messages.
	scrubDelay = 10 * time.Minute
	// scrubRetryDelay is the delay after a failure to remove them, as on a full disk.
	scrubRetryDelay = time.Minute
)

var errNotTaken = errors.New("store is used before Take or after Close")

// NewFileStore returns a store for one Sessions in a directory, which it creates if necessary. Each
// process opens a new store on the same directory. The key encrypts the files, whose contents could
// otherwise be used to decrypt future messages.
//
// Sessions are not resumed from a file that was copied or restored from a backup, or was in use
// when the machine stopped. Detecting that requires Linux and a file system with birth times;
// elsewhere they are never resumed. A restored snapshot of the file system or machine is not
// detected.
func NewFileStore(dir string, key [32]byte) (*FileStore, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	return &FileStore{dir: dir, key: key}, nil
}

// Take locks out the previous holder, even a hung one, and returns its values. A damaged file is
// treated as empty, so all sessions start again.
func (s *FileStore) Take() (map[uint64][]byte, error) {
	s.syncMu.Lock()
	defer s.syncMu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.taken { // the first user would not notice the takeover
		return nil, errors.New("store was already taken: create a new one for the same directory")
	}
	file, older, err := s.create()
	if err != nil {
		return nil, err
	}
	for _, number := range older {
		// If a file is missing, a later holder has removed it. That holder either has its own file
		// in older, or has locked this process out in the meantime.
		if err := os.Chmod(filePath(s.dir, number), 0o400); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, errors.Join(err, file.Close())
		}
	}
	values := map[uint64][]byte{}
	for _, number := range older {
		found, err := readFile(s.dir, number, s.key)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil && !errors.Is(err, errDamaged) {
			return nil, errors.Join(err, file.Close())
		}
		if found != nil || err != nil {
			values = found
			s.discarded = err
			break
		}
	}
	s.taken = true
	s.file = file
	s.values = map[uint64][]byte{}
	for key, value := range values {
		s.values[key] = slices.Clone(value)
	}
	if err := s.file.writeInitial(s.values); err != nil {
		return nil, err
	}
	s.remove(older)
	return values, nil
}

// Discarded returns the reason why Take discarded the previous holder's values, or nil.
func (s *FileStore) Discarded() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.discarded
}

// create creates a file with a higher number than all existing files. It also returns the existing
// files' numbers.
func (s *FileStore) create() (*valueFile, []uint64, error) {
	for {
		older, err := s.files()
		if err != nil {
			return nil, nil, err
		}
		next := uint64(1)
		if len(older) > 0 {
			next = older[0] + 1
		}
		file, err := createFile(s.dir, next, s.key)
		if errors.Is(err, fs.ErrExist) { // another process was faster
			continue
		}
		if err != nil {
			return nil, nil, err
		}
		// Since the directory was listed, other processes may have used this number and later ones,
		// and removed their files. The newest holder would then not notice this one.
		current, err := s.files()
		if err == nil && slices.Max(append(current, next)) == next {
			return file, older, nil
		}
		if err = errors.Join(err, file.Close()); err != nil {
			return nil, nil, err
		}
	}
}

// files returns the numbers of the files, the newest first.
func (s *FileStore) files() ([]uint64, error) {
	entries, err := os.ReadDir(s.dir)
	var numbers []uint64
	for _, entry := range entries {
		digits, ok := strings.CutPrefix(entry.Name(), filePrefix)
		if number, err := strconv.ParseUint(digits, 10, 62); ok && err == nil {
			numbers = append(numbers, number)
		}
	}
	slices.Sort(numbers)
	slices.Reverse(numbers)
	return numbers, err
}

// remove deletes obsolete files, the oldest first. If that fails, the next holder deletes the rest.
func (s *FileStore) remove(older []uint64) {
	for _, number := range slices.Backward(older) {
		removeMarkers(filePath(s.dir, number))
		_ = os.Remove(filePath(s.dir, number))
	}
}

// Put implements Store.
func (s *FileStore) Put(key uint64, value []byte, sync bool) error {
	s.mu.Lock()
	err := s.write(key, value)
	written := s.written
	sync = sync || (err == nil && s.file.size >= s.file.limit) // sync also compacts the file
	s.mu.Unlock()
	if err != nil || !sync {
		return err
	}
	return s.sync(written)
}

// Delete implements Store.
func (s *FileStore) Delete(keys ...uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range keys {
		if _, ok := s.values[key]; !ok {
			continue
		}
		if err := s.write(key, nil); err != nil {
			return err
		}
	}
	return nil
}

// Check implements Store.
func (s *FileStore) Check() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.check()
}

func (s *FileStore) check() error {
	if s.file == nil {
		return errNotTaken
	}
	return s.file.check()
}

// write appends a value to the file. An empty value deletes the key.
func (s *FileStore) write(key uint64, value []byte) error {
	if s.file == nil {
		return errNotTaken
	}
	if err := s.file.write(key, value); err != nil {
		return err
	}
	if _, replaces := s.values[key]; replaces && s.scrubber == nil {
		s.scrubber = time.AfterFunc(scrubDelay, s.scrub)
	}
	if len(value) == 0 {
		delete(s.values, key)
	} else {
		s.values[key] = append(s.values[key][:0], value...)
	}
	s.written++
	return s.file.check()
}

// sync waits until the number of values on disk has reached written. One fsync serves all
// concurrent callers.
func (s *FileStore) sync(written uint64) error {
	s.syncMu.Lock()
	defer s.syncMu.Unlock()
	if s.synced >= written {
		return nil
	}
	s.mu.Lock()
	file := s.file
	upTo := s.written
	if file == nil {
		s.mu.Unlock()
		return errNotTaken
	}
	count := file.count
	s.mu.Unlock()
	if err := file.marker.advance(count); err != nil {
		return errors.Join(file.check(), err)
	}
	if err := file.Sync(); err != nil {
		return err
	}
	s.synced = upTo

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.file == nil || s.file.size < s.file.limit {
		return nil
	}
	s.file.limit += minLimit // in case the compaction fails
	return s.compactLocked()
}

// scrub removes the obsolete values from the disk.
func (s *FileStore) scrub() {
	s.syncMu.Lock()
	defer s.syncMu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.scrubber == nil || s.check() != nil { // a later holder has removed the file
		return
	}
	if err := s.compactLocked(); err == nil && s.scrubber != nil {
		s.scrubber.Reset(scrubRetryDelay)
	}
}

func (s *FileStore) stopScrubberLocked() {
	if s.scrubber != nil {
		s.scrubber.Stop()
		s.scrubber = nil
	}
}

// compactLocked moves the current values into a new file. If that fails, as on a full disk, the old
// file stays in use. The caller also holds s.syncMu.
func (s *FileStore) compactLocked() error {
	old := s.file
	file, err := createFile(s.dir, old.number+1, s.key)
	if errors.Is(err, fs.ErrExist) {
		return ErrTakenOver
	}
	if err != nil {
		return nil
	}
	// Another holder may have taken over and already moved on to a file with a higher number.
	if err = old.check(); err == nil {
		err = file.writeInitial(s.values)
	}
	if err != nil {
		_ = file.Close()
		removeMarkers(file.Name())
		// Remove the new file, or the next holder would treat it as the newest.
		if err := os.Remove(filePath(s.dir, file.number)); err != nil {
			s.file = nil
			return errors.Join(err, old.Close())
		}
		return s.check()
	}
	s.file = file
	s.stopScrubberLocked()
	s.remove([]uint64{old.number})
	return old.Close()
}

// Close releases the store. Its current values remain for the next holder, even after a reboot.
func (s *FileStore) Close() error {
	s.syncMu.Lock()
	defer s.syncMu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	var err error
	if s.scrubber != nil && s.check() == nil {
		err = s.compactLocked()
	}
	s.stopScrubberLocked()
	if s.file == nil {
		return err
	}
	file := s.file
	s.file = nil
	return errors.Join(err, file.write(closedKey, nil), file.Sync(), file.Close())
}
