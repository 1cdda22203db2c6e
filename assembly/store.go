package assembly

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
)

// openStore opens the balancer's state, and reads or generates the keys while it holds the
// directory's lock.
func (s *Site) openStore() (err error) {
	spec := &s.spec
	if spec.Dir == "" {
		if spec.Keys == nil {
			spec.Keys, err = i2p.GenerateKeys()
			if err != nil {
				return err
			}
		}
		s.store = spec.store
		if s.store == nil {
			s.store = solo.Memory(spec.Keys.Destination.Hash(), 0, 0)
		}
		return nil
	}
	s.store, err = solo.Open(spec.Dir)
	if err != nil {
		return err
	}
	fresh := len(s.store.State().Destinations) == 0
	if spec.Keys == nil {
		spec.Keys, err = storedKeys(spec.Dir, fresh)
	}
	return err
}

// clearStaleDrains returns the configured routers to service if all of them are drained.
func (s *Site) clearStaleDrains() {
	for _, r := range s.spec.Routers {
		if f, known := s.store.State().Frontends[r.Name]; !known || f.Roles != (ledger.Roles{}) {
			return
		}
	}
	for _, r := range s.spec.Routers {
		if _, err := s.store.Apply(context.Background(), ledger.RemoveFrontend(r.Name)); err != nil {
			s.log.Warn("cannot clear stale drain", "router", r.Name, "err", err)
		}
	}
}

// KeysFile is the name of the file in Config.Dir that holds the generated keys if Config.Keys is
// not set. It can be read with i2p.ReadKeyFile.
const KeysFile = "destination.dat"

// ErrKeysLost is an ErrConfig: Config.Dir has the state of a Destination but not its keys, and none
// were given.
var ErrKeysLost = fmt.Errorf("%w: the directory has a Destination's state but not its keys", ErrConfig)

// storedKeys returns the keys in dir, and generates them if dir is fresh. If dir has the state of a
// Destination, new keys would silently change the address, so that is an error.
func storedKeys(dir string, fresh bool) (*i2p.Keys, error) {
	path := filepath.Join(dir, KeysFile)
	keys, err := i2p.ReadKeyFile(path)
	switch {
	case err == nil:
		return keys, i2p.CheckKeyFile(path)
	case !errors.Is(err, fs.ErrNotExist):
		return nil, ExplainKeys(err)
	case !fresh:
		return nil, fmt.Errorf("%w: %s has no %s: set Keys, put the file back, or use another Dir for a new Destination", ErrKeysLost, dir, KeysFile)
	}
	if keys, err = i2p.GenerateKeys(); err != nil {
		return nil, err
	}
	return keys, i2p.WriteKeyFile(path, keys, i2p.KeyBinary)
}

// ExplainKeys adds the remedy to an error about a KeysFile that is damaged.
func ExplainKeys(err error) error {
	if err == nil || errors.As(err, new(*fs.PathError)) {
		return err
	}
	return fmt.Errorf("%w; replace the file with your copy of it", err)
}
