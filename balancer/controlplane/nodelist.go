package controlplane

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/delta"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/syncs"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/raftstate/statepb"
)

// A nodeList is a balancer's copy of the node list. The leader compiles the list from the
// replicated state and from its contacts with the nodes, commits new entries, and pushes the list to
// the nodes. The other balancers receive it. See DESIGN.md.
type nodeList struct {
	node *Node
	wake chan struct{}
	feed delta.Feed

	// changeMu is held while entries are committed or removed, so that a removed node is not
	// committed again. It is acquired before mu.
	changeMu syncs.Mutex

	mu       sync.Mutex
	contacts map[ledger.NodeID]*contact
	views    views
	current  bool          // views are from this leader, or from the leader that this balancer follows
	changed  chan struct{} // closed when views change
	// hadLeader means that there has been a leader since the start. Before that, Raft has not
	// replayed its log, and the state may be outdated.
	hadLeader bool
	// leadsSince is when this balancer first compiled the list in its current leadership, or zero.
	leadsSince time.Time
	// leaderlessSince is zero while this balancer knows a leader.
	leaderlessSince time.Time
}

// A contact holds what a leader knows about a node, beyond the replicated state.
type contact struct {
	ledger.Node
	last   time.Time
	locked bool
	digest string
	// problem, cannotWrite and awaitsVote are as in nodepb.Report.
	problem     string
	cannotWrite bool
	awaitsVote  bool
	// paths is as in nodepb.Report. It is replaced only if its content changes. hasReported means
	// that it describes the balancer's current process.
	paths       *nodepb.Paths
	hasReported bool
	// drainDone is as in nodepb.Report.
	drainDone bool
	// outdated is why the node's release is refused, and outdatedAt when it last reported that release.
	outdated   error
	outdatedAt time.Time
	// silentAt is when a balancer was last found not to answer Raft.
	silentAt time.Time
	// shutOut means that a balancer answers Raft, but cannot connect to this leader.
	shutOut bool
	// firsthand means that the node has contacted this balancer in its current leadership.
	firsthand bool
	// stream is the node's open Follow stream, or nil.
	stream nodepb.Nodes_FollowServer
}

// views holds the parts of the list that each role receives. The messages are immutable, and are
// replaced only if their content changes.
type views struct {
	balancer, backend, other *nodepb.NodeList
	// version is that of balancer, which changes whenever any router's tunnels do. Only a leader has it.
	version *delta.Version
}

func (v views) of(role pki.Role) *nodepb.NodeList {
	switch role {
	case pki.Balancer:
		return v.balancer
	case pki.Backend:
		return v.backend
	}
	return v.other
}

func newNodeList(n *Node) *nodeList {
	return &nodeList{
		node:     n,
		wake:     make(chan struct{}, 1),
		contacts: map[ledger.NodeID]*contact{},
		changed:  make(chan struct{}),
	}
}

// Nodes returns the cluster's node list, for use by the packages of this module. The caller must
// not modify it. On a follower it is the list that the leader has sent. Without a leader it has
// only what this balancer knows itself.
func (n *Node) Nodes() *nodepb.NodeList {
	l := n.nodes
	leader := n.store.Leader()
	l.mu.Lock()
	list := l.views.balancer
	current := l.current
	l.mu.Unlock()
	if current && list.GetLeader() == leader.ID {
		return list
	}
	list, _ = l.compile(false)
	return list
}

// refreshDelay is the minimum time between two refreshes, since all nodes connect at the same time
// after an election.
const refreshDelay = 100 * time.Millisecond

// run maintains the list until the node stops.
func (l *nodeList) run() {
	n := l.node
	var outage outageLog
	for n.ctx.Err() == nil {
		changed := n.store.LeaderChanged()
		leader := n.store.Leader()
		l.mu.Lock()
		l.leaderlessSince = trueSince(leader.ID == "", l.leaderlessSince, time.Now())
		l.mu.Unlock()

		delay := checkInterval
		switch {
		case leader.Self:
			outage.end(n.cfg.Logger)
			if err := l.refresh(n.ctx); err != nil {
				n.cfg.Logger.Debug("cannot commit the node list", "err", err)
			}
			retry.Sleep(n.ctx, refreshDelay)
			delay -= refreshDelay
		case leader.ID != "":
			outage.end(n.cfg.Logger)
			l.follow(leader, changed)
		default:
			l.stepDown()
			outage.continues(n.cfg.Logger, n.Nodes, time.Now())
		}
		timer := time.NewTimer(delay)
		select {
		case <-changed:
		case <-l.wake:
		case <-timer.C:
		case <-n.ctx.Done():
		}
		timer.Stop()
	}
}

func (l *nodeList) wakeUp() {
	syncs.Signal(l.wake)
}

// refresh compiles and publishes the list, and commits the entries that have changed.
func (l *nodeList) refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	if err := l.node.catchUp(ctx); err != nil {
		return err
	}
	l.changeMu.Lock()
	defer l.changeMu.Unlock()
	list, uncommitted := l.compile(true)
	l.publish(list)
	var commands []*statepb.Command
	state := l.node.store.State()
	for _, entry := range uncommitted {
		// A balancer's entry adds only its version, which does not justify a new state version.
		if entry.Role != ledger.RoleBalancer || state.Version >= ledger.NodesVersion {
			commands = append(commands, ledger.PutNode(entry))
		}
	}
	for id := range state.Nodes {
		if id.Role == ledger.RoleBalancer && !l.node.isMember(id.Name) {
			commands = append(commands, ledger.RemoveNode(id))
		}
	}
	for _, command := range commands {
		if _, err := l.node.store.Apply(ctx, command); err != nil {
			return err
		}
	}
	return nil
}

// publish makes list the current one.
func (l *nodeList) publish(list *nodepb.NodeList) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.current = true
	l.hadLeader = true
	if proto.Equal(list, l.views.balancer) {
		return
	}

	next := views{balancer: list}
	if list.GetSource() == l.node.info.Name { // only a leader passes the list on
		next.backend = addressesFor(pki.Backend, list)
		next.other = addressesFor(pki.Frontend, list)
		if encoded, err := proto.Marshal(list); err == nil {
			next.version = l.feed.Put(encoded)
		}
	}
	if proto.Equal(next.backend, l.views.backend) {
		next.backend = l.views.backend
	}
	if proto.Equal(next.other, l.views.other) {
		next.other = l.views.other
	}
	close(l.changed)
	l.views = next
	l.changed = make(chan struct{})
}

// addressesFor returns the part of list that a node needs to find its peers. In particular, a
// backend does not learn the other Destinations.
func addressesFor(role pki.Role, list *nodepb.NodeList) *nodepb.NodeList {
	part := &nodepb.NodeList{}
	if role == pki.Backend {
		part.Replicated = list.GetReplicated()
		part.Routers = list.GetRouters()
		part.Drained = list.GetDrained()
	}
	for _, n := range list.GetNodes() {
		if n.GetRole() == ledger.RoleBalancer || (n.GetRole() == ledger.RoleFrontend && role == pki.Backend) {
			part.Nodes = append(part.Nodes, &nodepb.Node{
				Role:      n.GetRole(),
				Name:      n.GetName(),
				Address:   n.GetAddress(),
				OwnRouter: n.GetOwnRouter(),
			})
		}
	}
	return part
}

// stepDown marks the list and the contacts as outdated.
func (l *nodeList) stepDown() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.current = false
	l.leadsSince = time.Time{}
	for _, c := range l.contacts {
		c.firsthand = false
	}
}

// follow reports to the leader and receives its list, until the leader changes or the stream fails.
func (l *nodeList) follow(leader ledger.Leader, changed <-chan struct{}) {
	n := l.node
	l.stepDown()
	defer l.stepDown()
	l.mu.Lock()
	l.hadLeader = true
	l.mu.Unlock()
	ctx, cancel := context.WithCancel(n.ctx)
	defer cancel()
	n.running.Go(func() {
		select {
		case <-changed:
			cancel()
		case <-ctx.Done():
		}
	})
	d := dialer.Dialer{Dial: n.cfg.Dial, TLS: pki.ClientTLS(n.creds, pki.Balancer, "")}
	_, followed, err := roster.Follow(ctx, d, leader.Addr, n.report, func(list *nodepb.NodeList) {
		n.refuseOldLeader(list)
		l.publish(list)
	})
	if followed {
		l.inherit(time.Now())
	}
	n.refuseLeaderWithoutList(leader.ID, err)
}

// report describes this balancer to the leader.
func (n *Node) report() *nodepb.Report {
	r := &nodepb.Report{Locked: n.isLocked(), AwaitsVote: n.awaitsVote.Load(), Paths: n.paths.report()}
	if err := n.store.DiskError(); err != nil {
		r.CannotWrite = true
		r.Problem = roster.DiskProblem(err)
		return r
	}
	if n.cfg.Problem == nil {
		return r
	}
	if err := n.cfg.Problem(); err != nil {
		r.Problem = err.Error()
	}
	return r
}

func (n *Node) isLocked() bool {
	_, unlocked := n.memory.Keys()
	return !unlocked
}

// inherit replaces the contacts by those of the leader's last list. If this balancer becomes the
// leader, it then knows the nodes that failed together with the old one, even while the list is
// not replicated.
func (l *nodeList) inherit(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	scopes := map[string]i2p.Hash{}
	for _, d := range l.views.balancer.GetDestinations() {
		if d.GetName() != FirstDestination {
			scopes[d.GetName()], _ = i2p.ParseBase32(d.GetAddress()) // the leader has formatted it
		}
	}
	old := l.contacts
	l.contacts = map[ledger.NodeID]*contact{}
	for _, m := range l.views.balancer.GetNodes() {
		id := ledger.NodeID{Role: m.GetRole(), Name: m.GetName(), Destination: scopes[m.GetDestination()]}
		c := &contact{
			Node: ledger.Node{
				NodeID:    id,
				Address:   m.GetAddress(),
				Version:   m.GetVersion(),
				OwnRouter: m.GetOwnRouter(),
				Edge:      m.GetEdge(),
			},
			locked: m.GetLocked(),
		}
		if m.GetState() == nodepb.Node_STATE_UP {
			c.last = now
		} else if ms := m.GetLastContactMs(); ms != 0 {
			c.last = time.UnixMilli(ms)
		}
		l.contacts[id] = c
	}
	for id, c := range old {
		if c.stream != nil { // this balancer has just been elected, and the node has found it
			l.contacts[id] = c
		}
	}
}

// contactLocked returns the contact with a node, which has just been heard from.
func (l *nodeList) contactLocked(id ledger.NodeID, state *ledger.State, now time.Time) *contact {
	c := l.contacts[id]
	if c == nil {
		c = &contact{Node: ledger.Node{NodeID: id}}
		l.contacts[id] = c
	}
	if committed, ok := state.Nodes[id]; ok && !c.firsthand {
		c.Node = committed
	}
	c.last = now
	c.firsthand = true
	return c
}

// forget removes a frontend or a backend from the list. Its certificates must have been revoked.
func (l *nodeList) forget(ctx context.Context, id ledger.NodeID) (err error) {
	l.changeMu.Lock()
	defer l.changeMu.Unlock()
	l.mu.Lock()
	delete(l.contacts, id)
	l.mu.Unlock()
	if _, committed := l.node.store.State().Nodes[id]; committed {
		_, err = l.node.store.Apply(ctx, ledger.RemoveNode(id))
	}
	if err == nil {
		err = l.forgetDrain(ctx, id)
	}
	if list, _ := l.compile(true); list.GetLeader() == list.GetSource() {
		l.publish(list)
	}
	return err
}

// has reports whether a node is listed.
func (l *nodeList) has(id ledger.NodeID) bool {
	_, listed := l.entries(nil)[id]
	return listed
}

func (l *nodeList) entries(members []raftstate.Member) map[ledger.NodeID]ledger.Node {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.entriesLocked(l.node.store.State(), members)
}

// ledFor returns how long this balancer has been the leader.
func (l *nodeList) ledFor() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.leadsSince.IsZero() {
		return 0
	}
	return time.Since(l.leadsSince)
}

// nodeID returns the ID under which the node with a certificate is listed.
func nodeID(id pki.Identity) ledger.NodeID {
	return ledger.NodeID{Role: string(id.Role), Name: id.Name, Destination: scopeHash(id)}
}
