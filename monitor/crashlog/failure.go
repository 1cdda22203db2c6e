package crashlog

import (
	"encoding/json"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/release"
)

// failureName exists from a process's exit with an error until a later one has started.
const failureName = "failure.json"

// A Failure is a process that exited with an error.
type Failure struct {
	// Event is CannotStart or Stopped.
	Event string `json:"event"`
	// Reason is the kind of the error, and never its text.
	Reason  string `json:"reason"`
	Version string `json:"version"`
	// Count is how many processes in a row have failed in this way.
	Count int `json:"count"`
}

// The values of Failure.Event.
const (
	CannotStart = "cannot start"
	Stopped     = "stopped with an error"
)

// RecordFailure stores how the process in dir has failed.
func RecordFailure(dir, event, reason string) error {
	f := Failure{Event: event, Reason: reason, Version: release.Number, Count: 1}
	if last := ReadFailure(dir); last != nil && last.Event == event && last.Reason == reason {
		f.Count += last.Count
	}
	content, err := json.Marshal(f)
	if err == nil {
		err = os.MkdirAll(filepath.Join(dir, dirName), 0o700)
	}
	if err != nil {
		return err
	}
	return atomicfile.Replace(filepath.Join(dir, dirName, failureName), content, 0o600)
}

// ForgetFailure removes the record of RecordFailure, if there is one.
func ForgetFailure(dir string) { os.Remove(filepath.Join(dir, dirName, failureName)) }

// ReadFailure returns the record of RecordFailure, or nil if that is missing or damaged.
func ReadFailure(dir string) (f *Failure) {
	text, _, err := readStart(filepath.Join(dir, dirName, failureName))
	if err != nil || json.Unmarshal(text, &f) != nil {
		return nil
	}
	return f
}
