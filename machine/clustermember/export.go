package clustermember

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// An Export reads a site's keys from the directory of a machine or a balancer, which may be running. No socket
// hands out keys, so it takes what a start takes: the directory, and its passphrase if it has one.
type Export struct {
	Dir string
	// Files may have the first Destination's keys, if Dir does not. Read reads one of them.
	Files []string
	Read  func(path string) (*i2p.Keys, error)
	// Secret is called if Dir has those keys encrypted. It may return nil.
	Secret func() (*keystore.Secret, error)
}

// Keys returns the keys of the site with a name or a b32 address, even if no machine serves it.
func (e Export) Keys(name string) (*i2p.Keys, error) {
	info, err := nodedir.Read(e.Dir)
	if err != nil {
		return nil, err
	}
	dest, err := info.ParseDestination()
	if err != nil {
		return nil, err
	}
	hash, err := e.find(info, dest.Hash(), name)
	if err != nil {
		path := filepath.Join(SiteDir(e.Dir, name), assembly.KeysFile)
		if ledger.ValidName("site", name) == nil && userfile.Exists(path) { // retired before the machine became a cluster
			return e.Read(path)
		}
		return nil, err
	}

	first, err := e.firstKeys(info, dest.Hash())
	if err != nil || hash == dest.Hash() {
		return first, err
	}
	sealed, err := sealedkeys.DirOf(e.Dir).Read(hash)
	if err != nil {
		return nil, fmt.Errorf("this machine has not fetched the keys of site %s: use another: %w", name, err)
	}
	return sealedkeys.Open(first, hash, sealed)
}

func (e Export) find(info nodedir.Info, first i2p.Hash, name string) (i2p.Hash, error) {
	if name == controlplane.FirstDestination || name == first.Base32() {
		return first, nil
	}
	state, err := raftstate.ReadState(filepath.Join(e.Dir, raftName))
	if err != nil {
		return i2p.Hash{}, err
	}

	names := []string{cmp.Or(info.FirstSite, MainSite)}
	for _, hash := range state.Added() {
		if name == state.Destination(hash).Name || name == hash.Base32() {
			return hash, nil
		}
		names = append(names, state.Destination(hash).Name)
	}
	if name == names[0] {
		return first, nil
	}
	return i2p.Hash{}, userfile.Mistake(fmt.Errorf("no site %.80q: the cluster has the keys of %s", name, strings.Join(names, ", ")))
}

func (e Export) firstKeys(info nodedir.Info, hash i2p.Hash) (*i2p.Keys, error) {
	if controlplane.HasKeys(e.Dir) {
		secret, err := e.Secret()
		if err != nil {
			return nil, err
		}
		if secret != nil {
			return keystore.Open(filepath.Join(e.Dir, sealedkeys.FirstFile), secret)
		}
	}

	kept := filepath.Join(firstSiteDir(e.Dir, info), assembly.KeysFile)
	for _, path := range append([]string{kept, filepath.Join(SiteDir(e.Dir, MainSite), assembly.KeysFile)}, e.Files...) {
		if keys, err := e.Read(path); err == nil && keys.Destination.Hash() == hash {
			return keys, nil
		}
	}
	if controlplane.HasKeys(e.Dir) {
		return nil, userfile.Mistake(fmt.Errorf("the keys in %s are encrypted: give --passphrase-file", e.Dir))
	}
	return nil, userfile.Mistake(fmt.Errorf("the keys of the first site, %s, encrypt all others, and are not in %s: start the process whose configuration names their file", hash.Base32(), e.Dir))
}
