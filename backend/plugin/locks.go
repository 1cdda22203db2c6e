package plugin

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

// Two processes of a plugin that keeps a file locked cannot overlap, even if that is not in its state directory. The
// kernel knows which plugins do that, so it needs no setting.

const (
	// A lock counts if it is seen lockSamples times, which a mere transaction is not.
	lockSamples        = 10
	lockSampleInterval = 50 * time.Millisecond
)

// writeLock matches an exclusive lock of flock(2) or fcntl(2), in the format of proc_pid_fdinfo(5).
var writeLock = regexp.MustCompile(`(?m)^lock:.* WRITE `)

// keepsLock reports whether an instance holds an exclusive lock on a file continuously.
func (i *instance) keepsLock(ctx context.Context) bool {
	locked := i.descriptors("fdinfo")
	for range lockSamples {
		locked = slices.DeleteFunc(locked, func(path string) bool {
			info, _ := os.ReadFile(path) // the descriptor may have been closed
			return !writeLock.Match(info)
		})
		if len(locked) == 0 || !retry.Sleep(ctx, lockSampleInterval) {
			return false
		}
	}
	return true
}

// descriptors returns the entry of each descriptor of an instance's processes in their directory fd or fdinfo.
func (i *instance) descriptors(dir string) (paths []string) {
	for _, pid := range i.processes().Members() {
		entries, _ := filepath.Glob(fmt.Sprintf("/proc/%d/%s/*", pid, dir))
		paths = append(paths, entries...)
	}
	return paths
}
