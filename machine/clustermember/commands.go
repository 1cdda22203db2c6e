package clustermember

import (
	"context"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/cluster/visitorpb"
	"github.com/onelease/onelease/i2p"
)

// This file has the operator's commands that a machine's own process sends to the leader.

// dialLeader connects to the leader as an operator.
func (m *Machine) dialLeader(ctx context.Context) (*controlplane.Conn, error) {
	client, err := m.node.Client().Commander(ctx)
	if err != nil {
		return nil, err
	}
	return client.AwaitLeader(ctx)
}

// command sends one request to the leader.
func (m *Machine) command(ctx context.Context, request func(*controlplane.Conn) error) error {
	leader, err := m.dialLeader(ctx)
	if err != nil {
		return err
	}
	defer leader.Close()
	return controlplane.Plain(request(leader))
}

// Drain takes a router out of service for all Destinations, or returns it to service. The router is
// one of this machine's, or any frontend of the cluster. fast is as in clusterpb.DrainRequest.
func (m *Machine) Drain(ctx context.Context, router string, on, fast bool) error {
	return m.command(ctx, func(leader *controlplane.Conn) error {
		_, err := leader.Drain(ctx, &clusterpb.DrainRequest{
			Frontend: FrontendName(m.cfg.Dir, router),
			Off:      !on,
			Fast:     fast,
		})
		return err
	})
}

// Invite returns a token that admits that many machines within an hour.
func (m *Machine) Invite(ctx context.Context, machines uint32) (token string, err error) {
	err = m.command(ctx, func(leader *controlplane.Conn) error {
		reply, err := leader.Invite(ctx, &clusterpb.InviteRequest{Role: string(pki.Machine), Uses: machines})
		token = reply.GetToken()
		return err
	})
	return token, err
}

// ChangeClients applies a change, which may be empty, to the site's clients on all machines. A change
// that the leader refuses is a userfile.ErrMistake.
func (b *Backend) ChangeClients(ctx context.Context, change privacy.Change) (*nodepb.PrivacyReply, error) {
	leader, err := b.machine.dialLeader(ctx)
	if err != nil {
		return nil, err
	}
	defer leader.Close()
	reply, err := leader.Nodes().ChangePrivacy(ctx, change.Request(b.dest.Base32()))
	return reply, privacyError(err)
}

// BlockInCluster blocks a visitor of the site on all machines for a time, or for good if that is 0.
func (b *Backend) BlockInCluster(ctx context.Context, visitor i2p.Hash, d time.Duration) error {
	return b.changeBlocks(ctx, &visitorpb.Change{Visitor: visitor[:], Seconds: uint32(d / time.Second)})
}

// UnblockInCluster undoes BlockInCluster.
func (b *Backend) UnblockInCluster(ctx context.Context, visitor i2p.Hash) error {
	return b.changeBlocks(ctx, &visitorpb.Change{Visitor: visitor[:], Unblock: true})
}

// changeBlocks commits a change, and waits briefly for this backend to apply it.
func (b *Backend) changeBlocks(ctx context.Context, change *visitorpb.Change) error {
	request := &visitorpb.SurveyRequest{
		Destination: b.dest.Base32(),
		Backends:    []string{b.machine.Name()},
		Change:      change,
	}
	return b.machine.command(ctx, func(leader *controlplane.Conn) error {
		_, err := leader.Visitors().Survey(ctx, request)
		return err
	})
}
