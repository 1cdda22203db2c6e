package clustermember

import (
	"cmp"
	"errors"
	"path/filepath"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/userfile"
)

// A site can become private through any machine, so each machine marks its own key files when its copy of the state
// says so. The mark is no part of a Destination's identity, and the machines need not agree on it.

// checkKeysPrivacy refuses to add a private site's keys to the cluster as those of a public site.
func (m *Machine) checkKeysPrivacy(s Site, keys *i2p.Keys) error {
	if keys.Privacy() == "" {
		return nil
	}
	hash := keys.Destination.Hash()
	former, err := m.formerState(s, hash)
	if err != nil {
		return err
	}

	auth := cmp.Or(s.Privacy.Auth, blind.Auth(former.Privacy.Auth), privacy.AuthOf(m.state(), hash))
	if err := privacy.CheckKeys(keys, auth); err != nil {
		return userfile.Mistake(err)
	}
	return nil
}

// markPrivateKeys makes the key files of private sites say that they are private. Only maintain calls it.
func (m *Machine) markPrivateKeys() (err error) {
	state := m.state()
	for _, c := range m.plainKeys() {
		if auth := privacy.AuthOf(state, c.hash); auth != "" {
			err = errors.Join(err, i2p.MarkKeyFile(filepath.Join(c.dir, assembly.KeysFile), c.hash, string(auth)))
		}
	}
	for _, b := range m.runningBackends() {
		_ = m.markNamedKeys(b.config) // the next start refuses the site
	}
	return errors.Join(err, m.markEncryptedKeys())
}

// markNamedKeys marks the key file that a private site's configuration names. If it cannot, it returns an error
// unless that configuration says that the site is private.
func (m *Machine) markNamedKeys(s Site) error {
	if s.Keys == nil {
		return nil
	}
	hash := s.Keys.Destination.Hash()
	auth := privacy.AuthOf(m.state(), hash)
	if auth == "" {
		return nil
	}

	if s.KeyFile != "" && i2p.MarkKeyFile(s.KeyFile, hash, string(auth)) == nil {
		return nil
	}
	if err := privacy.CheckRecorded(s.Keys, auth, s.Privacy.Auth); err != nil {
		return userfile.Mistake(err)
	}
	return nil
}

// markEncryptedKeys marks the first site's keys on a machine with a passphrase.
func (m *Machine) markEncryptedKeys() error {
	auth := string(privacy.AuthOf(m.state(), m.first.Destination.Hash()))
	isMarked := auth == "" || auth == cmp.Or(m.encryptedPrivacy, m.first.Privacy())
	if isMarked || m.cfg.Secret == nil || !controlplane.HasKeys(m.cfg.Dir) {
		return nil
	}

	path := filepath.Join(m.cfg.Dir, sealedkeys.FirstFile)
	if err := keystore.Replace(path, m.first.WithPrivacy(auth), m.cfg.Secret); err != nil {
		return err
	}
	m.encryptedPrivacy = auth
	return nil
}
