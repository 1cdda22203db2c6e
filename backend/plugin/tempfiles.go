package plugin

import (
	"cmp"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/onelease/onelease/internal/confine"
	"github.com/onelease/onelease/internal/tempdir"
)

// Each instance has a new directory for its sockets, and some have another for their temporary files. If one vanishes,
// watchFiles has the instance replaced, since a plugin learns the paths only at its start.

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
		if len(dir.Path())+maxSocketName <= maxSocketPath {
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

// provideTempDir gives cmd a $TMPDIR if it cannot create files in /tmp. view is nil for an unconfined process.
func (i *instance) provideTempDir(cmd *exec.Cmd, view *confine.View) (err error) {
	switch {
	case view != nil && view.Splits("/tmp"):
		i.log.Info("confined plugin can create files in $TMPDIR, but not in /tmp, which has files of Onelease")
	case !tempdir.CanCreateIn("/tmp"):
		i.log.Info("plugin can create files in $TMPDIR, but not in /tmp, which does not exist")
	default:
		return nil
	}

	i.tempDir, err = tempdir.Make(cmp.Or(i.s.cfg.Dir, i.dir.Path()), "tmp-")
	if err != nil {
		return fmt.Errorf("create the plugin's temporary directory: %w", err)
	}
	if view != nil {
		view.Show(i.tempDir.Path())
	}
	cmd.Env = slices.Insert(cmd.Env, 0, "TMPDIR="+i.tempDir.Path()) // Config.Env overrides it
	return nil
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
	if i.tempDir != nil && mayRestart && tempdir.IsGone(i.tempDir.Path()) {
		return i.tempDir.Path()
	}
	return ""
}
