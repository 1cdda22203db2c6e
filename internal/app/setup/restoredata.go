package setup

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/onelease/onelease/internal/app/process/upprocess"
	"github.com/onelease/onelease/internal/lib/dircopy"
	"github.com/onelease/onelease/internal/lib/plugindata"
	"github.com/onelease/onelease/internal/lib/statedir"
)

// A backup has no data of plugins. One that started without its data would serve an empty site, and accept writes.
// So a restore with plugins prepares the places for their data, and leaves the start to a second run of setup.

// awaitedData lists where the operator must put the plugins' data.
type awaitedData struct {
	stateDirs map[string][]string // by site
	// named are the paths in the plugins' settings at which the unit can save, and which a new machine therefore lacks.
	named []string
}

// findAwaitedData returns the places of the managed plugins in cfg. It has an entry for each restored site.
func (p *Plan) findAwaitedData(cfg upprocess.Config) awaitedData {
	data := awaitedData{stateDirs: map[string][]string{}}
	for site := range p.invitedSites {
		data.stateDirs[site] = nil
	}

	writable := filepath.Dir(p.host.path(stateDir))
	for _, s := range cfg.AllSites() {
		for _, service := range s.Services {
			if service.Builtin != "" || service.UnmanagedData {
				continue
			}
			dir := plugindata.Of(upprocess.SiteDir(cfg.Dir, s.Name), service.Called()).Data()
			data.stateDirs[s.Called()] = append(data.stateDirs[s.Called()], dir)

			for _, path := range service.NamedPaths() {
				isOneleases := dircopy.IsWithin(path, cfg.Dir) || dircopy.IsWithin(cfg.Dir, path)
				if dircopy.IsWithin(path, writable) && !isOneleases {
					data.named = append(data.named, path)
				}
			}
		}
	}
	slices.Sort(data.named)
	data.named = slices.Compact(data.named)
	return data
}

func (d awaitedData) allStateDirs() (dirs []string) {
	for _, ofSite := range d.stateDirs {
		dirs = append(dirs, ofSite...)
	}
	slices.Sort(dirs)
	return dirs
}

// awaitsData reports whether the run ends before the start of the site.
func (p *Plan) awaitsData() bool { return len(p.data.allStateDirs()) > 0 }

// planDataDirs creates the state directories, and the directories of the named paths.
func (p *Plan) planDataDirs() {
	dirs := p.data.allStateDirs()
	for _, path := range p.data.named {
		dirs = append(dirs, filepath.Dir(path))
	}
	for _, dir := range slices.Compact(dirs) {
		if _, err := os.Stat(dir); err != nil && dir != filepath.Dir(p.host.path(stateDir)) {
			p.add(&dataDirCreation{path: dir, owner: p.host.service})
		}
	}
}

// printNextSteps prints where the data belongs, and the command that then starts the sites.
func (d awaitedData) printNextSteps(out io.Writer) {
	fmt.Fprintln(out, "Restored, but not started. Put the plugins' data in these places, as docs/plugin-data.md shows:")
	for _, path := range append(d.allStateDirs(), d.named...) {
		fmt.Fprintln(out, "    "+path)
	}
	fmt.Fprintln(out, "Then start the sites, also if there is no data to put back, with:\n    onelease setup")
}

// A dataDirCreation creates an empty directory and its parents for the unit's user.
type dataDirCreation struct {
	path    string
	owner   owner
	created []string // the innermost first
}

func (c *dataDirCreation) describe() []string { return []string{"create " + c.path} }

// apply acts as the parent's owner, who could replace a directory by a link.
func (c *dataDirCreation) apply() (err error) {
	leave, err := statedir.Enter(c.path, false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, leave()) }()
	return c.create(c.path)
}

func (c *dataDirCreation) create(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := c.create(filepath.Dir(dir)); err != nil {
		return err
	}

	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	c.created = slices.Insert(c.created, 0, dir)
	if os.Geteuid() != 0 {
		return nil
	}
	return os.Lchown(dir, c.owner.uid, c.owner.gid)
}

func (c *dataDirCreation) revert() (err error) {
	for _, dir := range c.created {
		err = errors.Join(err, os.Remove(dir))
	}
	return err
}
