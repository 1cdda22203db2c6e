package plugin

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/internal/confine"
	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/internal/tempdir"
)

// Each instance has new directories for its sockets, its temporary files and its cache. None of them is data, and all
// are removed when it exits. If one that it needs vanishes, watchFiles has the instance replaced, since a plugin learns
// the paths only at its start.

// maxSocketPath is the longest path of a unix socket (unix(7)). maxSocketName is the length that
// go-plugin appends to the directory: "/plugin-dir1234567890/plugin1234567890".
const (
	maxSocketPath = 107
	maxSocketName = 40
)

// makeSocketDir creates a private directory whose path leaves room for socket names.
func makeSocketDir(parent string) (*tempdir.Dir, error) {
	for _, place := range []string{parent, "/tmp"} {
		dir, err := tempdir.Make(place, "onelease-")
		if err != nil {
			return nil, fmt.Errorf("create directory for the plugin's sockets: %w", err)
		}
		if hasRoomForSockets(dir.Path()) {
			return dir, nil
		}

		dir.Remove()
		isInConfiguredParent := parent != "" && filepath.Dir(dir.Path()) == filepath.Clean(parent)
		if isInConfiguredParent {
			break
		}
	}
	return nil, fmt.Errorf("%w: TempDir %s is too long a path for sockets: use one of at most %d bytes", ErrConfig, parent, maxSocketPath-maxSocketName-20)
}

func hasRoomForSockets(dir string) bool { return len(dir)+maxSocketName <= maxSocketPath }

// These begin the names of an instance's directories in Config.Dir. A random number follows.
const (
	tempPrefix  = ".tmp-"
	cachePrefix = ".cache-"
)

// provideTempDirs creates and returns $TMPDIR, $XDG_CACHE_HOME and $XDG_RUNTIME_DIR. view is nil for an unconfined process.
func (i *instance) provideTempDirs(view *confine.View) (env []string, err error) {
	i.s.removeAbandonedDirs()

	// In Config.Dir no other plugin can read them, but programs also create sockets in $TMPDIR.
	tempParent := i.s.cfg.Dir
	if !hasRoomForSockets(filepath.Join(tempParent, tempPrefix+"1234567890")) {
		tempParent = ""
	}
	i.tempDir, err = i.makeDir(tempParent, tempPrefix)
	if err != nil {
		return nil, fmt.Errorf("create the plugin's temporary directory: %w", err)
	}
	i.cacheDir, err = i.makeDir(i.s.cfg.Dir, cachePrefix)
	if err != nil {
		return nil, fmt.Errorf("create the plugin's cache directory: %w", err)
	}
	runtimeDir := filepath.Join(i.dir.Path(), "run")
	if err := os.Mkdir(runtimeDir, 0o700); err != nil {
		return nil, fmt.Errorf("create the plugin's runtime directory: %w", err)
	}

	if view != nil {
		view.Show(i.tempDir.Path())
		view.Show(i.cacheDir.Path())
		if view.Splits("/tmp") {
			i.log.Info("confined plugin can create files in $TMPDIR, but not in /tmp, which has files of Onelease")
		}
	}

	return []string{"TMPDIR=" + i.tempDir.Path(), "XDG_CACHE_HOME=" + i.cacheDir.Path(), "XDG_RUNTIME_DIR=" + runtimeDir}, nil
}

// makeDir creates a directory in parent. Without one, or if its disk is full, it uses the directory of the sockets.
func (i *instance) makeDir(parent, prefix string) (*tempdir.Dir, error) {
	if parent != "" {
		if dir, err := tempdir.Make(parent, prefix); err == nil {
			return dir, nil
		}
	}
	return tempdir.Make(i.dir.Path(), prefix)
}

// removeTempDirs removes the instance's directories, even if the plugin has made folders in them read-only.
func (i *instance) removeTempDirs() {
	for _, dir := range []*tempdir.Dir{i.tempDir, i.cacheDir, i.dir} {
		_ = dircopy.Remove(dir.Path()) // the next start, or the system's cleaner, tries again
		_ = dir.Remove()
	}
}

// removeAbandonedDirs removes the directories that a crash of Onelease has left, unless their process may still be saving.
func (s *Supervisor) removeAbandonedDirs() {
	if s.cfg.Dir == "" || s.store.HasOrphans() {
		return
	}
	for _, path := range tempdir.Abandoned(s.cfg.Dir, tempPrefix, cachePrefix) {
		_ = dircopy.Remove(path) // the next start tries again
	}
}

// lostFile returns the path of a temporary file that the instance needs and that has vanished, or "". go-plugin's
// socket is not among them, since its connection stays open.
func (i *instance) lostFile() string {
	if tempdir.IsGone(i.data.path) { // the plugin connects to it for each stream
		return i.data.path
	}

	// The plugin may not need this one, so no stream is reset for it. It may also have removed it itself, and would
	// do so again after each restart.
	mayRestart := i.traffic.streamsOpen.Load() == 0 && !i.s.wasJustRenewed()
	if mayRestart && tempdir.IsGone(i.tempDir.Path()) {
		return i.tempDir.Path()
	}
	return ""
}
