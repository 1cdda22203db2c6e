package controlplane

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
)

// ChangePrivacy implements nodepb.NodesServer.
func (s nodeService) ChangePrivacy(ctx context.Context, request *nodepb.PrivacyRequest) (*nodepb.PrivacyReply, error) {
	n := s.node
	change, err := privacy.ParseRequest(request)
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	d, err := n.lookupAsLeader(ctx, request.GetDestination())
	if hash, parseErr := i2p.ParseBase32(request.GetDestination()); parseErr == nil && status.Code(err) == codes.NotFound && change.OnlyAuth() {
		return &nodepb.PrivacyReply{Auth: string(change.Auth)}, privacyError(n.reserve(ctx, hash, change))
	}
	if err != nil {
		return nil, err
	}
	b := d.balancer.Load()
	if b == nil {
		return nil, status.Error(codes.Unavailable, n.missingKeysMessage())
	}
	if change.Auth != "" && !d.issued().Private() {
		if err := d.owners.checkNoCaretakers(); err != nil {
			return nil, err
		}
	}
	before := d.issued().Privacy.Revision
	settings, err := b.ChangePrivacy(ctx, change)
	if err != nil {
		return nil, privacyError(err)
	}
	if d.issued().Privacy.Revision != before {
		operator, _, _ := caller(ctx)
		d.log.Info("private site changed", "by", operator.Name, "auth", settings.Auth, "clients", len(settings.Clients))
	}
	return settings.Reply(b.Status().GetPrivateAddress()), nil
}

// reserve makes a Destination private that the cluster does not serve yet.
func (n *Node) reserve(ctx context.Context, hash i2p.Hash, change privacy.Change) error {
	if err := n.store.Barrier(ctx); err != nil {
		return err
	}
	for _, f := range n.store.State().Frontends {
		if f.Roles != (ledger.Roles{}) { // stock routers serve every Destination of their cluster
			return privacy.ErrStockRouters
		}
	}
	return privacy.Reserve(ctx, n.store, hash, change.Auth)
}

func privacyError(err error) error {
	switch {
	case errors.Is(err, privacy.ErrRefused):
		return status.Error(codes.InvalidArgument, err.Error())
	case errors.Is(err, ledger.ErrStale):
		return status.Error(codes.Unavailable, "the site was changed concurrently: try again")
	}
	return grpcError(err)
}
