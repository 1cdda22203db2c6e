package controlplane

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/keystore"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/statepb"
)

// FirstDestination is the name of the Destination that the cluster was created with.
const FirstDestination = nodedir.FirstDestination

// A destination holds a Node's state for one Destination: a balancer.Balancer and the election of
// an owner. Destinations share the Raft log and the port, and nothing else.
type destination struct {
	node   *Node
	name   string
	hash   i2p.Hash
	store  balancer.Store
	memory *keystore.Memory
	log    *slog.Logger
	owners *owners

	bulletins bulletins

	balancer atomic.Pointer[balancer.Balancer] // nil while the node cannot lead
	restart  chan struct{}                     // signals a new policy

	ctx  context.Context
	stop context.CancelFunc
}

func (n *Node) newDestination(name string, hash i2p.Hash, store balancer.Store, memory *keystore.Memory) *destination {
	d := &destination{
		node:    n,
		name:    name,
		hash:    hash,
		store:   store,
		memory:  memory,
		log:     n.cfg.Logger,
		restart: make(chan struct{}, 1),
	}
	if name != FirstDestination {
		d.log = d.log.With("destination", name)
	}
	d.ctx, d.stop = context.WithCancel(n.ctx)
	d.owners = newOwners(d)
	return d
}

// issued returns the Destination's part of the replicated state.
func (d *destination) issued() ledger.Destination { return d.node.store.State().Destination(d.hash) }

// scope returns pki.Identity.Destination for the Destination's backends.
func (d *destination) scope() string {
	if d == d.node.first {
		return ""
	}
	return d.hash.Base32()
}

// lead runs the balancer until the policy changes, changed is closed, or d stops.
func (d *destination) lead(keys *i2p.Keys, changed <-chan struct{}) error {
	n := d.node
	config := balancer.Config{
		Keys:         keys,
		Store:        d.store,
		Policy:       n.cfg.Policy,
		LookEvery:    n.cfg.LookEvery,
		Authorize:    n.authorize,
		MachineHeard: n.machineHeard,
		Revocations:  d.revocations,
		Now:          n.cfg.Now,
		Logger:       d.log,
	}
	if d == n.first { // a frontend checks the certificates of all backends against one list
		config.Destinations = n.announcement
		config.Revocations = func() *controlpb.Revocations { return n.revocations(nil) }
	}
	b, err := balancer.New(config)
	if err != nil {
		d.log.Error("cannot start balancer", "err", err)
		return err
	}
	ctx, cancel := context.WithCancel(d.ctx)
	defer cancel()
	n.running.Go(func() {
		select {
		case <-changed:
		case <-d.restart:
		case <-ctx.Done():
		}
		cancel()
	})
	d.balancer.Store(b)
	defer d.balancer.Store(nil)
	return b.Run(ctx)
}

// restartWork restarts the balancer, so that a new policy applies immediately. The
// balancer.Balancer would otherwise notice it only when its next LeaseSet is due, which may take an
// hour.
func (d *destination) restartWork() {
	syncs.Signal(d.restart)
}

// revocations returns the revoked nodes, omitting the backends of other Destinations, whose
// addresses d's backends must not learn.
func (d *destination) revocations() *controlpb.Revocations { return d.node.revocations(d) }

// leaderStatus returns the Destination's status, or nil if this balancer does not lead.
func (d *destination) leaderStatus() *controlpb.Status {
	b := d.balancer.Load()
	if b == nil {
		return nil
	}
	s := b.Status()
	if !s.GetLeader() {
		return nil
	}
	if s.GetOwnRouters() {
		d.node.nodes.addMissingFrontends(s)
		d.owners.describe(s)
	}
	return s
}

// announcement lists the added Destinations for frontends.
func (n *Node) announcement() *controlpb.Destinations {
	m := &controlpb.Destinations{}
	state := n.store.State()
	for _, hash := range state.Added() {
		m.Added = append(m.Added, &controlpb.Destinations_Entry{Name: state.Destination(hash).Name, Hash: hash[:]})
	}
	return m
}

// destinations returns the Destinations whose keys this balancer has: the first, then the others by
// name.
func (n *Node) destinations() []*destination {
	added := slices.SortedFunc(maps.Values(*n.added.Load()), func(a, b *destination) int { return strings.Compare(a.name, b.name) })
	return append([]*destination{n.first}, added...)
}

// resolve returns the hash of the Destination with that name or b32 address. The empty string means
// the first Destination.
func (n *Node) resolve(name string) (i2p.Hash, error) {
	hash, parseErr := i2p.ParseBase32(name)
	if name == "" || name == FirstDestination || (parseErr == nil && hash == n.first.hash) {
		return n.first.hash, nil
	}
	for other, d := range n.store.State().Destinations {
		if d.Name == name || (d.Name != "" && parseErr == nil && other == hash) {
			return other, nil
		}
	}
	if name == cmp.Or(n.info.FirstSite, mainSite) {
		return n.first.hash, nil
	}
	return hash, status.Errorf(codes.NotFound, "the cluster does not serve Destination %.80q: see \"onelease cluster destination list\"", name)
}

// lookup is like resolve, but returns the running destination. It fails if this balancer lacks the
// keys.
func (n *Node) lookup(name string) (*destination, error) {
	hash, err := n.resolve(name)
	if err != nil {
		return nil, err
	}
	if hash == n.first.hash {
		return n.first, nil
	}
	if d := (*n.added.Load())[hash]; d != nil {
		return d, nil
	}
	n.wakeSync()
	return nil, status.Error(codes.Unavailable, n.missingKeysMessage())
}

// lookupCaller returns the Destination of the calling backend.
func (n *Node) lookupCaller(ctx context.Context) (*destination, error) {
	id, _, _ := caller(ctx)
	return n.lookup(id.Destination)
}

// lookupAsLeader is like lookup, for requests that only the leader answers.
func (n *Node) lookupAsLeader(ctx context.Context, name string) (*destination, error) {
	if err := n.requireLeader(ctx); err != nil {
		return nil, err
	}
	return n.lookup(name)
}

func (n *Node) missingKeysMessage() string {
	if _, unlocked := n.memory.Keys(); !unlocked {
		return errLocked.Error()
	}
	return fmt.Sprintf("balancer %s has not fetched the Destination's keys yet: start a balancer that has them, or repeat \"onelease cluster destination add\"", n.info.Name)
}

// statusOf returns the status of a Destination that the cluster serves, on any balancer.
func (n *Node) statusOf(hash i2p.Hash) *controlpb.Status {
	d := (*n.added.Load())[hash]
	if hash == n.first.hash {
		d = n.first
	}
	if d == nil {
		return &controlpb.Status{Destination: hash.Base32(), Cause: controlpb.Cause_CAUSE_BALANCER, Unreachable: n.missingKeysMessage()}
	}
	if s := d.leaderStatus(); s != nil {
		return s
	}
	if b := d.balancer.Load(); b != nil {
		return b.Status()
	}
	reason := fmt.Sprintf("balancer %s is not running for this Destination", n.info.Name)
	return &controlpb.Status{Destination: hash.Base32(), Cause: controlpb.Cause_CAUSE_BALANCER, Unreachable: reason}
}

// backendIdentity returns the identity of one of d's backends.
func (d *destination) backendIdentity(name string) pki.Identity {
	return pki.Identity{Cluster: d.node.info.Cluster, Role: pki.Backend, Name: name, Destination: d.scope()}
}

// A scopedStore is the replicated state as the balancer of an added Destination sees it.
type scopedStore struct {
	*raftstate.Store
	hash    i2p.Hash
	leading chan bool
}

func (s *scopedStore) Apply(ctx context.Context, command *statepb.Command) (ledger.Result, error) {
	return s.Store.Apply(ctx, ledger.InScope(s.hash, command))
}

func (s *scopedStore) State() *ledger.State { return s.Store.State().Scoped(s.hash) }

// LeaderCh replaces the Store's channel, which supports only one reader.
func (s *scopedStore) LeaderCh() <-chan bool { return s.leading }

// watch feeds LeaderCh until ctx is canceled.
func (s *scopedStore) watch(ctx context.Context) {
	leadingTerm := func() uint64 {
		if s.Leader().Self {
			return s.Term()
		}
		return 0
	}
	changed := s.LeaderChanged()
	for last := leadingTerm(); ; {
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
		changed = s.LeaderChanged()
		if term := leadingTerm(); term != last {
			last = term
			select { // keep only the latest value
			case <-s.leading:
			default:
			}
			s.leading <- term != 0
		}
	}
}

var _ balancer.Store = (*scopedStore)(nil)
