package plugindata

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/internal/family"
	"github.com/onelease/onelease/internal/retry"
)

// A plugin outlives a crash of Onelease, so that it can save. It is then an orphan, and nothing else may use its data.
// Each process therefore inherits a locked file, which names its family.

const (
	markPrefix         = "running-"
	orphanPollInterval = 50 * time.Millisecond
)

// ownMarkPrefix begins the names of this process's marks.
var ownMarkPrefix = markPrefix + rand.Text()[:8] + "-"

// A Mark shows a later Onelease that a process is still running.
type Mark struct {
	// File is for the process to inherit. It is read-only.
	File *os.File
}

// NewMark returns a Mark for a process that is about to start. The caller must Remove it.
func (d *Store) NewMark() (*Mark, error) {
	file, err := os.OpenFile(d.path(ownMarkPrefix+rand.Text()[:8]), os.O_RDONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}

	m := &Mark{file}
	if err := tryLock(file); err != nil {
		m.Remove()
		return nil, fmt.Errorf("lock %s: %w", file.Name(), err)
	}
	return m, nil
}

// SetFamily records the processes. Without that, as on a full disk, an orphan is awaited but never killed.
func (m *Mark) SetFamily(f family.Family) error {
	return os.WriteFile(m.File.Name(), []byte(f.String()), 0o600)
}

// Remove must be called once the process has exited. m may be nil.
func (m *Mark) Remove() {
	if m == nil {
		return
	}
	_ = os.Remove(m.File.Name()) // the next start tries again
	m.File.Close()
}

// familyOf returns the processes of a mark, or the zero Family if they are unknown.
func familyOf(mark string) family.Family {
	text, _ := os.ReadFile(mark) // they are then unknown
	return family.Parse(string(text))
}

// killProcesses kills the marked processes of this Onelease.
func (d *Store) killProcesses() {
	for _, mark := range d.list(ownMarkPrefix) {
		familyOf(mark).Kill()
	}
}

// orphans returns the family of each orphan, which is zero where that is unknown. It removes the marks of the others.
func (d *Store) orphans() (all []family.Family) {
	if d.dir == "" {
		return nil
	}

	for _, path := range d.list(markPrefix) {
		if strings.HasPrefix(filepath.Base(path), ownMarkPrefix) {
			continue
		}

		f := familyOf(path)
		isHeld := isLocked(path)
		isUnknown := isHeld && f == family.Family{}
		if !isHeld { // after a reboot, another program may have the group's ID
			f.Group = 0
		}

		if isUnknown || len(f.Members()) > 0 {
			all = append(all, f)
		} else {
			_ = os.Remove(path) // the next call tries again
		}
	}
	return all
}

// HasOrphans reports whether a plugin that an earlier Onelease has started is still running.
func (d *Store) HasOrphans() bool { return len(d.orphans()) > 0 }

var errOrphan = errors.New("a process of the plugin has outlived Onelease, and may still be saving: try again")

// AwaitOrphans waits until HasOrphans is false. It kills them after timeout, which is an unclean stop. It fails only if
// ctx is canceled.
func (d *Store) AwaitOrphans(ctx context.Context, timeout time.Duration, log *slog.Logger) error {
	orphans := d.orphans()
	if len(orphans) == 0 {
		return nil
	}
	log.Info("waiting for the plugin's process from before Onelease's exit", "pids", membersOf(orphans), "limit", timeout)

	// The notice is all that this stop needs: it continues if this process exits too.
	notice := fmt.Sprintf("waiting for the plugin's process from before Onelease's exit to save, for at most %v", timeout)
	stop := d.BeginPluginStop(0, notice, func() bool { return false })
	var result error
	defer func() { _ = stop.End(result) }() // the log has the result too

	patience, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for _, f := range orphans {
		f.Thaw() // Onelease may have died during a Freeze
		go stopLeftovers(patience, f)
	}

	for ; len(orphans) > 0; orphans = d.orphans() {
		isOverdue := errors.Is(patience.Err(), context.DeadlineExceeded)
		if pids := membersOf(orphans); result == nil && isOverdue && len(pids) > 0 {
			result = fmt.Errorf("the plugin outlived Onelease, and was ended %v after the next start", timeout)
			log.Error("killing the plugin's process from before Onelease's exit", "pids", pids, "err", result)
			for _, f := range orphans {
				f.Kill()
			}
		}

		if !retry.Sleep(ctx, orphanPollInterval) {
			return context.Cause(ctx)
		}
	}
	return nil
}

// stopLeftovers stops what an orphan leaves, as its own Onelease would have. The orphan has had its signal.
func stopLeftovers(ctx context.Context, f family.Family) {
	for slices.Contains(f.Members(), f.Group) {
		if !retry.Sleep(ctx, orphanPollInterval) {
			return
		}
	}
	f.Stop(ctx, 0)
}

func membersOf(families []family.Family) (pids []int) {
	for _, f := range families {
		pids = append(pids, f.Members()...)
	}
	return pids
}
