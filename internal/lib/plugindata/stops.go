package plugindata

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/internal/lib/atomicfile"
	"github.com/onelease/onelease/internal/lib/disk"
	"github.com/onelease/onelease/internal/lib/plaintext"
)

// This file keeps the reason for a service's unclean stop until its next clean one.
//
// The record is a line of text, padded with spaces, and blank after a clean stop. Saves fail when the disk is full, so
// the file is created in advance, and overwritten in place.

const (
	stopRecordName = "last-stop"
	stopRecordSize = 2048
)

// stopStates maps each absolute Dir to its *stopState.
var stopStates sync.Map

// A stopState has what this process knows of a Dir's stops.
type stopState struct {
	writeMu sync.Mutex // held while the record changes, so that a disk that hangs blocks no status; acquired before mu

	mu       sync.Mutex
	pending  []*Stop
	unstored string // the record, if it could not be written
}

func (d Dir) stopState() *stopState {
	state, _ := stopStates.LoadOrStore(d.absolute(), new(stopState))
	return state.(*stopState)
}

// A Stop is a stop of a service that has begun.
type Stop struct {
	dir   Dir
	state *stopState
	timer *time.Timer
	// notice is for SlowStop. interruption is the record for the case that this process does not get to call End.
	notice, interruption string

	// state.mu guards these.
	isSlow     bool
	isOutdated bool // another stop has failed meanwhile
}

// BeginStop records that the service is stopping. If that takes longer than delay, SlowStop returns the notice. The
// caller must call End.
func (d Dir) BeginStop(delay time.Duration, notice string) *Stop {
	s := &Stop{dir: d, notice: notice, interruption: dated("Onelease exited before the service had stopped")}
	if d == "" {
		return s
	}

	s.state = d.stopState()
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	s.state.pending = append(s.state.pending, s)
	s.timer = time.AfterFunc(delay, s.markSlow)
	return s
}

func dated(reason string) string { return time.Now().UTC().Format(time.RFC3339) + ": " + reason }

// markSlow prepares for a kill of this process, as by a service manager that does not wait long enough.
func (s *Stop) markSlow() {
	s.state.writeMu.Lock()
	defer s.state.writeMu.Unlock()

	s.state.mu.Lock()
	s.isSlow = true
	isPending := slices.Contains(s.state.pending, s)
	s.state.mu.Unlock()

	if isPending && s.dir.readStopRecord() == "" {
		_ = s.dir.writeStopRecord(s.interruption) // End reports a disk that fails
	}
}

// InterruptStops records that this process exits during the stops in progress.
func (d Dir) InterruptStops() {
	state := d.stopState()
	state.mu.Lock()
	pending := slices.Clone(state.pending)
	state.mu.Unlock()

	for _, s := range pending {
		s.markSlow()
	}
}

// End records the result of the stop, which is nil if it was clean. It returns an error if a restart would forget that.
func (s *Stop) End(result error) (err error) {
	if s.dir == "" {
		return nil
	}
	s.timer.Stop()
	s.state.writeMu.Lock()
	defer s.state.writeMu.Unlock()

	s.state.mu.Lock()
	isOutdated := s.isOutdated
	s.state.mu.Unlock()

	var record string
	switch {
	case result != nil:
		record = dated(plaintext.Shorten(strings.ReplaceAll(result.Error(), "\n", "; "), stopRecordSize/2))
		err = s.dir.writeStopRecord(record)
	case !isOutdated && s.dir.readStopRecord() != "":
		err = s.dir.writeStopRecord("")
	}

	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	s.state.pending = slices.DeleteFunc(s.state.pending, func(other *Stop) bool { return other == s })
	if result == nil && isOutdated {
		return nil
	}
	for _, other := range s.state.pending {
		other.isOutdated = other.isOutdated || result != nil
	}
	s.state.unstored = ""
	if err != nil {
		s.state.unstored = record
	}
	return err
}

// IsStopping reports whether a stop is in progress.
func (d Dir) IsStopping() bool {
	state := d.stopState()
	state.mu.Lock()
	defer state.mu.Unlock()
	return len(state.pending) > 0
}

// SlowStop returns the notice of the oldest slow stop that is in progress, or "".
func (d Dir) SlowStop() string {
	state := d.stopState()
	state.mu.Lock()
	defer state.mu.Unlock()
	for _, s := range state.pending {
		if s.isSlow {
			return s.notice
		}
	}
	return ""
}

// UncleanStop returns the time of the last stop and why it was unclean, or "" if it was clean.
func (d Dir) UncleanStop() string {
	state := d.stopState()
	state.mu.Lock()
	pending := slices.Clone(state.pending)
	unstored := state.unstored
	state.mu.Unlock()
	if unstored != "" {
		return unstored
	}

	record := d.readStopRecord()
	if slices.ContainsFunc(pending, func(s *Stop) bool { return s.interruption == record }) {
		return ""
	}
	return record
}

// StopRecord returns the path of the file that UncleanStop reads.
func (d Dir) StopRecord() string { return d.path(stopRecordName) }

// ReserveStopRecord creates a blank record, unless there is one. It is only a precaution, so it ignores errors.
func (d Dir) ReserveStopRecord() {
	if d != "" && !d.has(stopRecordName) {
		_ = atomicfile.Replace(d.StopRecord(), padStopRecord(""), 0o600)
	}
}

func padStopRecord(record string) []byte {
	padded := bytes.Repeat([]byte(" "), stopRecordSize)
	copy(padded, record)
	padded[stopRecordSize-1] = '\n'
	return padded
}

func (d Dir) readStopRecord() string {
	if d == "" {
		return ""
	}
	if _, err := os.Lstat(d.StopRecord()); err != nil { // also if d is another file beside the services' directories
		return ""
	}

	text, err := os.ReadFile(d.StopRecord())
	switch {
	case err != nil:
		return "its record is unreadable: " + err.Error()
	case len(text) == 0:
		return "the reason could not be stored, so see the log"
	}
	return plaintext.Shorten(string(text), stopRecordSize)
}

func (d Dir) writeStopRecord(record string) error {
	return disk.Overwrite(d.StopRecord(), func() error {
		if err := os.MkdirAll(string(d), 0o700); err != nil {
			return err
		}
		file, err := os.OpenFile(d.StopRecord(), os.O_WRONLY|os.O_CREATE, 0o600)
		if err != nil {
			return err
		}
		_, err = file.Write(padStopRecord(record))
		return errors.Join(err, file.Sync(), file.Close())
	})
}
