// Package ramfile passes secrets from a process to its successor, even after a crash, without writing
// them to a disk. It is for state that only saves time: a successor must also work without it.
//
//	file, previous, err := ramfile.Open(dir, "tunnels 1")
//	err = file.Replace(record)
//	err = file.Append(change)
//
// The records are in a memory-backed file system. That can be swapped out, so they are encrypted. The
// key is in the process's ordinary directory, and every Open replaces it. Neither half is of use
// alone, and a directory that is restored from an earlier run finds nothing.
package ramfile

import (
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// KeyName is the name of the key's file in the directory that is passed to Open.
const KeyName = "restart.key"

// ErrLost means that a predecessor had a File, which is gone, as after a reboot.
var ErrLost = errors.New("the previous process has left nothing in memory")

var errInUse = errors.New("another process still uses the state in memory")

// A File is a list of records. It is not safe for concurrent use.
type File struct {
	codec
	path  string
	file  *os.File // locked; nil while there are no records
	count uint64
	size  int
}

// Previous is what the previous process has left.
type Previous struct {
	Records [][]byte
	// Err is the reason why there are no records. It is nil if there was no previous process.
	Err error
}

// Open takes over the records that the previous user of dir has stored in the same format, unless that
// process still runs. The File starts with these records. After an error nothing can be stored, but
// previous is valid.
func Open(dir, format string) (_ *File, previous Previous, err error) {
	memory, err := memoryDirs(dir)
	if err != nil {
		return nil, previous, err
	}
	keyPath := filepath.Join(dir, KeyName)
	if key, err := os.ReadFile(keyPath); err == nil {
		previous.Records, previous.Err = take(memory, newCodec(key, format))
	}

	// The key is useless after a power cut, so it is not synced.
	key := []byte(rand.Text() + rand.Text())
	if err := writeKey(keyPath, key); err != nil {
		return nil, previous, err
	}
	f, err := newFile(memory, newCodec(key, format), previous.Records)
	return f, previous, err
}

// writeKey replaces the key's file. It does not write to the old one, which may be a link.
func writeKey(path string, key []byte) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(key)
	return errors.Join(err, f.Close())
}

// OpenWithSecret is like Open, for a caller that has a lasting secret instead of a directory. It fails while
// another File has that secret.
func OpenWithSecret(secret [32]byte, format string) (_ *File, previous Previous, err error) {
	memory, err := memoryDirs(".")
	if err != nil {
		return nil, previous, err
	}
	c := newCodec(secret[:], format)
	previous.Records, previous.Err = take(memory, c)
	if errors.Is(previous.Err, errInUse) {
		return nil, previous, previous.Err
	}
	f, err := newFile(memory, c, previous.Records)
	return f, previous, err
}

func newFile(memory []string, c codec, records [][]byte) (*File, error) {
	for _, dir := range memory {
		sweep(dir)
	}
	f := &File{codec: c, path: filepath.Join(memory[0], c.name)}
	if err := f.Replace(records...); err != nil {
		return nil, err
	}
	return f, nil
}

// take reads and removes a predecessor's file.
func take(memory []string, c codec) ([][]byte, error) {
	for _, dir := range memory {
		file, err := os.Open(filepath.Join(dir, c.name))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		defer file.Close()

		if err := removeUnused(file); err != nil {
			return nil, err
		}
		content, err := io.ReadAll(file)
		if err != nil {
			return nil, err
		}
		return c.parse(content)
	}
	return nil, ErrLost
}

// removeUnused removes an open file, unless a File has it. It succeeds for one caller only.
func removeUnused(file *os.File) error {
	if lock(file) != nil || !isAt(file, file.Name()) {
		return errInUse
	}
	return os.Remove(file.Name())
}

// isAt reports whether path still names an open file.
func isAt(file *os.File, path string) bool {
	opened, err := file.Stat()
	if err != nil {
		return false
	}
	named, err := os.Lstat(path)
	return err == nil && os.SameFile(opened, named)
}

// Replace atomically replaces all records. After an error there are none.
func (f *File) Replace(records ...[]byte) error {
	if len(records) == 0 {
		f.clear()
		return nil
	}
	var content []byte
	for i, record := range records {
		content = f.appendRecord(content, uint64(i), record)
	}
	file, err := create(f.path, content)
	if err != nil {
		f.clear()
		return err
	}

	f.release()
	f.file = file
	f.count = uint64(len(records))
	f.size = len(content)
	return nil
}

// create puts a new, locked file at path.
func create(path string, content []byte) (*os.File, error) {
	dir := filepath.Dir(path)
	if err := MakePrivate(dir); err != nil { // a logout may have removed it
		return nil, err
	}
	file, err := os.CreateTemp(dir, "")
	if err != nil {
		return nil, err
	}
	_, err = file.Write(content)
	if err = errors.Join(err, lock(file)); err == nil {
		err = os.Rename(file.Name(), path)
	}
	if err != nil {
		return nil, errors.Join(err, file.Close(), os.Remove(file.Name()))
	}
	return file, nil
}

// Append adds a record to those of Replace. After an error there are none.
func (f *File) Append(record []byte) error {
	if f.file == nil {
		return fs.ErrNotExist
	}
	n, err := f.file.Write(f.appendRecord(nil, f.count, record))
	if err != nil {
		f.clear()
		return err
	}
	f.count++
	f.size += n
	return nil
}

// Size returns the size of the file in bytes.
func (f *File) Size() int { return f.size }

func (f *File) clear() {
	_ = os.Remove(f.path) // it may not exist
	f.release()
}

// Close leaves the records to the next process.
func (f *File) Close() {
	if f.file != nil {
		_ = touch(f.path) // its lifetime starts now; otherwise at the last change
	}
	f.release()
}

func (f *File) release() {
	if f.file != nil {
		f.file.Close()
	}
	f.file = nil
	f.count = 0
	f.size = 0
}
