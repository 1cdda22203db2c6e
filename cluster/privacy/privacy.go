// Package privacy keeps a private site's settings in the balancers' state: how visitors are
// authorised, and the list of clients. The list is encrypted with a key derived from the site's, since
// the state and its backups otherwise hold no secrets.
//
//	settings, err := privacy.Apply(ctx, store, keys, privacy.Change{Auth: blind.X25519})
//	settings, err = privacy.Read(keys, store.State())
//
// Package blind encrypts the LeaseSets.
//
// This package is unsupported: any release may change, move or delete it.
package privacy

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/nodename"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/statepb"
)

var (
	// ErrRefused means that a Change is not possible. Nothing has changed.
	ErrRefused = errors.New("private site")
	// ErrStockRouters is an ErrRefused for a site on I2CP.
	ErrStockRouters = fmt.Errorf("%w: it needs Onelease routers, with or without edges: over I2CP, i2pd cannot publish for authorised clients, and each router would read the LeaseSet", ErrRefused)
	// ErrHandOver is an ErrRefused for a policy that gives backends the master key.
	ErrHandOver = fmt.Errorf("%w: it cannot be combined with the policy hand_over_keys, since only the leader may sign its LeaseSets", ErrRefused)
)

// A Client is an authorised visitor.
type Client struct {
	Name string
	// Key is its public or pre-shared key.
	Key blind.Key
}

// Settings are those of one site. The zero value means that it is public.
type Settings struct {
	Auth blind.Auth
	// Clients is nil until a list has been set. It is not nil after the last client was revoked.
	Clients []Client
}

// Site returns what encrypts the LeaseSets of a private site.
func (s Settings) Site(keys *i2p.Keys) *blind.Site {
	site := &blind.Site{Keys: keys, Auth: s.Auth}
	for _, c := range s.Clients {
		site.Clients = append(site.Clients, c.Key)
	}
	return site
}

// Address returns the address that visitors use: b33 if auth is set, and b32 otherwise.
func Address(destination i2p.Destination, auth blind.Auth) string {
	if address, err := blind.AddressOf(destination, auth.HasClients()); auth != "" && err == nil {
		return address.String()
	}
	return destination.Base32()
}

// AuthOf returns a Destination's Settings.Auth, which needs no keys.
func AuthOf(state *ledger.State, destination i2p.Hash) blind.Auth {
	return blind.Auth(state.Destination(destination).Privacy.Auth)
}

// A Change modifies Settings. Its fields apply in order. The zero value changes nothing.
type Change struct {
	// Auth makes the site private. An AddressOnly site may begin to require keys; any other change of
	// Auth is refused.
	Auth blind.Auth
	// Initial, unless it is nil, becomes the list of clients if the site never had one, or if Replace is
	// set. A list in a configuration therefore cannot undo a revocation.
	Initial []Client
	Replace bool
	Add     *Client
	// Revoke names a client.
	Revoke string
}

// With returns s after the change. The error is ErrRefused.
func (s Settings) With(c Change) (Settings, error) {
	next := Settings{Auth: s.Auth, Clients: slices.Clone(s.Clients)}
	if err := next.apply(c); err != nil {
		return s, fmt.Errorf("%w: %w", ErrRefused, err)
	}
	return next, nil
}

func (s *Settings) apply(c Change) error {
	if err := s.setAuth(c.Auth); err != nil {
		return err
	}
	var added []Client
	if c.Initial != nil && (s.Clients == nil || c.Replace) {
		s.Clients = []Client{}
		added = slices.Clone(c.Initial)
	}
	if c.Add != nil {
		added = append(added, *c.Add)
	}
	for _, client := range added {
		if err := s.add(client); err != nil {
			return fmt.Errorf("cannot add client %.70q: %w", client.Name, err)
		}
	}
	if c.Revoke == "" {
		return nil
	}
	i := slices.IndexFunc(s.Clients, func(client Client) bool { return client.Name == c.Revoke })
	if i < 0 {
		return fmt.Errorf("no client is named %.70q", c.Revoke)
	}
	s.Clients = slices.Delete(s.Clients, i, i+1)
	return nil
}

func (s *Settings) setAuth(auth blind.Auth) error {
	switch err := auth.Check(); {
	case err != nil || auth == "":
		return err
	case s.Auth.HasClients() && auth != s.Auth:
		return fmt.Errorf("the site has %s clients, which cannot change to %s: set private to %[1]s", s.Auth, auth)
	}
	s.Auth = auth
	return nil
}

func (s *Settings) add(c Client) error {
	switch {
	case s.Auth == "":
		return errors.New("the site is public: make it private first")
	case !s.Auth.HasClients():
		return errors.New("the site admits everybody who knows its address: set private to x25519 or psk")
	case !nodename.Valid(c.Name):
		return fmt.Errorf("want a name of %s", nodename.Rule)
	case slices.Contains(s.Clients, c):
		return nil // a repeated request
	case len(s.Clients) >= blind.MaxClients:
		return fmt.Errorf("the site has %d clients, and routers accept no larger LeaseSet: revoke one", len(s.Clients))
	}
	for _, other := range s.Clients {
		if other.Name == c.Name {
			return errors.New("the name is taken: revoke that client first, or choose another name")
		}
		if other.Key == c.Key {
			return fmt.Errorf("client %s has the same key, so neither could be revoked alone", other.Name)
		}
	}
	if err := s.Auth.CheckClient(c.Key); err != nil {
		return err
	}
	s.Clients = append(s.Clients, c)
	return nil
}

func (s Settings) equal(other Settings) bool {
	return s.Auth == other.Auth && (s.Clients == nil) == (other.Clients == nil) && slices.Equal(s.Clients, other.Clients)
}

// A Store is the balancers' state.
type Store interface {
	Apply(context.Context, *statepb.Command) (ledger.Result, error)
	State() *ledger.State
}

// Read returns the Settings of the Destination with the given keys.
func Read(keys *i2p.Keys, state *ledger.State) (Settings, error) {
	d := state.Destination(keys.Destination.Hash())
	if !d.Private() {
		return Settings{}, nil
	}
	if err := blind.CheckKeys(keys); err != nil {
		return Settings{}, fmt.Errorf("%w: %w", ErrRefused, err)
	}
	auth := blind.Auth(d.Privacy.Auth)
	if err := auth.Check(); err != nil {
		return Settings{}, err
	}
	clients, err := openClients(keys, d.Privacy.Clients)
	return Settings{auth, clients}, err
}

// Apply commits a change, unless it changes nothing, and returns the resulting Settings. The errors are
// ErrRefused and those of the Store.
func Apply(ctx context.Context, store Store, keys *i2p.Keys, c Change) (Settings, error) {
	state := store.State()
	hash := keys.Destination.Hash()
	current, err := Read(keys, state)
	if err != nil {
		return current, err
	}
	next, err := current.With(c)
	if err != nil || next.Auth == "" || next.equal(current) {
		return next, err
	}
	if err := blind.CheckKeys(keys); err != nil {
		return current, fmt.Errorf("%w: %w", ErrRefused, err)
	}
	_, err = store.Apply(ctx, ledger.PutPrivacy(hash, ledger.Privacy{
		Revision: state.Destination(hash).Privacy.Revision + 1,
		Auth:     string(next.Auth),
		Clients:  sealClients(keys, next.Clients),
	}))
	return next, err
}

// Reserve makes a Destination private before a cluster has its keys, so that it is never public there.
func Reserve(ctx context.Context, store Store, destination i2p.Hash, auth blind.Auth) error {
	stored := store.State().Destination(destination).Privacy
	next, err := Settings{Auth: blind.Auth(stored.Auth)}.With(Change{Auth: auth})
	if err != nil || string(next.Auth) == stored.Auth {
		return err
	}
	stored.Revision++
	stored.Auth = string(next.Auth)
	_, err = store.Apply(ctx, ledger.PutPrivacy(destination, stored))
	return err
}
