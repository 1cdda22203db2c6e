package upprocess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/sitestate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// This file makes sure that a site has the right keys at its next start.

var errKeysLost = errors.New("its directory has the state of a Destination but not its keys: name their file with keys, or give a new site a new name")

// checkNewSite returns why a site that is not running could not start, apart from its services.
func (h *adopter) checkNewSite(next *Config, candidate *Site) error {
	if h.machine != nil {
		return h.machine.CheckSite(next.machineSites([]*Site{candidate})[0])
	}

	if err := next.checkNewSiteName(candidate.name); err != nil {
		return err
	}

	hash, err := i2p.ParseBase32(candidate.b32)
	if err != nil && candidate.hasState() {
		return errKeysLost
	}
	if err != nil {
		return nil // the keys will be generated
	}
	stored, _ := sitestate.FindSingle(next.Dir, hash) // another site's damage is no reason to refuse this one
	settings, err := privacy.Settings{Auth: blind.Auth(stored.Privacy.Auth)}.With(candidate.privacy)
	if err != nil {
		return err
	}
	return candidate.checkKeysPrivacy(settings.Auth)
}

// checkKeysPrivacy refuses a new site without a cluster if its keys are more private than it would be.
func (s *Site) checkKeysPrivacy(auth blind.Auth) error {
	keys, err := i2p.ReadKeyFile(cmp.Or(s.cfg.Keys, s.keysFile()))
	if err != nil {
		return err
	}
	beside, _ := sitestate.FindBeside(s.cfg.Keys, keys.Destination.Hash()) // the start reports an error
	return privacy.CheckKeys(keys, cmp.Or(auth, blind.Auth(beside.Privacy.Auth)))
}

// hasState reports whether the site has been served without a cluster.
func (s *Site) hasState() bool { return userfile.Exists(filepath.Join(s.dir, ledger.SoloFile)) }

// checkSameKeys returns an error if a running site would not have its address when it is started as candidate.
func (s *Site) checkSameKeys(candidate *Site) error {
	switch {
	case candidate.b32 == "" && s.member == nil:
		return fmt.Errorf("its keys are in %s: keep that file, and the setting keys", cmp.Or(s.config().Keys, s.keysFile()))
	case candidate.b32 != "" && candidate.b32 != s.b32:
		return fmt.Errorf("its address is %s, but the setting keys has those of %s: give a new site a new name", s.b32, candidate.b32)
	}
	return nil
}

// checkNextStart refuses a reload after which a running site would not start again, or would start differently. A
// running site does not read the files that it has read at its start.
func (h *adopter) checkNextStart(ctx context.Context, next *Config) error {
	for _, cfg := range next.sites() {
		s := h.runningSite(cfg.Name)
		if s == nil {
			if err := h.checkAddedName(next, cfg.Name); err != nil {
				return err
			}
			continue
		}
		if !cfg.deployed && len(fixedKeys(s.cfg, cfg)) > 0 {
			continue // the reload refuses that
		}
		candidate := &Site{name: s.name, dir: s.dir, cfg: cfg}
		err := candidate.readProtected(next)
		if err == nil {
			err = s.checkSameKeys(candidate)
		}
		if err == nil && h.machine != nil {
			err = h.machine.CheckSite(next.machineSites([]*Site{candidate})[0])
		}
		if err == nil && cfg.deployed && cfg.Private != "" && h.authOf(s) != blind.Auth(cfg.Private) {
			err = fmt.Errorf("private: %w", ErrRestart)
		}
		if err != nil {
			return fmt.Errorf("site %s would not start again as it runs now: %w", s.Name(), err)
		}
	}
	return nil
}

func (c *Config) keyFiles() (files []string) {
	for _, cfg := range c.sites() {
		files = append(files, cfg.Keys)
	}
	return files
}

// keepFirstKeys lets a machine start with next although that may no longer name the first site's key file.
func (p *Process) keepFirstKeys(next *Config) error {
	if p.machine == nil {
		return nil
	}
	return p.machine.KeepFirstKeys(next.keyFiles())
}

// keyNotes returns what the operator has to know about the keys of a revision's sites.
func (h *adopter) keyNotes(next *Config) (notes []string) {
	if h.machine != nil && h.machine.LacksFirstKeys(next.keyFiles()) {
		notes = append(notes, "the first site's keys are copied into the machine's directory, because they encrypt all others")
	}
	for _, cfg := range h.newSites(next) {
		s := Site{dir: SiteDir(next.Dir, cfg.Name)}
		isKnown := s.hasState()
		if h.machine != nil {
			isKnown = h.machine.HasSite(cfg.Called())
		}
		if !isKnown {
			notes = append(notes, "the keys of site "+cfg.Called()+" are in no backup: run onelease backup after this deployment")
		}
	}
	return notes
}
