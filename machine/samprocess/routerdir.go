package samprocess

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/internal/dirlock"
	"github.com/onelease/onelease/internal/ramfile"
	"github.com/onelease/onelease/internal/tempdir"
)

// A routerDir holds the directories of a bridge's embedded routers. A bridge has no setting for it, so it is
// named after the bridge's addresses, by which the next process finds the keys to the kept tunnels.
type routerDir struct {
	path string
	lock *dirlock.Held // nil if the directory is only temporary
	temp *tempdir.Dir  // nil unless it is

	stopWatching func() // see watch
}

func openRouterDir(listen []string) (*routerDir, error) {
	name := fmt.Sprintf("onelease-sam-%.8x", sha256.Sum256(fmt.Append(nil, os.Geteuid(), listen)))
	path := filepath.Join(cmp.Or(os.Getenv("STATE_DIRECTORY"), os.TempDir()), name) // a unit's /tmp ends with its process
	if ramfile.MakePrivate(path) == nil {
		if lock, err := dirlock.Lock(path); err == nil {
			return &routerDir{path: path, lock: lock}, nil
		}
	}

	temp, err := tempdir.Make("", "onelease-sam-")
	if err != nil {
		return nil, fmt.Errorf("create a directory for the routers' caches: %w", err)
	}
	return &routerDir{path: temp.Path(), temp: temp}, nil
}

// of returns the directory of one router.
func (d *routerDir) of(name string) string { return filepath.Join(d.path, "router-"+name) }

// watch creates the routers' directories again if d vanishes. d may be nil.
func (d *routerDir) watch(routers []onelease.Router) {
	if d == nil {
		return
	}
	d.stopWatching = tempdir.Watch(d.path, func() {
		for _, r := range routers {
			_ = os.Mkdir(d.of(r.Name), 0o700) // the router logs that it cannot save its caches
		}
	})
}

// close removes the routers' caches. d may be nil.
func (d *routerDir) close() error {
	if d == nil {
		return nil
	}
	if d.stopWatching != nil {
		d.stopWatching()
	}
	if d.temp != nil {
		return d.temp.Remove()
	}

	files, err := filepath.Glob(filepath.Join(d.path, "router-*", "*"))
	for _, file := range files {
		if filepath.Base(file) != ramfile.KeyName {
			err = errors.Join(err, os.RemoveAll(file))
		}
	}
	return errors.Join(err, d.lock.Close())
}
