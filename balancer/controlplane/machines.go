package controlplane

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/cluster/accesslist"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A node token admits several machines (see pki.Machine). The state holds one ordinary invitation
// for each use, so the token needs no new state version.

// maxMachineUses is the most machines that one token admits. Each use is a commit.
const maxMachineUses = 8

// useID returns the ID of the invitation for one use of a node token.
func useID(invite string, use int) string { return fmt.Sprintf("%s-%d", invite, use) }

// inviteMachines creates a node token.
func (n *Node) inviteMachines(ctx context.Context, r *clusterpb.InviteRequest, lifetime time.Duration) (*clusterpb.InviteReply, error) {
	uses := max(int(r.GetUses()), 1)
	switch {
	case uses > maxMachineUses:
		return nil, status.Errorf(codes.InvalidArgument, "token for %d machines: want 1 to %d", uses, maxMachineUses)
	case r.GetName() != "" || r.GetDestination() != "":
		return nil, status.Error(codes.InvalidArgument, "a node token has no name or Destination: each machine chooses its name, and may serve all Destinations")
	}
	ca, err := n.unlockedCA()
	if err != nil {
		return nil, err
	}
	now := time.Now()
	token, err := ca.NewToken(pki.MachineIdentity(n.info.Cluster), n.addresses(), now.Add(lifetime))
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	for use := range uses {
		_, err := n.store.Apply(ctx, ledger.PutInvite(ledger.Invite{
			ID:           useID(token.Invite, use),
			SecretDigest: token.Digest(),
			Role:         ledger.RoleBalancer,
			Voter:        !r.GetNonVoter(),
			Expires:      uint32(token.Expires.Unix()),
		}, now))
		if err != nil {
			return nil, grpcError(err)
		}
	}
	n.cfg.Logger.Info("invitation created", "role", pki.Machine, "uses", uses, "expires", token.Expires)
	return &clusterpb.InviteReply{Token: token.Text(), ExpiresMs: token.Expires.UnixMilli()}, nil
}

// admitMachine answers a join request with a node token. It consumes a use of the token last, so
// that an invalid request leaves it available.
func (n *Node) admitMachine(ctx context.Context, ca *pki.CA, r *clusterpb.JoinRequest) (*clusterpb.JoinReply, error) {
	var unused []ledger.Invite
	for use := range maxMachineUses {
		if invite, ok := n.store.State().Invites[useID(r.GetInvite(), use)]; ok {
			unused = append(unused, invite)
		}
	}
	if len(unused) == 0 {
		return nil, inviteError(ledger.ErrUnknownInvite)
	}
	expires := time.Unix(int64(unused[0].Expires), 0)
	if !ca.RedeemsProof(r.GetSecret(), r.GetRequest(), r.GetInvite(), pki.MachineIdentity(n.info.Cluster), expires) {
		return nil, inviteError(ledger.ErrUnknownInvite)
	}
	if err := checkClock(r); err != nil {
		return nil, err
	}
	id := pki.Identity{Cluster: n.info.Cluster, Role: pki.Balancer, Name: r.GetName()}
	if err := n.claimTag(id); err != nil {
		return nil, err
	}
	reply, err := n.joinReply(ctx, ca, id, r.GetRequest(), unused[0].Voter)
	if err != nil {
		return nil, err
	}
	keys, ok := n.memory.Keys()
	if !ok {
		return nil, status.Error(codes.Unavailable, errLocked.Error())
	}
	plain := keys.Bytes()
	defer clear(plain)
	reply.Keys, err = ca.SealKeys(plain, r.GetInvite(), expires)
	if err == nil {
		reply.AccessLists, err = accesslist.Export(n.cfg.Dir)
	}
	if err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	reply.SealedKeys = nil // the machine stores the keys with its own passphrase, or with none
	for _, invite := range unused {
		// Another machine may have taken this use in the meantime.
		if _, err = n.store.Apply(ctx, ledger.UseInvite(invite.ID, time.Now())); !errors.Is(err, ledger.ErrUnknownInvite) {
			break
		}
	}
	if err != nil {
		return nil, inviteError(err)
	}
	if err := n.noteNewDirectory(id); err != nil {
		return nil, err
	}
	if err := n.liftBan(ctx, id); err != nil {
		return nil, err
	}
	n.cfg.Logger.Info("certificate issued", "role", pki.Machine, "name", id.Name)
	return reply, nil
}
