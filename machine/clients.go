package machine

import (
	"context"
	"errors"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/nodename"
	"github.com/onelease/onelease/internal/userfile"
)

// AddClient authorises a client of a private site on all machines. If c.Key is empty, AddClient generates
// a key, and returns the one that the client needs. See onelease.Node.AddClient.
//
// AddClient, RevokeClient and Clients need a majority of the machines. A change that is refused, such as
// a name that is taken, matches onelease.ErrConfig.
func (m *Machine) AddClient(ctx context.Context, c onelease.Client) (generatedKey string, err error) {
	if !nodename.Valid(c.Name) {
		return "", configError(`client %.70q: want a name of 1 to 64 of a-z, 0-9, ".", "_" and "-"`, c.Name)
	}
	if c.Key == "" {
		current, err := m.changeClients(ctx, "add client", privacy.Change{})
		if err != nil {
			return "", err
		}
		key := blind.NewKey()
		generatedKey = key.Base64()
		c.Key = blind.Auth(current.GetAuth()).Listed(key).Base64()
	}

	key, err := blind.ParseKey(c.Key)
	if err != nil {
		return "", configError("client %s: %w", c.Name, err)
	}
	if _, err := m.changeClients(ctx, "add client", privacy.Change{Add: &privacy.Client{Name: c.Name, Key: key}}); err != nil {
		return "", err
	}
	return generatedKey, nil
}

// RevokeClient removes a client, which loses its access within eleven minutes.
func (m *Machine) RevokeClient(ctx context.Context, name string) error {
	if name == "" {
		return configError("RevokeClient needs a name")
	}
	_, err := m.changeClients(ctx, "revoke client", privacy.Change{Revoke: name})
	return err
}

// Clients returns the names of the authorised clients.
func (m *Machine) Clients(ctx context.Context) (names []string, err error) {
	reply, err := m.changeClients(ctx, "list clients", privacy.Change{})
	return reply.GetClients(), err
}

func (m *Machine) changeClients(ctx context.Context, name string, change privacy.Change) (reply *nodepb.PrivacyReply, err error) {
	err = m.command(name, func() error {
		reply, err = m.backend.ChangeClients(ctx, change)
		return err
	})
	if errors.Is(err, userfile.ErrMistake) {
		err = configError("%w", err)
	}
	return reply, err
}
