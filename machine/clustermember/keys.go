package clustermember

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/nodename"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/raftstate/ledger"
)

// localKeys returns the keys that the configuration names or that the site's directory holds, or
// nil.
func (s Site) localKeys() (*i2p.Keys, error) {
	if s.Keys != nil {
		return s.Keys, nil
	}
	path := filepath.Join(s.Dir, assembly.KeysFile)
	keys, err := i2p.ReadKeyFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, err
	}
	return keys, i2p.CheckKeyFile(path)
}

// keepGenerated writes newly generated keys to the site's directory, unless the machine encrypts
// its keys.
func (m *Machine) keepGenerated(s Site, keys *i2p.Keys) error {
	if m.cfg.Secret != nil {
		return nil
	}
	if err := os.MkdirAll(s.Dir, 0o700); err != nil {
		return err
	}
	if err := i2p.WriteKeyFile(filepath.Join(s.Dir, assembly.KeysFile), keys, i2p.KeyBinary); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.generated[s.Name] = true
	return nil
}

// firstKeys returns the keys of the cluster's first Destination, without which the balancer can
// neither sign nor open other keys. With a Secret, it also makes sure that they are stored
// encrypted.
func (m *Machine) firstKeys(sites []Site) (*i2p.Keys, error) {
	dir := m.cfg.Dir
	sealedPath := filepath.Join(m.cfg.Dir, sealedkeys.FirstFile)
	if m.cfg.Secret != nil && controlplane.HasKeys(dir) {
		keys, err := keystore.Open(sealedPath, m.cfg.Secret)
		if errors.Is(err, keystore.ErrWrongSecret) { // its own advice is for balancers, which share a passphrase
			return nil, fmt.Errorf("%w: the %v does not open %s: give the one that this machine first used; if that is lost or the file is damaged, replace the machine",
				keystore.ErrWrongSecret, m.cfg.Secret, sealedPath)
		}
		return keys, explainKeys(err, m.info.Name)
	}
	want, err := m.info.ParseDestination()
	if err != nil {
		return nil, err
	}
	kept := []Site{{Dir: firstSiteDir(dir, m.info)}, {Dir: SiteDir(dir, MainSite)}}
	for _, s := range append(kept, sites...) {
		keys, err := s.localKeys()
		switch {
		case err != nil:
			return nil, explainKeys(err, m.info.Name)
		case keys == nil || keys.Destination.Hash() != want.Hash():
		case m.cfg.Secret != nil:
			return keys, keystore.Create(sealedPath, keys, m.cfg.Secret)
		default:
			return keys, nil
		}
	}
	if controlplane.HasKeys(dir) {
		return nil, userfile.Mistake(fmt.Errorf("the keys in %s are encrypted: give --passphrase-file", dir))
	}
	return nil, userfile.Mistake(fmt.Errorf("the keys of the cluster's first site, %s, are missing, and they encrypt all others: name their file with --keys or keys, or copy it from another machine to %s",
		want.Base32(), filepath.Join(kept[0].Dir, assembly.KeysFile)))
}

// explainKeys adds the remedy to an error about a key file in a machine's directory, if that is damaged.
func explainKeys(err error, machine string) error {
	for _, damage := range []error{keystore.ErrDamaged, i2p.ErrInvalid, i2p.ErrTruncated, i2p.ErrUnsupported} {
		if errors.Is(err, damage) {
			return pki.Damaged(err, machine)
		}
	}
	return err
}

// CheckSite returns why StartBackend would refuse a site, as far as the local copy of the state shows that.
func (m *Machine) CheckSite(s Site) error {
	local, err := s.localKeys()
	if err != nil {
		return err
	}
	hash, isKnown := m.hashOf(s.Name)
	switch {
	case isKnown && local != nil && local.Destination.Hash() != hash:
		return errOtherKeys(s, hash, local)
	case isKnown:
	case m.wasRemoved(s.Name):
		return errRemoved(m.backendDir(s.Name))
	case local == nil:
		return s.checkNew(m.first) // only the name is in question
	default:
		hash = local.Destination.Hash()
		if other := m.nameOf(hash); other != "" {
			return errOtherName(other)
		}
		if err := s.checkNew(local); err != nil {
			return err
		}
		if err := m.checkKeysPrivacy(s, local); err != nil {
			return err
		}
	}
	_, err = privacy.Settings{Auth: privacy.AuthOf(m.state(), hash)}.With(s.Privacy)
	return err
}

// wasRemoved reports whether the keys of a site that this machine is configured to serve have been deleted.
func (m *Machine) wasRemoved(name string) bool {
	m.mu.Lock()
	_, isConfigured := m.sites[name]
	m.mu.Unlock()
	keys, err := m.servedKeys(m.backendDir(name))
	return isConfigured && isMemberDir(m.backendDir(name)) && keys == nil && err == nil
}

func errOtherKeys(s Site, served i2p.Hash, local *i2p.Keys) error {
	remedy := "omit keys"
	if s.Keys == nil {
		remedy = "move " + filepath.Join(s.Dir, assembly.KeysFile) + " away"
	}
	return userfile.Mistake(fmt.Errorf("the cluster serves site %s at %s, but this machine has the keys of %s for it: %s, or give the site another name",
		s.Name, served.Base32(), local.Destination.Base32(), remedy))
}

func errOtherName(name string) error {
	return userfile.Mistake(fmt.Errorf("the cluster already serves these keys as site %s: use that name", name))
}

func errRemoved(backendDir string) error {
	return userfile.Mistake(fmt.Errorf("the site was removed from the cluster: remove it from the configuration, or delete %s to add it again", backendDir))
}

// KeysOf returns the keys of the named site, or nil if this machine does not have them.
func (m *Machine) KeysOf(name string) *i2p.Keys {
	hash, isKnown := m.hashOf(name)
	if !isKnown {
		return nil
	}
	keys, _ := m.keysOf(hash) // the balancer may still be fetching them
	return keys
}

// keysOf returns the keys of one of the cluster's Destinations, from the balancer's directory.
func (m *Machine) keysOf(hash i2p.Hash) (*i2p.Keys, error) {
	if hash == m.first.Destination.Hash() {
		return m.first, nil
	}
	sealed, err := sealedkeys.DirOf(m.cfg.Dir).Read(hash)
	if err != nil {
		return nil, err
	}
	return sealedkeys.Open(m.first, hash, sealed)
}

// checkNew returns an error if the site cannot be added to a cluster with those keys.
func (s Site) checkNew(keys *i2p.Keys) error {
	if err := controlplane.CheckDestination(s.Name, keys); err != nil {
		return err
	}
	if userfile.Exists(filepath.Join(s.Dir, ledger.SoloFile)) { // it was served without a cluster
		return nil
	}
	return nodename.CheckNew(s.Name)
}
