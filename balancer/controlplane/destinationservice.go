package controlplane

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/privacy"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/raftstate/ledger"
)

// CheckDestination returns an error if a cluster cannot serve a Destination under that name. The
// error is ErrInvalid.
func CheckDestination(name string, keys *i2p.Keys) error {
	switch {
	case ledger.ValidName("Destination", name) != nil || strings.HasSuffix(name, ".b32.i2p"):
		return fmt.Errorf("name %.80q: want 1 to 64 characters of a-z 0-9 . - _, and not a b32 address: %w", name, ErrInvalid)
	case name == FirstDestination:
		return fmt.Errorf("name %q is reserved for the cluster's first Destination: %w", name, ErrInvalid)
	}
	return checkKeys(keys)
}

// AddDestination implements clusterpb.ClusterServer.
func (s service) AddDestination(ctx context.Context, r *clusterpb.AddDestinationRequest) (*clusterpb.AddDestinationReply, error) {
	n := s.node
	defer clear(r.GetPrivateKeys())
	if err := n.requireLeader(ctx); err != nil {
		return nil, err
	}
	keys, err := i2p.ParseKeys(r.GetPrivateKeys())
	if err == nil {
		err = CheckDestination(r.GetName(), keys)
	}
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	if err := n.addDestination(ctx, r.GetName(), keys); err != nil {
		return nil, err
	}
	hash := keys.Destination.Hash()
	n.cfg.Logger.Info("Destination added", "name", r.GetName(), "address", hash.Base32())
	n.awaitLeading(ctx, hash)
	return &clusterpb.AddDestinationReply{Pending: n.awaitCopies(ctx, hash)}, nil
}

// addDestination stores the keys before it commits, so that the cluster never lists a Destination
// whose keys no balancer has. If the commit fails, deleteKeys removes the file.
func (n *Node) addDestination(ctx context.Context, name string, keys *i2p.Keys) error {
	hash := keys.Destination.Hash()
	first, unlocked := n.memory.Keys()
	switch {
	case !unlocked:
		return status.Error(codes.FailedPrecondition, errLocked.Error())
	case hash == n.first.hash:
		return status.Errorf(codes.InvalidArgument, "the cluster already serves %s as %q", hash.Base32(), FirstDestination)
	case name == n.info.FirstSite:
		return status.Errorf(codes.InvalidArgument, "%q is the name of the cluster's first site: choose another", name)
	}
	auth := privacy.AuthOf(n.store.State(), hash)
	if err := privacy.CheckKeys(keys, auth); err != nil {
		return privacyError(err)
	}

	n.changeMu.Lock()
	defer n.changeMu.Unlock()
	sealed, err := sealedkeys.Seal(first, privacy.Mark(keys, auth))
	if err == nil {
		err = n.keyDir.Write(hash, sealed)
	}
	if err != nil {
		return status.Errorf(codes.Internal, "store the keys: %v", err)
	}
	if n.store.State().Destination(hash).Name != name {
		if _, err := n.store.Apply(ctx, ledger.AddDestination(hash, name)); err != nil {
			return grpcError(err)
		}
	}
	n.reconcileLocked()
	return nil
}

const (
	// copyTimeout is how long AddDestination waits for the other balancers to fetch the keys.
	copyTimeout      = 3 * time.Second
	copyPollInterval = 25 * time.Millisecond
)

// awaitLeading waits briefly until an added Destination's balancer has started, so that the caller's next
// request can use it.
func (n *Node) awaitLeading(ctx context.Context, hash i2p.Hash) {
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	for !n.statusOf(hash).GetLeader() && retry.Sleep(ctx, copyPollInterval) {
	}
}

// awaitCopies waits until the other balancers have a Destination's keys, and returns the names of
// the balancers that still lack them.
func (n *Node) awaitCopies(ctx context.Context, hash i2p.Hash) []string {
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	members, _ := n.store.Members()
	pending := make([]string, len(members))
	var group sync.WaitGroup
	for i, m := range members {
		group.Go(func() {
			if !m.Self && !n.awaitCopy(ctx, m.Addr, hash) {
				pending[i] = m.ID
			}
		})
	}
	group.Wait()
	return slices.DeleteFunc(pending, func(id string) bool { return id == "" })
}

func (n *Node) awaitCopy(ctx context.Context, addr string, hash i2p.Hash) bool {
	conn, err := n.client().To(addr)
	if err != nil {
		return false
	}
	defer conn.Close()
	for {
		reply, err := conn.FetchKeys(ctx, &clusterpb.FetchKeysRequest{Hashes: [][]byte{hash[:]}})
		if sealed := reply.GetSealed(); len(sealed) == 1 && len(sealed[0]) > 0 {
			return true
		}
		if err != nil || !retry.Sleep(ctx, copyPollInterval) {
			return false
		}
	}
}

// RemoveDestination implements clusterpb.ClusterServer.
func (s service) RemoveDestination(ctx context.Context, r *clusterpb.RemoveDestinationRequest) (*clusterpb.RemoveDestinationReply, error) {
	n := s.node
	if err := n.requireLeader(ctx); err != nil {
		return nil, err
	}
	hash, err := n.resolve(r.GetDestination())
	if err != nil {
		return nil, err
	}
	if hash == n.first.hash {
		return nil, status.Error(codes.InvalidArgument, "the cluster's first Destination cannot be removed, because its keys seal all others: to retire it, remove the site from the configuration, or stop its backends")
	}
	n.changeMu.Lock()
	defer n.changeMu.Unlock()
	if err := n.setErasure(ctx, hash, r.GetDeleteKeyFiles()); err != nil {
		return nil, grpcError(err)
	}
	command := ledger.RemoveDestination(hash)
	if blocks := admission.Blocks(n.store.State().Destination(hash).Blocks); len(blocks.Current()) > 0 {
		command.Version = ledger.ChoiceVersion // it keeps them, for a site that is added again under another name
	}
	if _, err := n.store.Apply(ctx, command); err != nil {
		return nil, grpcError(err)
	}
	n.reconcileLocked()
	n.wakeSync()
	n.cfg.Logger.Info("Destination removed", "address", hash.Base32())
	return &clusterpb.RemoveDestinationReply{}, nil
}

// setErasure records whether the machines delete their key files once the Destination is removed.
func (n *Node) setErasure(ctx context.Context, hash i2p.Hash, erase bool) (err error) {
	if sealedkeys.IsErased(n.store.State(), hash) { // by an earlier removal
		_, err = n.store.Apply(ctx, ledger.RemoveInvite(ledger.Erasure(hash, time.Now()).ID))
	}
	if err == nil && erase {
		_, err = n.store.Apply(ctx, ledger.PutInvite(ledger.Erasure(hash, time.Now()), time.Now()))
	}
	return err
}

// ListDestinations implements clusterpb.ClusterServer.
func (s service) ListDestinations(ctx context.Context, _ *clusterpb.ListDestinationsRequest) (*clusterpb.ListDestinationsReply, error) {
	n := s.node
	if err := n.requireLeader(ctx); err != nil {
		return nil, err
	}
	state := n.store.State()
	all := []*clusterpb.Destination{{Name: FirstDestination, Address: n.Destination()}}
	for _, hash := range state.Added() {
		all = append(all, &clusterpb.Destination{Name: state.Destination(hash).Name, Address: hash.Base32()})
	}
	if id, _, _ := caller(ctx); id.Role == pki.Backend {
		backendDest, err := n.resolve(id.Destination)
		if err != nil {
			return nil, err
		}
		all = slices.DeleteFunc(all, func(d *clusterpb.Destination) bool { return d.GetAddress() != backendDest.Base32() })
	}
	return &clusterpb.ListDestinationsReply{Destinations: all}, nil
}

// FetchKeys implements clusterpb.ClusterServer.
func (s service) FetchKeys(ctx context.Context, r *clusterpb.FetchKeysRequest) (*clusterpb.FetchKeysReply, error) {
	n := s.node
	if len(r.GetHashes()) > maxFetch || slices.ContainsFunc(r.GetHashes(), func(b []byte) bool { return len(b) != i2p.HashSize }) {
		return nil, status.Errorf(codes.InvalidArgument, "want up to %d hashes of %d bytes", maxFetch, i2p.HashSize)
	}
	reply := &clusterpb.FetchKeysReply{}
	var hashes []i2p.Hash
	for _, b := range r.GetHashes() {
		sealed, err := n.keyDir.Read(i2p.Hash(b))
		if err != nil && !n.store.Leader().Self {
			n.wakeSync() // the leader asks right after it has added a Destination
		}
		hashes = append(hashes, i2p.Hash(b))
		reply.Sealed = append(reply.Sealed, sealed)
	}
	if n.store.Leader().Self {
		n.changeMu.Lock()
		defer n.changeMu.Unlock()
		unused, _ := n.unusedLocked(ctx, hashes) // none after an error: the caller asks again
		for _, hash := range unused {
			reply.Unused = append(reply.Unused, hash[:])
		}
	}
	return reply, nil
}

// Add makes the cluster serve another Destination. It returns the balancers that have not fetched
// the keys yet.
func (c *Conn) Add(ctx context.Context, name string, keys *i2p.Keys) (pending []string, err error) {
	content := keys.Bytes()
	defer clear(content)
	reply, err := c.AddDestination(ctx, &clusterpb.AddDestinationRequest{Name: name, PrivateKeys: content})
	return reply.GetPending(), plainError(err)
}

// Destinations returns the Destinations that the caller may see, starting with the cluster's first.
func (c *Conn) Destinations(ctx context.Context) ([]*clusterpb.Destination, error) {
	reply, err := c.ListDestinations(ctx, &clusterpb.ListDestinationsRequest{})
	return reply.GetDestinations(), err
}
