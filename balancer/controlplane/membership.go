package controlplane

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/revoke"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/beat"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/statepb"
)

// Every balancer is a CA. The CA's key is sealed by the Destination's keys, so that a copy of the
// directory is not enough to issue certificates. A locked balancer cannot issue any either,
// whether the Destination's keys are stored or not.

// findCA checks that the CA's key file exists, and loads the CA if an earlier version left the key
// unsealed.
func (n *Node) findCA() error {
	if !pki.HasOpen(n.cfg.Dir) {
		if !pki.HasSealed(n.cfg.Dir) {
			return pki.Damaged(fmt.Errorf("%s has no ca.key.sealed: %w", n.cfg.Dir, fs.ErrNotExist), n.info.Name)
		}
		return nil
	}
	ca, err := pki.LoadOpen(n.cfg.Dir)
	if err != nil {
		return err
	}
	n.ca.Store(ca)
	if n.cfg.Secret == nil {
		n.cfg.Logger.Warn("CA key (ca.key) is not sealed; it will be once the balancer has the Destination's keys, from its passphrase or \"onelease cluster unlock\"")
	}
	return nil
}

// openCA opens the CA's key with the Destination's keys, or seals the key if it is unsealed. An
// unsealed key may have been written after Start, so it is read again.
func (n *Node) openCA(keys *i2p.Keys) error {
	seal := sealedkeys.CASeal(keys)
	if !pki.HasOpen(n.cfg.Dir) {
		ca, err := pki.LoadSealed(n.cfg.Dir, seal)
		if err == nil {
			n.ca.Store(ca)
		}
		return err
	}
	ca, err := pki.LoadOpen(n.cfg.Dir)
	if err != nil {
		return err
	}
	n.ca.Store(ca)
	if err := ca.SealFiles(n.cfg.Dir, seal); err != nil {
		n.cfg.Logger.Error("cannot seal CA key; ca.key remains unencrypted", "err", err)
		return nil // the balancer still works
	}
	n.cfg.Logger.Warn("CA key sealed and ca.key removed; delete ca.key from backups of the directory too, since those copies never expire")
	return nil
}

// unlockedCA returns the CA, or an error for the caller if this balancer is locked.
func (n *Node) unlockedCA() (*pki.CA, error) {
	if ca := n.ca.Load(); ca != nil {
		return ca, nil
	}
	return nil, status.Errorf(codes.FailedPrecondition,
		"balancer %s is locked, and cannot issue tokens or certificates: unlock it with \"onelease cluster unlock\", or start it with its passphrase", n.info.Name)
}

// scopeHash converts pki.Identity.Destination to ledger.Invite.Destination; scopeOf is its inverse.
func scopeHash(id pki.Identity) i2p.Hash {
	hash, _ := i2p.ParseBase32(id.Destination) // zero if there is none
	return hash
}

func scopeOf(invite ledger.Invite) string {
	if invite.Destination == (i2p.Hash{}) {
		return ""
	}
	return invite.Destination.Base32()
}

// ledgerRole returns the role's name in the replicated state. The state's format predates guests,
// so their invitations and marks are stored with the backend role. An invitation's secret and a
// mark's ID distinguish the two roles.
func ledgerRole(role pki.Role) string {
	if role == pki.Guest {
		return ledger.RoleBackend
	}
	return string(role)
}

// Renew implements clusterpb.ClusterServer.
func (s service) Renew(ctx context.Context, r *clusterpb.RenewRequest) (*clusterpb.RenewReply, error) {
	id, _, _ := caller(ctx) // authorizeCall has checked it
	ca, err := s.node.unlockedCA()
	if err != nil {
		return nil, err
	}
	cert, err := ca.Sign(r.GetRequest(), id, pki.DefaultLife)
	if err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "certificate request: %v", err)
	}
	return &clusterpb.RenewReply{Certificates: cert}, nil
}

// Enter implements clusterpb.ClusterServer.
func (s service) Enter(ctx context.Context, r *clusterpb.EnterRequest) (*clusterpb.EnterReply, error) {
	n := s.node
	if err := n.requireLeader(ctx); err != nil {
		return nil, err
	}
	id, _, _ := caller(ctx)
	if err := checkAddress(r.GetAddress()); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	members, _ := n.store.Members() // none once the store is closed
	if slices.ContainsFunc(members, func(m raftstate.Member) bool { return m.ID == id.Name && m.Addr != r.GetAddress() }) {
		return &clusterpb.EnterReply{}, n.move(ctx, id.Name, r.GetAddress())
	}
	if !n.isMember(id.Name) {
		// The newcomer adopts the members in the latest snapshot. In an old one, an earlier balancer of
		// its name may be the only voter, and the newcomer would elect itself.
		if err := n.store.Snapshot(); err != nil {
			n.cfg.Logger.Debug("cannot take a snapshot for a new balancer", "err", err) // as after a concurrent join, which has taken one
		}
	}
	deferred := r.GetAwaitsVote() && n.runsMachine()
	voter := r.GetVoter() && !deferred
	if err := n.store.AddMember(ctx, id.Name, r.GetAddress(), voter); err != nil {
		return nil, grpcError(fmt.Errorf("balancer %s is not a member yet: %w", id.Name, err))
	}
	n.nodes.wakeUp()
	n.cfg.Logger.Info("balancer added", "name", id.Name, "addr", r.GetAddress(), "voter", voter)
	return &clusterpb.EnterReply{}, nil
}

// move changes the address of a member. Its error has the code AlreadyExists if the caller is a copy
// of a member that is running.
func (n *Node) move(ctx context.Context, name, addr string) error {
	err := n.store.Move(ctx, name, addr)
	if errors.Is(err, raftstate.ErrDuplicate) {
		n.cfg.Logger.Warn("refused a copy of a running balancer", "name", name, "addr", addr)
		return status.Error(codes.AlreadyExists, err.Error())
	}
	if err == nil {
		n.nodes.wakeUp()
		n.cfg.Logger.Info("balancer moved", "name", name, "addr", addr)
	}
	return grpcError(err)
}

// errUnknownBackend means that the cluster has issued no delegation to a backend of that name.
var errUnknownBackend = fmt.Errorf("no backend of that name has requested a delegation for this Destination: check --destination, or force it if it has a certificate: %w", ledger.ErrInvalid)

// revoke invalidates the node's current certificates and closes its connections.
func (n *Node) revoke(ctx context.Context, role pki.Role, name string) error {
	return n.revokeIdentity(ctx, pki.Identity{Cluster: n.info.Cluster, Role: role, Name: name})
}

func (n *Node) revokeIdentity(ctx context.Context, id pki.Identity) error {
	if err := id.Validate(); err != nil {
		return fmt.Errorf("%w: %w", err, ledger.ErrInvalid)
	}
	if err := n.mark(ctx, id); err != nil {
		return err
	}
	n.port.closeRefused(n.checkCertificate, time.Now())
	return nil
}

// removeBalancer removes a balancer from the cluster. It revokes the balancer's certificates first,
// since a leader that removes itself cannot do so afterwards. The revocation has no effect while
// the balancer is still a member.
func (n *Node) removeBalancer(ctx context.Context, name string, force bool) error {
	if !n.isMember(name) {
		return fmt.Errorf("remove balancer %.80q: %w", name, raftstate.ErrUnknownMember)
	}
	if err := n.relieveOnlyVoter(ctx, name); err != nil {
		return err
	}
	if err := n.checkWriters(name); err != nil && !force {
		return fmt.Errorf("remove balancer %q: %w", name, err)
	}
	if err := n.revoke(ctx, pki.Balancer, name); err != nil {
		return err
	}
	// closeRefusedConns closes its connections later: one may be the caller's.
	if err := n.removeMember(ctx, name, force); err != nil {
		return err
	}
	if name != n.info.Name {
		_ = n.assignVotes(ctx) // the command's result should show them; settleVotes retries
	}
	return nil
}

// removeFrontend removes a frontend from all Destinations. With force, it may be one that has never
// attached.
func (n *Node) removeFrontend(ctx context.Context, name string, force bool) error {
	var fleetDestinations []*destination // on Onelease routers, whose frontends are not in the state
	for _, d := range n.destinations() {
		if s := d.leaderStatus(); s.GetOwnRouters() && slices.ContainsFunc(s.GetFrontends(), func(f *controlpb.FrontendStatus) bool {
			return f.GetName() == name && f.GetAddress() != ""
		}) {
			fleetDestinations = append(fleetDestinations, d)
		}
	}
	var commands []*statepb.Command
	state := n.store.State()
	for _, hash := range state.Added() {
		if _, known := state.Destination(hash).Frontends[name]; known {
			commands = append(commands, ledger.InScope(hash, ledger.RemoveFrontend(name)))
		}
	}
	id := ledger.NodeID{Role: ledger.RoleFrontend, Name: name}
	if _, known := state.Frontends[name]; !known && !n.nodes.has(id) && len(fleetDestinations)+len(commands) == 0 && !force {
		return fmt.Errorf("remove frontend %.80q: %w; force it if it has a certificate", name, ledger.ErrUnknownFrontend)
	}
	if err := n.revoke(ctx, pki.Frontend, name); err != nil {
		return err
	}
	for _, d := range fleetDestinations {
		if planner, err := d.fleet(); err == nil {
			planner.Remove(name)
		}
	}
	for _, command := range append(commands, ledger.RemoveFrontend(name)) {
		if _, err := n.store.Apply(ctx, command); err != nil && !errors.Is(err, ledger.ErrUnknownFrontend) {
			return err
		}
	}
	return n.nodes.forget(ctx, id)
}

// removeBackend removes a backend. The backend's delegation cannot be revoked, and stays valid
// until it expires.
func (d *destination) removeBackend(ctx context.Context, name string, force bool) error {
	id := nodeID(d.backendIdentity(name))
	if !d.node.nodes.has(id) && !force {
		return errUnknownBackend
	}
	if err := d.node.revokeIdentity(ctx, d.backendIdentity(name)); err != nil {
		return err
	}
	if err := d.owners.loseDirectory(name); err != nil {
		return err
	}
	if _, err := d.store.Apply(ctx, ledger.RemoveDelegation(d.hash, name)); err != nil {
		return err
	}
	return d.node.nodes.forget(ctx, id)
}

// Certificates are valid for a year, and no list of them is kept. A removed node therefore gets a
// mark in the replicated state: a ledger.Removal, which is kept for a year. Certificates of
// that identity issued before the mark are refused. The node may join again with a newer one.
//
// A mark does not stop a hostile balancer, which has had the CA's key and the Destination's keys.
// Only a new cluster with a new Destination does.

// errRemoved means that a valid certificate is refused because of a mark.
var errRemoved = revoke.ErrRemoved

func markID(id pki.Identity) string { return ledger.Removal(id.String()).ID }

// markTime returns the time of a mark. Earlier certificates are refused.
func markTime(mark ledger.Invite) time.Time {
	return time.Unix(int64(mark.Expires), 0).Add(-pki.DefaultLife)
}

// mark invalidates the current certificates of id. For a balancer, this takes effect once it is no
// longer a member.
func (n *Node) mark(ctx context.Context, id pki.Identity) error {
	now := time.Now()
	_, err := n.store.Apply(ctx, ledger.RemoveInvite(markID(id))) // left by an earlier removal
	if err != nil && !errors.Is(err, ledger.ErrUnknownInvite) {
		return err
	}
	// Certificates are dated in whole seconds, so the mark is dated at the next second.
	until := now.Truncate(time.Second).Add(time.Second + pki.DefaultLife)
	mark := ledger.Removal(id.String())
	mark.Role = ledgerRole(id.Role)
	mark.Name = id.Name
	mark.Destination = scopeHash(id)
	mark.Expires = uint32(until.Unix())
	_, err = n.store.Apply(ctx, ledger.PutInvite(mark, now))
	return err
}

// awaitMark waits until a new certificate would be dated after id's mark. That takes at most a
// second if the balancers' clocks are correct.
func (n *Node) awaitMark(ctx context.Context, id pki.Identity) error {
	mark, ok := n.store.State().Invites[markID(id)]
	if !ok {
		return nil
	}
	wait := time.Until(markTime(mark))
	if wait > maxClockSkew {
		return fmt.Errorf("by this balancer's clock, the removal of %v takes effect only in %v: set the balancers' clocks with NTP", id, wait.Round(time.Second))
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// checkCertificate returns an error if the certificate has expired or was revoked.
func (n *Node) checkCertificate(cert *x509.Certificate) error {
	id, err := pki.IdentityOf(cert)
	if err != nil {
		return err
	}
	if time.Now().After(cert.NotAfter) {
		// It was valid at the handshake, and a running node has renewed it since.
		return fmt.Errorf("the certificate with which %s %q opened this connection has expired; a new connection uses its current one", id.Role, id.Name)
	}
	if n.isMarked(id, cert) || n.banOf(id) != "" {
		return fmt.Errorf("%s %q %w", id.Role, id.Name, errRemoved)
	}
	return nil
}

// isMarked reports whether a mark refuses the certificate of id.
func (n *Node) isMarked(id pki.Identity, cert *x509.Certificate) bool {
	mark, marked := n.store.State().Invites[markID(id)]
	if !marked || !pki.IssuedAt(cert).Before(markTime(mark)) {
		return false
	}
	return id.Role != pki.Balancer || !n.isMember(id.Name)
}

// revocations returns the removed nodes, as recorded by their marks. If only is not nil, it omits
// the backends of other Destinations.
func (n *Node) revocations(only *destination) *controlpb.Revocations {
	all := &controlpb.Revocations{}
	invites := n.store.State().Invites
	for _, id := range slices.Sorted(maps.Keys(invites)) {
		mark := invites[id]
		isInScope := only == nil || mark.Role != ledger.RoleBackend || scopeOf(mark) == only.scope()
		switch {
		case mark.Kind() == ledger.KindBan:
			all.Nodes = append(all.Nodes, n.bannedBackends(mark.Name, only)...)
		case mark.Kind() == ledger.KindRemoval && isInScope:
			mark.Name = pki.Identity{Name: mark.Name, Destination: scopeOf(mark)}.FullName()
			if id == markID(pki.Identity{Cluster: n.info.Cluster, Role: pki.Guest, Name: mark.Name}) {
				mark.Role = string(pki.Guest)
			}
			all.Nodes = append(all.Nodes, &controlpb.Revocation{
				Role:   mark.Role,
				Name:   mark.Name,
				Before: markTime(mark).Unix(),
			})
		}
	}
	return all
}

// isMember reports whether the balancer is a member, as far as this balancer knows.
func (n *Node) isMember(name string) bool {
	members, _ := n.store.Members()
	for _, m := range members {
		if m.ID == name {
			return true
		}
	}
	return false
}

// hasMembers reports whether this balancer knows the cluster's members, which it does once it has
// become a member.
func (n *Node) hasMembers() bool {
	members, _ := n.store.Members()
	return len(members) > 0
}

// closeRefusedConns periodically closes connections whose certificates have expired or been revoked
// since the handshake. A new connection is left open briefly, so that a removed node can read why
// its requests are refused.
func (n *Node) closeRefusedConns() {
	for now := range beat.Ticks(n.ctx.Done(), checkInterval) {
		n.port.closeRefused(n.checkCertificate, now.Add(-checkInterval))
	}
}
