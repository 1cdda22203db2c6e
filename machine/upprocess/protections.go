package upprocess

import (
	"path/filepath"

	"github.com/onelease/onelease/cluster/accesslist"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/dirlock"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/machine/sitestate"
)

// processDir returns Config.Dir.
func (s *Site) processDir() string {
	if s.name == "" {
		return s.dir
	}
	return sitestate.ProcessDir(s.dir)
}

// continueState gives a site without a cluster the protections that its Destination last had.
func (s *Site) continueState() error {
	hash, err := i2p.ParseBase32(s.b32)
	if err != nil {
		return nil // the keys have yet to be generated
	}
	if err := makeDir(s.dir); err != nil {
		return err
	}
	lock, err := dirlock.Lock(s.dir)
	if err != nil {
		return err
	}
	defer lock.Close()

	site := sitestate.Site{ProcessDir: s.processDir(), Dir: s.dir, Destination: hash, Log: s.log}
	if s.replaces == nil { // otherwise the protections come from the predecessor
		site.KeyFile = s.cfg.Keys
	}
	return site.Continue()
}

// nameIn returns the name under which another process's directory has the site's Destination, or else the
// site's own name.
func (s *Site) nameIn(dir string) (string, error) {
	hash, err := i2p.ParseBase32(s.b32)
	if err != nil {
		return s.name, nil // the keys will be those of the site with that name
	}

	stored, err := sitestate.Find(dir, hash)
	switch stored.Dir {
	case "":
		return s.name, err
	case dir:
		return "", nil
	}
	return filepath.Base(stored.Dir), nil
}

func (s *Site) accessLists() accesslist.Site {
	return accesslist.Site{Name: s.Name(), Address: s.b32, Lists: serviceset.AccessLists(s.Services())}
}

// checkAccessLists refuses a site that has lost an access list with a change of its name or place.
func (s *Site) checkAccessLists(c *Config) error {
	lists := s.accessLists()
	if err := accesslist.Check(c.Dir, lists); err != nil {
		return err
	}

	hasRunHere := s.hasState() || clustermember.HasServed(c.Dir, s.Name())
	switch {
	case hasRunHere:
		return nil
	case s.replaces != nil:
		return accesslist.CheckSuccessor(c.Replaces, lists)
	case s.keys != nil:
		return accesslist.CheckSuccessor(sitestate.ProcessDir(filepath.Dir(s.cfg.Keys)), lists)
	}
	return nil
}

// recordAccessLists stores which access lists the sites have now.
func (p *Process) recordAccessLists() {
	for _, s := range p.Sites() {
		if err := accesslist.Record(p.cfg.Dir, s.accessLists()); err != nil {
			s.log.Warn("cannot record access lists; a move of the site will not check them", "err", err)
		}
	}
}

// AllSites returns the complete settings of all sites. The main site is first, and has no Name.
func (c *Config) AllSites() []SiteConfig { return c.sites() }
