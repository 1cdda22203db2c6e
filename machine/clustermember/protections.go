package clustermember

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/cluster/accesslist"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/sitestate"
)

// ServedDestination returns the Destination that the machine in dir serves as the named site.
func ServedDestination(dir, site string) (i2p.Destination, error) {
	info, err := nodedir.Read(filepath.Join(membersDir(dir), backendPrefix+site))
	if err != nil {
		return i2p.Destination{}, err
	}
	return info.ParseDestination()
}

// HasServed reports whether the machine in dir has a backend of the named site.
func HasServed(dir, site string) bool {
	_, err := ServedDestination(dir, site)
	return err == nil
}

// checkAccessLists refuses a machine that has just joined without a site's access list. That must happen
// before it becomes a voter, whose absence could cost the cluster its majority.
func (m *Machine) checkAccessLists(context.Context) error {
	for _, s := range m.cfg.Sites {
		if err := accesslist.Check(m.cfg.Dir, s.AccessLists); err != nil {
			return err
		}
	}
	return nil
}

// continueSingle leaves the newest state of a site's Destination in the site's directory, and no other.
func (m *Machine) continueSingle(s Site) error {
	keys, err := s.localKeys()
	if err != nil || keys == nil {
		return err
	}
	if err := os.MkdirAll(s.Dir, 0o700); err != nil {
		return err
	}

	hash := keys.Destination.Hash()
	site := sitestate.Site{ProcessDir: m.cfg.Dir, Dir: s.Dir, Destination: hash, KeyFile: s.KeyFile, Log: m.log}
	if err := site.Continue(); err != nil {
		return err
	}
	return sitestate.Discard(m.cfg.Dir, hash, s.Dir)
}

// formerState returns the protections that a site had before it came into the cluster.
func (m *Machine) formerState(s Site, hash i2p.Hash) (sitestate.Stored, error) {
	stored, err := sitestate.FindSingle(m.cfg.Dir, hash)
	isFirst := hash == m.first.Destination.Hash() // it came with the cluster's first state
	isFromElsewhere := !isFirst && sitestate.ProcessDir(filepath.Dir(s.KeyFile)) != filepath.Clean(m.cfg.Dir)
	if err == nil && stored.Dir == "" && isFromElsewhere {
		stored, err = sitestate.FindBeside(s.KeyFile, hash)
	}
	if err == nil {
		stored, err = stored.Latest(hash)
	}
	if err == nil && stored.Private() && !m.cfg.OwnRouters {
		err = privacy.ErrStockRouters
	}
	if err != nil {
		return stored, userfile.Mistake(err)
	}
	return stored, nil
}

// addFormerState adds the result of formerState to the cluster. It waits for a leader until ctx is done.
func (m *Machine) addFormerState(ctx context.Context, s Site, keys *i2p.Keys) error {
	hash := keys.Destination.Hash()
	stored, err := m.formerState(s, hash)
	if err != nil {
		return err
	}

	if stored.Protected() {
		err := insist(ctx, func(ctx context.Context) error {
			leader, err := m.dialLeader(ctx)
			if err != nil {
				return err
			}
			defer leader.Close()
			return privacyError(stored.AddTo(ctx, leader, keys))
		})
		if err != nil {
			return fmt.Errorf("cannot give the cluster the clients and blocks in %s, so the site is not served: %w", stored.Dir, err)
		}
	}
	return sitestate.Discard(m.cfg.Dir, hash, "")
}
