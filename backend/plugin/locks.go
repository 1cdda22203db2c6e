package plugin

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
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
	locked := descriptorsOf(strconv.Itoa(i.pid()))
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

// descriptorsOf returns the fdinfo files of a process and its descendants.
func descriptorsOf(pid string) (all []string) {
	for _, member := range familyOf(pid) {
		files, _ := filepath.Glob("/proc/" + member + "/fdinfo/*")
		all = append(all, files...)
	}
	return all
}

// familyOf returns the IDs of a process and its descendants.
func familyOf(pid string) []string {
	all := []string{pid}
	lists, _ := filepath.Glob("/proc/" + pid + "/task/*/children")
	for _, list := range lists {
		children, _ := os.ReadFile(list) // the thread may have exited
		for _, child := range strings.Fields(string(children)) {
			all = append(all, familyOf(child)...)
		}
	}
	return all
}
