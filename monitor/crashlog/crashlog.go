// Package crashlog remembers in a node's directory that its process has crashed, and where. It keeps only
// what a public bug report may show; the whole traceback goes to the standard error, as always.
//
//	stop, err := crashlog.Start(dir)
//	run()
//	stop() // not deferred, since a panic must not reach it
//
// This package is unsupported: any release may change, move or delete it.
package crashlog

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/dirlock"
	"github.com/onelease/onelease/internal/release"
)

const (
	dirName = "crashes"
	// outputName exists from Start to stop. Its first line is the release, to which the runtime appends its
	// traceback. The next Start moves a summary to historyName, and overwrites the traceback.
	outputName  = "output"
	historyName = "history.json"

	maxCrashes = 10
	// maxRead bounds what is read of either file, in bytes. A traceback begins with the goroutine that failed.
	maxRead = 256 << 10
)

// A Crash is a process that exited without shutting down.
type Crash struct {
	// Kind is "panic", "fatal error", the name of a signal, or Killed.
	Kind string `json:"kind"`
	// Cause is one of the runtime's own messages, or empty.
	Cause string `json:"cause,omitempty"`
	// Stack has the functions of the goroutine that failed, innermost first, without arguments or paths.
	Stack []string `json:"stack,omitempty"`
	// Version is the release that crashed.
	Version string `json:"version"`
	// At is when the process crashed. For Killed it is when the next one started.
	At time.Time `json:"at,omitzero"`
}

// Killed is the kind of a process that left no traceback.
const Killed = "killed, or the machine stopped"

// Start records a crash of this process in dir, until stop is called. It fails with dirlock.ErrLocked if
// another process runs there.
func Start(dir string) (stop func(), err error) {
	dir = filepath.Join(dir, dirName)
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
		return nil, err
	}
	lock, err := dirlock.Lock(dir)
	if err != nil {
		return nil, err
	}

	output := filepath.Join(dir, outputName)
	// A full disk must not leave the previous traceback there, so both steps are tried.
	if err := errors.Join(archive(dir), redirect(output)); err != nil {
		lock.Close()
		return nil, err
	}
	return func() {
		_ = debug.SetCrashOutput(nil, debug.CrashOptions{}) // only a file can cause an error
		os.Remove(output)
		if _, err := os.Stat(filepath.Join(dir, historyName)); err != nil { // leave nothing in a mistyped directory
			os.Remove(lock.Name())
			os.Remove(dir)
		}
		lock.Close()
	}, nil
}

// archive adds the previous process to the history, unless it has shut down.
func archive(dir string) error {
	last, found := readOutput(dir)
	if !found {
		return nil
	}
	if last.Kind == Killed {
		last.At = time.Now()
	}
	history, err := json.Marshal(add(readHistory(dir), last))
	if err != nil {
		return err
	}
	return atomicfile.Replace(filepath.Join(dir, historyName), history, 0o600)
}

// redirect makes the runtime write a copy of its traceback to a new file at path.
func redirect(path string) error {
	os.Remove(path)
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := fmt.Fprintln(f, release.Number); err != nil {
		return err
	}
	return debug.SetCrashOutput(f, debug.CrashOptions{})
}

// Read returns the last crashes in dir, oldest first. It ignores files that are missing or damaged.
func Read(dir string) []Crash {
	dir = filepath.Join(dir, dirName)
	history := readHistory(dir)
	if last, found := readOutput(dir); found && last.Kind != Killed { // without a traceback it may be running
		return add(history, last)
	}
	return history
}

// add appends a crash to a history of at most maxCrashes. It drops kills first, which tell the least.
func add(history []Crash, c Crash) []Crash {
	if len(history) >= maxCrashes {
		drop := max(0, slices.IndexFunc(history, func(c Crash) bool { return c.Kind == Killed }))
		history = slices.Delete(history, drop, drop+1)
	}
	return append(history, c)
}

func readHistory(dir string) (history []Crash) {
	text, _, err := readStart(filepath.Join(dir, historyName))
	if err != nil || json.Unmarshal(text, &history) != nil {
		return nil
	}
	return history
}

func readOutput(dir string) (c Crash, found bool) {
	text, modified, err := readStart(filepath.Join(dir, outputName))
	version, traceback, complete := strings.Cut(string(text), "\n")
	if err != nil || !complete {
		return Crash{}, false
	}
	c = summarize(traceback)
	c.Version = releaseNumber.FindString(version)
	c.At = modified
	return c, true
}

// readStart returns the first maxRead bytes of a file, and its modification time.
func readStart(path string) ([]byte, time.Time, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, time.Time{}, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, time.Time{}, err
	}
	text, err := io.ReadAll(io.LimitReader(f, maxRead))
	return text, info.ModTime(), err
}
