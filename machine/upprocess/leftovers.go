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

// A leftover is a file with secrets that nothing else would remove: a temporary file of a process that
// crashed, or the sessions that an earlier release has stored for a site that no longer runs.

// leftoverLifetime is how long a temporary file is kept at least, since it may still be in use.
const leftoverLifetime = 10 * time.Minute

// removeLeftovers removes those sessions, and then the temporary files that it finds twice in a row, until
// ctx is canceled.
func (p *Process) removeLeftovers(ctx context.Context) {
	p.removeSessionFiles()

	for before := p.findLeftovers(); retry.Sleep(ctx, leftoverLifetime); {
		found := p.findLeftovers()
		for _, path := range found {
			if !slices.Contains(before, path) {
				continue
			}
			if err := os.Remove(path); err != nil {
				p.log.Warn("cannot remove an obsolete file", "path", path, "err", err)
			}
		}
		before = found
	}
}

func (p *Process) findLeftovers() (paths []string) {
	for _, dir := range []string{".", "*", "*/*"} {
		paths = append(paths, p.glob(path.Join(dir, atomicfile.StagedPattern))...)
	}
	return paths
}

// glob returns the paths in the process's directory that match a valid pattern.
func (p *Process) glob(pattern string) (paths []string) {
	names, _ := fs.Glob(os.DirFS(p.cfg.Dir), pattern)
	for _, name := range names {
		paths = append(paths, filepath.Join(p.cfg.Dir, name))
	}
	return paths
}

// removeSessionFiles covers the sites that do not run. The others have removed their own files.
func (p *Process) removeSessionFiles() {
	p.changeMu.Lock() // no site may start meanwhile
	defer p.changeMu.Unlock()
	remove := func(dir string) {
		if _, err := assembly.RemoveSessionFiles(dir); err != nil {
			p.log.Warn("cannot remove an obsolete file", "path", dir, "err", err)
		}
	}

	remove(p.cfg.Dir)
	for _, sessions := range p.glob(path.Join(sitestate.SitesName, "*", assembly.SessionsName)) {
		dir := filepath.Dir(sessions)
		if slices.ContainsFunc(p.Sites(), func(s *Site) bool { return filepath.Clean(s.dir) == dir }) {
			continue
		}
		if lock, err := dirlock.Lock(dir); err == nil { // otherwise another process uses the directory
			remove(dir)
			lock.Close()
		}
	}
}
