package assembly

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
)

var (
	errRemotePrivacy    = fmt.Errorf("%w: the cluster's leader keeps the clients: run onelease client with the --dir of a machine, a balancer or an operator", ErrConfig)
	errPrivateInCluster = fmt.Errorf("%w: Private cannot be combined with a Cluster, Balancers or Frontends, since another process signs: run \"onelease cluster private\" before the first backend starts", ErrConfig)
)

// openPrivacy commits Spec.Privacy, and the settings of a private predecessor. It runs before the
// balancer exists, so that nothing is signed without them.
func (s *Site) openPrivacy() error {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	spec := &s.spec
	inherited, err := s.inheritedPrivacy(ctx)
	if err != nil {
		return err
	}
	// Everything is checked first, so that a refused start leaves a public site public.
	changes := []privacy.Change{inherited, spec.Privacy}
	settings, err := privacy.Read(spec.Keys, s.store.State())
	for _, change := range changes {
		if err == nil {
			settings, err = settings.With(change)
		}
	}
	if err == nil {
		err = spec.checkPrivacy(settings.Auth)
	}
	if err == nil {
		_, err = privacy.Apply(ctx, s.store, spec.Keys, privacy.Change{
			Auth:    settings.Auth,
			Initial: settings.Clients,
			Replace: true,
		})
	}
	if err == nil && settings.Auth != "" {
		err = spec.markKeysFile(settings.Auth)
	}
	if errors.Is(err, privacy.ErrRefused) {
		return fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return err
}

// checkPrivacy returns why the Site cannot be served with auth, which is empty for a public site.
func (s *Spec) checkPrivacy(auth blind.Auth) error {
	if err := privacy.CheckKeys(s.Keys, auth); err != nil {
		return err
	}
	switch {
	case auth == "":
		return nil
	case !s.OwnRouters():
		return privacy.ErrStockRouters
	case s.Balancer.Policy.HandOverKeys:
		return privacy.ErrHandOver
	case s.hasKeysFile():
		return nil
	}
	return privacy.CheckRecorded(s.Keys, auth, s.Privacy.Auth)
}

// hasKeysFile reports whether the Site's directory holds its keys.
func (s *Spec) hasKeysFile() bool {
	if s.Dir == "" {
		return false
	}
	keys, err := i2p.ReadKeyFile(filepath.Join(s.Dir, KeysFile))
	return err == nil && keys.Destination.Hash() == s.Keys.Destination.Hash()
}

// markKeysFile makes the keys in the Site's directory say that it is private. If it cannot, the setting must.
func (s *Spec) markKeysFile(auth blind.Auth) error {
	if !s.hasKeysFile() {
		return nil
	}
	err := i2p.MarkKeyFile(filepath.Join(s.Dir, KeysFile), s.Keys.Destination.Hash(), string(auth))
	if err == nil {
		return nil
	}
	return privacy.CheckRecorded(s.Keys, auth, s.Privacy.Auth)
}

// inheritedPrivacy returns the change that continues a predecessor's settings. Its clients replace this
// Site's only while it still publishes: afterwards they are the older list.
func (s *Site) inheritedPrivacy(ctx context.Context) (privacy.Change, error) {
	predecessor, ok := s.spec.Replaces.(ProtectedPredecessor)
	if !ok {
		return privacy.Change{}, nil
	}
	settings, err := predecessor.Privacy()
	if err != nil || settings.Auth == "" {
		return privacy.Change{}, err
	}
	if !settings.Auth.HasClients() && privacy.AuthOf(s.store.State(), s.spec.Keys.Destination.Hash()) != "" {
		return privacy.Change{}, nil // this Site may have begun to require keys since
	}
	s.inherited.clients = settings.Clients
	publishes, err := s.spec.Replaces.Publishes(ctx)
	return privacy.Change{Auth: settings.Auth, Initial: settings.Clients, Replace: publishes}, err
}

// ChangePrivacy applies a change, which may be empty, and returns the resulting settings.
func (s *Site) ChangePrivacy(change privacy.Change) (privacy.Settings, error) {
	b := s.Balancer()
	if b == nil {
		return privacy.Settings{}, errRemotePrivacy
	}
	if !s.Publishes() {
		return privacy.Settings{}, fmt.Errorf("%w: another program has taken the site over, and keeps its clients", ErrConfig)
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	settings, err := b.ChangePrivacy(ctx, change)
	if errors.Is(err, privacy.ErrRefused) {
		err = fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return settings, err
}

// Privacy returns the settings of a Site with a balancer of its own, even after Close. Any other Site
// has none.
func (s *Site) Privacy() (privacy.Settings, error) {
	if s.store == nil {
		return privacy.Settings{}, nil
	}
	return privacy.Read(s.spec.Keys, s.store.State())
}

// Address returns the address that visitors use.
func (s *Site) Address() string {
	if s.store != nil {
		return s.keysAddress()
	}
	if address := s.Leader().GetPrivateAddress(); address != "" {
		return address
	}
	return s.Host().Destination().Base32()
}

// keysAddress is like Address, for a Site that has Spec.Keys.
func (s *Site) keysAddress() string {
	destination := s.spec.Keys.Destination
	if s.store == nil {
		return destination.Base32()
	}
	return privacy.Address(destination, privacy.AuthOf(s.store.State(), destination.Hash()))
}

// ParseClientKeys reads the keys for Spec.ClientKeys.
func ParseClientKeys(texts []string) (keys []blind.Key, err error) {
	for i, text := range texts {
		key, err := blind.ParseKey(text)
		if err != nil {
			return nil, fmt.Errorf("key %d: %w", i+1, err)
		}
		keys = append(keys, key)
	}
	return keys, nil
}
