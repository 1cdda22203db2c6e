package controlplane

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// addSecrets adds the sealed keys that a new balancer needs.
func (n *Node) addSecrets(reply *clusterpb.JoinReply) error {
	ca, err := n.unlockedCA()
	if err != nil {
		return err
	}
	keys, ok := n.memory.Keys()
	if !ok {
		return status.Errorf(codes.FailedPrecondition, "balancer %s is locked, and cannot seal the CA key for another balancer: unlock it with \"onelease cluster unlock\"", n.info.Name)
	}
	reply.Authority, err = ca.MarshalSealed(sealedkeys.CASeal(keys))
	if err == nil {
		reply.SealedKeys, err = keystore.ReadSealed(filepath.Join(n.cfg.Dir, keysName))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // without the file the keys are only in memory
		return status.Error(codes.Internal, err.Error())
	}
	return nil
}

const (
	// joinVersion is the version of Join, in which the client proves that it has the token.
	joinVersion = 2
	// inviteLifetime is the default lifetime of an invitation. maxInviteLifetime limits it, since a
	// token is a password that may be copied.
	inviteLifetime    = time.Hour
	maxInviteLifetime = 7 * 24 * time.Hour
	// maxClockSkew is the maximum clock skew of a joining node: floodfills refuse LeaseSets that are
	// dated two minutes ahead.
	maxClockSkew = time.Minute
)

// Invite implements clusterpb.ClusterServer.
func (s service) Invite(ctx context.Context, r *clusterpb.InviteRequest) (*clusterpb.InviteReply, error) {
	n := s.node
	if err := n.requireLeader(ctx); err != nil {
		return nil, err
	}
	lifetime := time.Duration(r.GetLifeMs()) * time.Millisecond
	if lifetime == 0 {
		lifetime = inviteLifetime
	}
	if lifetime < time.Second || lifetime > maxInviteLifetime {
		return nil, status.Errorf(codes.InvalidArgument, "invitation lifetime is %v: want 1s to %v", lifetime, maxInviteLifetime)
	}
	id := pki.Identity{Cluster: n.info.Cluster, Role: pki.Role(r.GetRole()), Name: r.GetName()}
	switch {
	case id.Role == pki.Machine:
		return n.inviteMachines(ctx, r, lifetime)
	case r.GetUses() > 1:
		return nil, status.Errorf(codes.InvalidArgument, "a token for a %.80s works once: only a node token has several uses", id.Role)
	}
	if r.GetDestination() != "" {
		d, err := n.lookup(r.GetDestination())
		if err != nil {
			return nil, err
		}
		if id.Role != pki.Backend {
			return nil, status.Errorf(codes.InvalidArgument, "only a backend belongs to one Destination, not a %.80s", id.Role)
		}
		id = d.backendIdentity(id.Name)
	}
	if err := n.checkNameFree(id); err != nil {
		return nil, err
	}
	if id.Role == pki.Backend {
		if err := n.checkTag(id); err != nil {
			return nil, err
		}
	}
	ca, err := n.unlockedCA()
	if err != nil {
		return nil, err
	}
	now := time.Now()
	token, err := ca.NewToken(id, n.addresses(), now.Add(lifetime))
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	_, err = n.store.Apply(ctx, ledger.PutInvite(ledger.Invite{
		ID:           token.Invite,
		SecretDigest: token.Digest(),
		Role:         ledgerRole(id.Role),
		Name:         r.GetName(),
		Voter:        !r.GetNonVoter(),
		Expires:      uint32(token.Expires.Unix()),
		Destination:  scopeHash(id),
	}, now))
	if err != nil {
		return nil, grpcError(err)
	}
	n.cfg.Logger.Info("invitation created", "role", r.GetRole(), "name", r.GetName(), "expires", token.Expires)
	return &clusterpb.InviteReply{Token: token.Text(), ExpiresMs: token.Expires.UnixMilli()}, nil
}

// addresses returns the addresses of as many balancers as a token holds: this one's, and then the voters'
// first. Any of them names the leader.
func (n *Node) addresses() []string {
	members, _ := n.store.Members()
	return tokenAddresses(n.info.Address, members)
}

func tokenAddresses(own string, members []raftstate.Member) []string {
	voters, others := []string{own}, []string{}
	for _, m := range members {
		switch {
		case m.Self:
		case m.Voter:
			voters = append(voters, m.Addr)
		default:
			others = append(others, m.Addr)
		}
	}
	addrs := append(voters, others...)
	return addrs[:min(len(addrs), pki.MaxAddresses)]
}

// Join implements clusterpb.ClusterServer. It consumes the invitation last, so that an invalid
// request leaves it usable.
func (s service) Join(ctx context.Context, r *clusterpb.JoinRequest) (*clusterpb.JoinReply, error) {
	n := s.node
	if v := r.GetVersion(); v != joinVersion {
		return nil, status.Errorf(codes.FailedPrecondition, "join protocol version %d, this balancer speaks %d: upgrade it", v, joinVersion)
	}
	if err := n.requireLeader(ctx); err != nil {
		return nil, err
	}
	ca, err := n.unlockedCA()
	if err != nil {
		return nil, err
	}
	if r.GetName() != "" {
		return n.admitMachine(ctx, ca, r)
	}
	invite, id, err := n.checkInvite(ca, r)
	if err != nil {
		return nil, err
	}
	if id.Role != pki.Balancer && n.banOf(id) != "" { // lifting the ban would readmit the whole machine
		return nil, status.Errorf(codes.FailedPrecondition, "the name %s belongs to a machine that was removed: choose another", id.Name)
	}
	if id.Role == pki.Backend {
		if err := n.claimTag(id); err != nil {
			return nil, err
		}
	}
	reply, err := n.joinReply(ctx, ca, id, r.GetRequest(), invite.Voter)
	if err != nil {
		return nil, err
	}
	if _, err := n.store.Apply(ctx, ledger.UseInvite(invite.ID, time.Now())); err != nil {
		return nil, inviteError(err)
	}
	if err := n.noteNewDirectory(id); err != nil {
		return nil, err
	}
	if err := n.liftBan(ctx, id); err != nil {
		return nil, err
	}
	n.cfg.Logger.Info("certificate issued", "role", id.Role, "name", id.Name)
	return reply, nil
}

// joinReply issues a certificate for id, and adds what a node of that role needs.
func (n *Node) joinReply(ctx context.Context, ca *pki.CA, id pki.Identity, csr []byte, voter bool) (*clusterpb.JoinReply, error) {
	if err := n.checkNameFree(id); err != nil {
		return nil, err
	}
	if err := n.awaitMark(ctx, id); err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	cert, err := ca.Sign(csr, id, pki.DefaultLife)
	if err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "certificate request: %v", err)
	}
	reply := &clusterpb.JoinReply{
		Certificates: cert,
		Cluster:      n.info.Cluster,
		Destination:  n.dest.Bytes(),
		Voter:        voter,
	}
	if id.Destination != "" {
		d, err := n.lookup(id.Destination)
		if err != nil {
			return nil, err
		}
		keys, ok := d.memory.Keys()
		if !ok {
			return nil, status.Error(codes.Unavailable, errLocked.Error())
		}
		reply.Destination = keys.Destination.Bytes()
		reply.DestinationName = d.name
	}
	if id.Role == pki.Balancer {
		reply.FirstSite = n.info.FirstSite
		if err := n.addSecrets(reply); err != nil {
			return nil, err
		}
	}
	return reply, nil
}

// checkInvite returns the invitation, and the identity for which the CA derived its secret. An
// invitation in the state is useless without that secret. The error does not reveal whether the ID
// or the secret is wrong.
func (n *Node) checkInvite(ca *pki.CA, r *clusterpb.JoinRequest) (invite ledger.Invite, id pki.Identity, err error) {
	invite, ok := n.store.State().Invites[r.GetInvite()]
	if !ok || invite.Kind() != ledger.KindInvitation {
		return invite, id, inviteError(ledger.ErrUnknownInvite)
	}
	roles := []pki.Role{pki.Role(invite.Role)}
	if invite.Role == ledger.RoleBackend {
		roles = append(roles, pki.Guest)
	}
	at := slices.IndexFunc(roles, func(role pki.Role) bool {
		id = pki.Identity{Cluster: n.info.Cluster, Role: role, Name: invite.Name, Destination: scopeOf(invite)}
		return provesInvite(ca, r, id, invite)
	})
	if at < 0 {
		return invite, id, inviteError(ledger.ErrUnknownInvite)
	}
	return invite, id, checkClock(r)
}

// checkClock refuses a joining node whose clock is wrong.
func checkClock(r *clusterpb.JoinRequest) error {
	if skew := time.Until(time.UnixMilli(r.GetClockMs())); skew.Abs() > maxClockSkew {
		return status.Errorf(codes.FailedPrecondition,
			"the joining machine's clock is off by %v, and LeaseSets tolerate at most %v: set it with NTP and use the same token again", skew.Round(time.Second), maxClockSkew)
	}
	return nil
}

// provesInvite reports whether the request proves the secret of an invitation for id.
func provesInvite(ca *pki.CA, r *clusterpb.JoinRequest, id pki.Identity, invite ledger.Invite) bool {
	expires := time.Unix(int64(invite.Expires), 0)
	return ca.RedeemsProof(r.GetSecret(), r.GetRequest(), invite.ID, id, expires)
}

func inviteError(err error) error {
	switch {
	case errors.Is(err, ledger.ErrUnknownInvite):
		return status.Error(codes.PermissionDenied, "the token is not known or was used: create another with \"onelease cluster invite\"")
	case errors.Is(err, ledger.ErrInviteExpired):
		return status.Error(codes.PermissionDenied, "the token has expired: create another with \"onelease cluster invite\"")
	}
	return grpcError(err)
}

// checkNameFree rejects the name of an existing balancer. Other nodes may join again, from another
// machine.
func (n *Node) checkNameFree(id pki.Identity) error {
	members, _ := n.store.Members()
	for _, m := range members {
		if id.Role == pki.Balancer && m.ID == id.Name {
			return status.Errorf(codes.AlreadyExists, "balancer %q already exists: choose another name, or remove that one first", id.Name)
		}
	}
	return nil
}
