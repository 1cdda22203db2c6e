// Package disk notices writes that do not finish. A disk that hangs returns no error, so it is judged by time.
//
//	err := disk.Write(path, func() error { return file.Sync() })
//	err = disk.Hung(dir) // on another goroutine
//
// Only small writes are evidence, since a large one may take minutes on a disk that works.
package disk

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

const (
	// HangTimeout is how long a write may take. The backup of a virtual machine's host can stall it for 25 s.
	HangTimeout = 30 * time.Second
	// tick is the unit in which a wait is counted. A pause of this process counts as a single tick.
	tick = time.Second
)

// ErrHung means that a write has taken HangTimeout, and has still not finished.
var ErrHung = errors.New("the disk hangs")

// A write is a call of Write that has not returned.
type write struct {
	path  string
	timer *time.Timer // guarded by mu; nil once the write has finished
}

var (
	mu     sync.Mutex
	waits  = map[*write]time.Duration{} // of the writes that have taken a tick or more
	faults sync.Map                     // func() error by directory
)

// Write calls do, which writes to path, and counts the time that it takes.
func Write(path string, do func() error) error {
	defer begin(path).end()
	if err := injectedFault(path); err != nil {
		return err
	}
	return do()
}

// Overwrite is like Write for a write that needs no space. An injected fault delays it, but does not fail it.
func Overwrite(path string, do func() error) error {
	defer begin(path).end()
	_ = injectedFault(path)
	return do()
}

func begin(path string) *write {
	mu.Lock()
	defer mu.Unlock()
	w := &write{path: path}
	w.timer = time.AfterFunc(tick, w.count)
	return w
}

func (w *write) count() {
	mu.Lock()
	defer mu.Unlock()
	if w.timer != nil {
		waits[w] += tick
		w.timer.Reset(tick)
	}
}

func (w *write) end() {
	mu.Lock()
	defer mu.Unlock()
	w.timer.Stop()
	w.timer = nil
	delete(waits, w)
}

// Waited returns how long the oldest unfinished write within dir has taken, in whole seconds.
func Waited(dir string) (longest time.Duration) {
	mu.Lock()
	defer mu.Unlock()
	for w, waited := range waits {
		if contains(dir, w.path) {
			longest = max(longest, waited)
		}
	}
	return longest
}

// Hung returns an ErrHung if a write within dir hangs, and otherwise nil.
func Hung(dir string) error {
	if Waited(dir) < HangTimeout {
		return nil
	}
	return fmt.Errorf("%w: a write to %s has not finished for %v", ErrHung, dir, HangTimeout)
}

// contains reports whether path is dir, or lies within it.
func contains(dir, path string) bool {
	relative, err := filepath.Rel(dir, path)
	return dir != "" && path != "" && err == nil && filepath.IsLocal(relative)
}

var probe [256 << 10]byte

// Probe tests whether dir takes a write. The file is deleted without a sync, so it rarely reaches the disk.
func Probe(dir string) error {
	return Write(dir, func() error {
		f, err := os.CreateTemp(dir, ".probe-*")
		if err != nil {
			return err
		}
		if os.Remove(f.Name()) != nil { // Windows cannot remove an open file
			defer os.Remove(f.Name())
		}
		_, err = f.Write(probe[:])
		return errors.Join(err, f.Close())
	})
}

// stopProbeInterval is the time between the tests of a directory while its process stops.
const stopProbeInterval = 5 * time.Second

// AbandonIfHung returns the result of run, which works in dir and stops once ctx is canceled. If the disk hangs then,
// it returns an ErrHung instead, and leaves run behind: a write cannot be canceled.
func AbandonIfHung(ctx context.Context, dir string, run func() error) error {
	result := make(chan error, 1)
	go func() { result <- run() }()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
	}

	stopping, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() { // run may hang in a write that is not counted
		for dir != "" && retry.Sleep(stopping, stopProbeInterval) {
			_ = Write(dir, func() error { return errors.Join(Probe(dir), Sync(dir)) }) // only the time matters
		}
	}()
	for {
		select {
		case err := <-result:
			return err
		case <-time.After(tick):
		}
		if err := Hung(dir); err != nil {
			return fmt.Errorf("cannot stop cleanly: %w", err)
		}
	}
}

// Sync flushes the content of a file, or the entries of a directory.
func Sync(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// Inject makes each write within dir call fault first, until remove is called. fault may block, or fail the write.
// A test can thus give one of many nodes in its process a bad disk.
func Inject(dir string, fault func() error) (remove func()) {
	faults.Store(dir, fault)
	return func() { faults.Delete(dir) }
}

func injectedFault(path string) (err error) {
	for dir, fault := range faults.Range {
		if err == nil && contains(dir.(string), path) {
			err = fault.(func() error)()
		}
	}
	return err
}
