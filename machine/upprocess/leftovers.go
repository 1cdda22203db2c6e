package upprocess

import (
	"context"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/dirlock"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/machine/sitestate"
)

// A leftover is a file with secrets that nothing else would remove: the stored sessions of a site that was
// removed, has joined a cluster or has moved to stock routers, or a temporary file of a process that crashed.

// leftoverLifetime is how long a leftover is kept at least. After that, no stored session can be resumed.
const leftoverLifetime = 10 * time.Minute

// removeLeftovers removes what it finds twice in a row, until ctx is canceled.
func (p *Process) removeLeftovers(ctx context.Context) {
	for before := p.findLeftovers(); retry.Sleep(ctx, leftoverLifetime); {
		found := p.findLeftovers()
		for _, path := range found {
			if !slices.Contains(before, path) {
				continue
			}
			if err := p.removeLeftover(path); err != nil {
				p.log.Warn("cannot remove an obsolete file", "path", path, "err", err)
			}
		}
		before = found
	}
}

func (p *Process) findLeftovers() (paths []string) {
	glob := func(pattern string) (paths []string) {
		names, _ := fs.Glob(os.DirFS(p.cfg.Dir), pattern) // the patterns are valid
		for _, name := range names {
			paths = append(paths, filepath.Join(p.cfg.Dir, name))
		}
		return paths
	}
	for _, dir := range []string{".", "*", "*/*"} {
		paths = append(paths, glob(path.Join(dir, atomicfile.StagedPattern))...)
	}

	storesSessions := p.machine == nil && len(p.cfg.Routers) == 0
	for _, sessions := range append(glob(assembly.SessionsName), glob(path.Join(sitestate.SitesName, "*", assembly.SessionsName))...) {
		isInUse := storesSessions && p.runsIn(filepath.Dir(sessions))
		if !isInUse && assembly.HasOnlySessions(sessions) {
			paths = append(paths, sessions)
		}
	}
	return paths
}

// runsIn reports whether this process holds the lock of a site's directory.
func (p *Process) runsIn(dir string) bool {
	if p.machine != nil {
		return dir == filepath.Clean(p.cfg.Dir)
	}
	return slices.ContainsFunc(append(p.removedSites(), p.Sites()...), func(s *Site) bool {
		return filepath.Clean(s.dir) == dir && !s.stopped()
	})
}

func (p *Process) removeLeftover(path string) error {
	if filepath.Base(path) != assembly.SessionsName {
		return os.Remove(path)
	}

	p.changeMu.Lock() // no site may start meanwhile
	defer p.changeMu.Unlock()
	if !slices.Contains(p.findLeftovers(), path) {
		return nil
	}
	if dir := filepath.Dir(path); !p.runsIn(dir) {
		lock, err := dirlock.Lock(dir)
		if err != nil {
			return nil // another process uses the directory, and its sessions
		}
		defer lock.Close()
	}
	return os.RemoveAll(path)
}
