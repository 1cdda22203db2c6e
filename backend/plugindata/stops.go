package plugindata

import (
	"bytes"
	"cmp"
	"errors"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/disk"
	"github.com/onelease/onelease/internal/plaintext"
)

// This file keeps the reason for a service's latest unclean stop. No later stop says anything about that loss, so only
// time or the operator ends its warning.
//
// The record is a line "TIME: REASON", padded with spaces, or blank. Saves fail when the disk is full, so the file is
// created in advance, and overwritten in place.

const (
	stopRecordName = "last-stop"
	stopRecordSize = 2048
	// warningLifetime outlasts a weekend.
	warningLifetime = 3 * 24 * time.Hour
)

// A stopState has what this process knows of a Store's stops.
type stopState struct {
	writeMu sync.Mutex // held while the record changes, so that a disk that hangs blocks no status; acquired before mu

	mu      sync.Mutex
	pending []*Stop
	// provisional is the record for the case that this process exits during a stop. The file had earlier before.
	provisional, earlier string
	// unstored is the record if it could not be written. hadFile means that the operator can remove a file to end it.
	unstored string
	hadFile  bool
}

// A Stop is a stop of a service that has begun.
type Stop struct {
	dir    *Store
	state  *stopState
	timer  *time.Timer
	notice string // for SlowStop
	// interruption is the record for the case that this process does not get to call End.
	interruption string
	hasData      func() bool
	// isKilled means that InterruptStops has recorded the cause of any failure that follows.
	isKilled atomic.Bool

	// state.mu guards these.
	isSlow        bool
	isProvisional bool // the interruption has been recorded
}

// BeginStop records that the service is stopping. If that takes longer than delay, SlowStop returns the notice. The
// caller must call End.
func (d *Store) BeginStop(delay time.Duration, notice string) *Stop {
	return d.BeginPluginStop(delay, notice, func() bool { return true })
}

// BeginPluginStop is like BeginStop, but an exit of this process makes the stop unclean only if the plugin has data.
// hasData is called later, since it may wait for a disk.
func (d *Store) BeginPluginStop(delay time.Duration, notice string, hasData func() bool) *Stop {
	s := &Stop{
		dir:          d,
		notice:       notice,
		interruption: dated(time.Now(), "Onelease exited before the service had stopped"),
		hasData:      hasData,
	}
	if d.dir == "" {
		return s
	}

	s.state = &d.stops
	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	s.state.pending = append(s.state.pending, s)
	s.timer = time.AfterFunc(delay, s.markSlow)
	return s
}

func dated(t time.Time, reason string) string { return t.UTC().Format(time.RFC3339) + ": " + reason }

// dateOf returns the time of a record, or the zero time.
func dateOf(record string) time.Time {
	date, _, _ := strings.Cut(record, ": ")
	t, _ := time.Parse(time.RFC3339, date)
	return t
}

// markSlow prepares for a kill of this process, as by a service manager that does not wait long enough.
func (s *Stop) markSlow() {
	s.state.mu.Lock()
	s.isSlow = true
	s.state.mu.Unlock()
	if !s.hasData() {
		return
	}

	s.state.writeMu.Lock()
	defer s.state.writeMu.Unlock()
	stored := s.dir.readStopRecord()

	s.state.mu.Lock()
	isPending := slices.Contains(s.state.pending, s)
	if isPending {
		s.isProvisional = true
		s.state.earlier = s.state.settledLocked(stored)
		s.state.provisional = s.interruption
	}
	s.state.mu.Unlock()

	if isPending {
		_ = s.dir.writeStopRecord(s.interruption) // End reports a disk that fails
	}
}

// settledLocked returns the stored record, or the one whose place it takes provisionally.
func (state *stopState) settledLocked(stored string) string {
	if stored != "" && stored == state.provisional {
		return state.earlier
	}
	return stored
}

// InterruptStops records that this process exits during the stops in progress. It kills the plugin, which would
// otherwise keep the next start waiting.
func (d *Store) InterruptStops() {
	state := &d.stops
	state.mu.Lock()
	pending := slices.Clone(state.pending)
	state.mu.Unlock()

	for _, s := range pending {
		s.markSlow()
		s.isKilled.Store(true)
	}
	d.killProcesses()
}

// End records the result of the stop, which is nil if it was clean. It returns an error if a restart would forget that.
func (s *Stop) End(result error) (err error) {
	if s.state == nil {
		return nil
	}
	s.timer.Stop()
	s.state.writeMu.Lock()
	defer s.state.writeMu.Unlock()

	switch {
	case result == nil:
		err = s.withdrawProvisional()
	case !s.isKilled.Load():
		err = s.recordFailure(result)
	}

	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	s.state.pending = slices.DeleteFunc(s.state.pending, func(other *Stop) bool { return other == s })
	return err
}

// recordFailure replaces the record. The caller must hold state.writeMu.
func (s *Stop) recordFailure(reason error) error {
	record := dated(time.Now(), plaintext.Shorten(strings.ReplaceAll(reason.Error(), "\n", "; "), stopRecordSize/2))
	err := s.dir.writeStopRecord(record)
	hasFile := s.dir.has(stopRecordName)

	s.state.mu.Lock()
	defer s.state.mu.Unlock()
	s.state.unstored = ""
	if err != nil {
		s.state.unstored = record
		s.state.hadFile = hasFile
	}
	return err
}

// withdrawProvisional restores the earlier record, unless another slow stop still needs the provisional one. The caller
// must hold state.writeMu.
func (s *Stop) withdrawProvisional() error {
	stored := s.dir.readStopRecord()
	needsIt := func(other *Stop) bool { return other != s && other.isProvisional }

	s.state.mu.Lock()
	settled := s.state.settledLocked(stored)
	isNeeded := slices.ContainsFunc(s.state.pending, needsIt)
	s.state.mu.Unlock()

	if isNeeded || settled == stored {
		return nil
	}
	return s.dir.writeStopRecord(settled)
}

// IsStopping reports whether a stop is in progress.
func (d *Store) IsStopping() bool {
	state := &d.stops
	state.mu.Lock()
	defer state.mu.Unlock()
	return len(state.pending) > 0
}

// SlowStop returns the notice of the oldest slow stop that is in progress, or "".
func (d *Store) SlowStop() string {
	state := &d.stops
	state.mu.Lock()
	defer state.mu.Unlock()
	for _, s := range state.pending {
		if s.isSlow {
			return s.notice
		}
	}
	return ""
}

// UncleanStop returns the time of the latest unclean stop and its reason, or "" if there was none in the last three days.
func (d *Store) UncleanStop() string {
	d.forgetRemovedRecord()
	stored := d.readStopRecord()

	state := &d.stops
	state.mu.Lock()
	record := cmp.Or(state.unstored, state.settledLocked(stored))
	state.mu.Unlock()

	if time.Since(dateOf(record)) >= warningLifetime {
		return ""
	}
	return record
}

// forgetRemovedRecord lets the operator also end the warning of a record that could not be written.
func (d *Store) forgetRemovedRecord() {
	hasFile := d.has(stopRecordName)

	state := &d.stops
	state.mu.Lock()
	defer state.mu.Unlock()
	if state.hadFile && !hasFile {
		state.unstored = ""
	}
}

// StopRecord returns the path of the file that UncleanStop reads.
func (d *Store) StopRecord() string { return d.path(stopRecordName) }

// ReserveStopRecord creates a blank record, unless there is one. It is only a precaution, so it ignores errors.
func (d *Store) ReserveStopRecord() {
	if d.dir != "" && !d.has(stopRecordName) {
		d.forgetRemovedRecord()
		_ = atomicfile.Replace(d.StopRecord(), padStopRecord(""), 0o600)
	}
}

func padStopRecord(record string) []byte {
	padded := bytes.Repeat([]byte(" "), stopRecordSize)
	copy(padded, record)
	padded[stopRecordSize-1] = '\n'
	return padded
}

// readStopRecord returns the stored record or "". One that lacks a time gets that of its file.
func (d *Store) readStopRecord() string {
	if d.dir == "" {
		return ""
	}
	info, err := os.Lstat(d.StopRecord())
	if err != nil { // also if d is another file beside the services' directories
		return ""
	}

	text, err := os.ReadFile(d.StopRecord())
	record := plaintext.Shorten(string(text), stopRecordSize)
	switch {
	case err != nil:
		record = "its record is unreadable: " + err.Error()
	case len(text) == 0:
		record = "the reason could not be stored, so see the log"
	}

	if record != "" && dateOf(record).IsZero() {
		return dated(info.ModTime(), record)
	}
	return record
}

func (d *Store) writeStopRecord(record string) error {
	return disk.Overwrite(d.StopRecord(), func() error {
		if err := os.MkdirAll(d.dir, 0o700); err != nil {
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
