package tour

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/internal/tempdir"
	"github.com/onelease/onelease/internal/userfile"
)

// The entries of a workDir, besides those that are named after a machine.
const (
	networkFile    = "network.toml"
	configFile     = "up.toml"
	definitionFile = "site.toml"
	keyFile        = "site.dat"
	tokenFile      = "token"
	pluginFile     = "app"
	executableLink = "onelease"
)

const (
	// These are the longest paths of parents that leave room for the sockets of machines, and for those of plugins.
	maxParent     = 50
	maxTempParent = len("/var/tmp")
	// memoryParent is where machines keep their sessions for a restart.
	memoryParent = "/dev/shm"
)

// A workDir holds all files of a tour.
type workDir struct {
	path       string
	temp       string // the machines' $TMPDIR
	memory     string // a directory in memoryParent, or empty
	executable string
	// noPlugins is the reason why no plugin can run from the directory, or nil.
	noPlugins error
	releases  []func() // see tempdir.Keep
}

func newWorkDir() (*workDir, error) {
	executable, err := os.Executable()
	if err != nil {
		return nil, err
	}
	d := &workDir{executable: executable}
	d.path, err = makeDir(parents(maxParent), "onelease-demo-")
	if err != nil {
		return nil, fmt.Errorf("create a temporary directory: %w: set TMPDIR to a short path that you can write to", err)
	}
	d.temp, err = makeDir(parents(maxTempParent), "ol-")
	if err != nil {
		return nil, errors.Join(err, d.remove())
	}
	d.releases = []func(){tempdir.Keep(d.path), tempdir.Keep(d.temp)}

	d.noPlugins = checkPlugins(d.path)
	d.memory, _ = makeDir([]string{memoryParent}, "onelease-demo-") // machines also run without it
	return d, nil
}

// parents returns the places for a directory, the best first. /var/tmp precedes /tmp, since a confined plugin can
// create no file beside the directory.
func parents(maxLength int) []string {
	cache, _ := os.UserCacheDir()
	var good, withoutPlugins []string
	for _, dir := range []string{os.Getenv("TMPDIR"), "/var/tmp", "/tmp", cache, os.Getenv("XDG_RUNTIME_DIR"), memoryParent} {
		isPlain := filepath.IsAbs(dir) && userfile.Quote(dir) == dir // the line "#!" has no quoting
		switch {
		case !isPlain || len(dir) > maxLength:
		case checkPlugins(dir) == nil:
			good = append(good, dir)
		default:
			withoutPlugins = append(withoutPlugins, dir)
		}
	}
	return append(append(good, withoutPlugins...), os.TempDir())
}

// makeDir creates a directory in the first parent that allows it. Its name is short, for the printed commands.
func makeDir(parents []string, prefix string) (dir string, err error) {
	for _, parent := range parents {
		dir = filepath.Join(parent, prefix+strings.ToLower(rand.Text()[:5]))
		err = os.Mkdir(dir, 0o700)
		if err == nil {
			return filepath.Abs(dir)
		}
	}
	return "", err
}

func (d *workDir) join(name string) string { return filepath.Join(d.path, name) }

func (d *workDir) write(name, text string) error {
	return os.WriteFile(d.join(name), []byte(text), 0o600)
}

// environ returns an environment in which a machine keeps all of its files in d, and reports to no service manager.
func (d *workDir) environ() []string {
	return append(os.Environ(), "TMPDIR="+d.temp, "RUNTIME_DIRECTORY="+cmp.Or(d.memory, d.path), "XDG_RUNTIME_DIR=", "NOTIFY_SOCKET=")
}

// commandName returns how to run this executable from any directory.
func (d *workDir) commandName() string {
	inPath, _ := exec.LookPath("onelease")
	if resolved, err := filepath.EvalSymlinks(inPath); err == nil && resolved == d.executable {
		return "onelease"
	}
	return userfile.Quote(d.executable)
}

func (d *workDir) remove() error {
	for _, release := range d.releases {
		defer release()
	}
	return errors.Join(dircopy.Remove(d.path), os.RemoveAll(d.temp), os.RemoveAll(d.memory))
}
