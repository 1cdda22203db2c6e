package clustermember

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/userfile"
)

// A site that this machine's configuration makes private gets no backend until the cluster's state says
// so too. Without a backend nothing is signed on Onelease routers.

// privateFile, in a backend's directory, holds the blind.Auth that the machine has seen in its own copy
// of the state. That never changes back, so later starts need no leader.
const privateFile = "private"

// awaitPrivate applies a site's privacy settings to the cluster, unless an earlier start has done so.
func (m *Machine) awaitPrivate(ctx context.Context, s Site, destination i2p.Destination) error {
	path := filepath.Join(m.backendDir(s.Name), privateFile)
	if applied, _ := os.ReadFile(path); s.Privacy.Auth == "" || blind.Auth(applied) == s.Privacy.Auth {
		return nil
	}
	err := insist(ctx, func(ctx context.Context) error { return m.applyPrivacy(ctx, s.Privacy, destination) })
	if errors.Is(err, userfile.ErrMistake) {
		return err
	}
	if err != nil {
		return fmt.Errorf("cannot make the site private, so it is not served: %w", err)
	}
	return atomicfile.Replace(path, []byte(s.Privacy.Auth), 0o600)
}

func (m *Machine) applyPrivacy(ctx context.Context, change privacy.Change, destination i2p.Destination) error {
	leader, err := m.dialLeader(ctx)
	if err != nil {
		return err
	}
	defer leader.Close()
	if err := changePrivacy(ctx, leader, change, destination); err != nil {
		return err
	}
	if privacy.AuthOf(m.state(), destination.Hash()) != change.Auth {
		return errors.New("this machine has not received the cluster's state yet")
	}
	return nil
}

func changePrivacy(ctx context.Context, leader *controlplane.Conn, change privacy.Change, destination i2p.Destination) error {
	if change.Auth == "" {
		return nil
	}
	_, err := leader.Nodes().ChangePrivacy(ctx, change.Request(destination.Base32()))
	return privacyError(err)
}

// privacyError converts the leader's reply to a change of privacy.
func privacyError(err error) error {
	switch status.Code(err) {
	case codes.InvalidArgument:
		return userfile.Mistake(errors.New(status.Convert(err).Message()))
	}
	return controlplane.Plain(err)
}

// Address returns the address that visitors use.
func (b *Backend) Address() string {
	return privacy.Address(b.dest, cmp.Or(privacy.AuthOf(b.machine.state(), b.dest.Hash()), b.config.Privacy.Auth))
}
