package ramfile

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// lifetime is how long after its last change an unused file is kept. No tunnel or session lasts longer.
const lifetime = 11 * time.Minute

var errNoMemory = errors.New("no writable tmpfs at /dev/shm, $RUNTIME_DIRECTORY or $XDG_RUNTIME_DIR")

// mounts holds the arguments of Mount.
var mounts sync.Map

// Mount makes memory the only memory-backed directory for dir and the directories below it, until
// unmount is called. A simulation uses it to give each machine its own memory.
func Mount(dir, memory string) (unmount func()) {
	mounts.Store(dir, memory)
	return func() { mounts.Delete(dir) }
}

// memoryDirs returns this user's directories in memory, the preferred one first.
func memoryDirs(dir string) (dirs []string, err error) {
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if memory, ok := mounts.Load(dir); ok {
			return []string{memory.(string)}, nil
		}
	}
	for _, parent := range candidates() {
		dir := filepath.Join(parent, fmt.Sprint("onelease-", os.Geteuid()))
		if _, err := os.Lstat(dir); err != nil && len(dirs) > 0 {
			continue // it is needed neither for new files nor for a predecessor's
		}
		if isMemory(parent) && MakePrivate(dir) == nil {
			dirs = append(dirs, dir)
		}
	}
	if len(dirs) == 0 {
		return nil, errNoMemory
	}
	return dirs, nil
}

// candidates returns the directories that may be in memory. By default systemd empties a unit's runtime
// directory at a restart, so only one that is named for Onelease is preferred to /dev/shm.
func candidates() []string {
	var ours, others []string
	for _, dir := range filepath.SplitList(os.Getenv("RUNTIME_DIRECTORY")) {
		if strings.HasPrefix(filepath.Base(dir), "onelease") {
			ours = append(ours, dir)
		} else {
			others = append(others, dir)
		}
	}
	return slices.Concat(ours, []string{"/dev/shm", os.Getenv("XDG_RUNTIME_DIR")}, others)
}

// sweep removes the files that no process has taken within their lifetime. After an error they remain
// for the next call.
func sweep(dir string) {
	_ = touch(dir) // the files' times are compared with the clock that has set them
	now, err := os.Stat(dir)
	if err != nil {
		return
	}
	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		info, err := entry.Info()
		if err != nil || now.ModTime().Sub(info.ModTime()) < lifetime {
			continue
		}
		if file, err := os.Open(filepath.Join(dir, entry.Name())); err == nil {
			_ = removeUnused(file)
			file.Close()
		}
	}
}
