package tempdir

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/internal/lib/retry"
)

// Keep protects an existing directory until release is called. It does nothing unless the directory is in a temporary
// one, since the lock would be in the way of a program that locks the same directory.
func Keep(dir string) (release func()) {
	path := resolve(dir)
	contains := func(parent string) bool { return strings.HasPrefix(path, resolve(parent)+string(filepath.Separator)) }
	if !slices.ContainsFunc(defaultParents(), contains) {
		return func() {}
	}
	return lock(path)
}

// resolve returns an absolute path without links, as far as that is possible.
func resolve(path string) string {
	if absolute, err := filepath.Abs(path); err == nil {
		path = absolute
	}
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		path = resolved
	}
	return path
}

// KeepPrivate protects all of /tmp and /var/tmp until release is called, if they are private to this process's unit.
// To the cleaner those are ordinary directories within the machine's. systemd deletes them when the unit stops.
func KeepPrivate() (release func()) {
	mounts, _ := os.ReadFile("/proc/self/mountinfo") // other systems have no units
	var unlocks []func()
	for _, dir := range privateDirs(string(mounts)) {
		unlocks = append(unlocks, lock(dir))
	}
	return func() {
		for _, unlock := range unlocks {
			unlock()
		}
	}
}

// privateDirs returns the systemDirs that PrivateTmp has replaced. mounts has the format of proc_pid_mountinfo(5).
func privateDirs(mounts string) (dirs []string) {
	const rootField, mountPointField = 3, 4
	for line := range strings.Lines(mounts) {
		fields := strings.Fields(line)
		if len(fields) <= mountPointField {
			continue
		}
		isPrivate := strings.Contains(fields[rootField], "/systemd-private-")
		if isPrivate && slices.Contains(systemDirs, fields[mountPointField]) {
			dirs = append(dirs, fields[mountPointField])
		}
	}
	return dirs
}

// watchInterval is how often Watch looks for its directory.
const watchInterval = 2 * time.Second

// Watch creates a directory again whenever it has vanished, protects it, and calls refill. It does so until stop is called.
func Watch(dir string, refill func()) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var watching sync.WaitGroup
	watching.Go(func() {
		unlock := func() {}
		for retry.Sleep(ctx, watchInterval) {
			if os.Mkdir(dir, 0o700) != nil { // it normally exists
				continue
			}
			unlock()
			unlock = lock(dir)
			refill()
		}
		unlock()
	})
	return func() {
		cancel()
		watching.Wait()
	}
}
