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
	"strconv"
	"strings"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

// A plugin outlives a crash of Onelease, so that it can save. It is then an orphan, and nothing else may use its data.
// Each process therefore inherits a locked file, which holds the number of its process group.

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

// SetGroup records the process group. Without that, as on a full disk, an orphan is awaited but never killed.
func (m *Mark) SetGroup(group int) error {
	return os.WriteFile(m.File.Name(), []byte(strconv.Itoa(group)), 0o600)
}

// Remove must be called once the process has exited.
func (m *Mark) Remove() {
	_ = os.Remove(m.File.Name()) // the next start tries again
	m.File.Close()
}

// groupOf returns the process group of a mark, or 0 if that is unknown.
func groupOf(mark string) int {
	text, _ := os.ReadFile(mark) // the group is then unknown
	group, err := strconv.Atoi(string(text))
	if err != nil || group <= 1 {
		return 0
	}
	return group
}

// killProcesses kills the marked processes of this Onelease.
func (d *Store) killProcesses() {
	for _, mark := range d.list(ownMarkPrefix) {
		if group := groupOf(mark); group != 0 {
			killGroup(group)
		}
	}
}

// orphanGroups returns the process group of each orphan, or 0 where that is unknown. It removes the marks of the others.
func (d *Store) orphanGroups() (groups []int) {
	if d.dir == "" {
		return nil
	}
	for _, path := range d.list(markPrefix) {
		if strings.HasPrefix(filepath.Base(path), ownMarkPrefix) {
			continue
		}

		group := groupOf(path)

		// A daemon that has left the group has the file too, but is no part of the plugin.
		if isLocked(path) && (group == 0 || groupExists(group)) {
			groups = append(groups, group)
		} else {
			_ = os.Remove(path) // the next call tries again
		}
	}
	return groups
}

// HasOrphans reports whether a plugin that an earlier Onelease has started is still running.
func (d *Store) HasOrphans() bool { return len(d.orphanGroups()) > 0 }

var errOrphan = errors.New("a process of the plugin has outlived Onelease, and may still be saving: try again")

// AwaitOrphans waits until HasOrphans is false. It kills them after timeout, which is an unclean stop. It fails only if
// ctx is canceled.
func (d *Store) AwaitOrphans(ctx context.Context, timeout time.Duration, log *slog.Logger) error {
	groups := d.orphanGroups()
	if len(groups) == 0 {
		return nil
	}
	log.Info("waiting for the plugin's process from before Onelease's exit", "groups", groups, "limit", timeout)

	// The notice is all that this stop needs: it continues if this process exits too.
	notice := fmt.Sprintf("waiting for the plugin's process from before Onelease's exit to save, for at most %v", timeout)
	stop := d.BeginPluginStop(0, notice, func() bool { return false })
	var result error
	defer func() { _ = stop.End(result) }() // the log has the result too

	for deadline := time.Now().Add(timeout); len(groups) > 0; groups = d.orphanGroups() {
		known := slices.DeleteFunc(groups, func(group int) bool { return group == 0 })
		if result == nil && len(known) > 0 && time.Now().After(deadline) {
			result = fmt.Errorf("the plugin outlived Onelease, and was ended %v after the next start", timeout)
			log.Error("killing the plugin's process from before Onelease's exit", "groups", known, "err", result)
			for _, group := range known {
				killGroup(group)
			}
		}
		if !retry.Sleep(ctx, orphanPollInterval) {
			return context.Cause(ctx)
		}
	}
	return nil
}
