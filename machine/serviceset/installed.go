package serviceset

import (
	"io/fs"
	"os"
	"sync"

	"github.com/onelease/onelease/backend/plugin/catalog"
	"github.com/onelease/onelease/internal/command"
	"github.com/onelease/onelease/monitor/admin"
)

// The installed program of a command belongs to the machine. No release notices that it has been removed or upgraded,
// and only the machine with the data starts it, so each machine watches its own.

// An installedProgram remembers the checksum of a file until that changes. It is safe for concurrent use.
type installedProgram struct {
	mu   sync.Mutex
	info fs.FileInfo
	sum  string
}

// sumOf returns "" if the file cannot be read.
func (p *installedProgram) sumOf(path string) string {
	info, err := os.Stat(path)
	if err != nil {
		return ""
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	isKnown := p.info != nil && os.SameFile(p.info, info) && p.info.Size() == info.Size() && p.info.ModTime().Equal(info.ModTime())
	if !isKnown {
		p.info = info
		p.sum, _ = catalog.Sum(path)
	}
	return p.sum
}

// findInstalled returns the path of a command's installed program. It returns "" and no error for any other service.
func (u *unit) findInstalled() (string, error) {
	s := u.snapshot()
	if s.Command == nil || s.CopiedProgram() != "" {
		return "", nil
	}
	return command.Find(s.Command[0], s.environment())
}

// InstalledPrograms returns the checksums of the commands' installed programs, by the names of their services. That of a
// missing one is the word "missing", so that the other machines notice it too.
func (set *Set) InstalledPrograms() map[string]string {
	sums := map[string]string{}
	for _, u := range set.current() {
		switch path, err := u.findInstalled(); {
		case err != nil:
			sums[u.Name] = "missing"
		case path != "":
			sums[u.Name] = u.installed.sumOf(path)
		}
	}
	return sums
}

// checkInstalled adds a failed check if the service could not start again, or take over.
func (u *unit) checkInstalled(s *admin.Snapshot) {
	if _, err := u.findInstalled(); err != nil {
		s.Advise("program "+u.Name, false, "", "the service cannot start on this machine: "+err.Error())
	}
}
