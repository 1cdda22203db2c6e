package controlplane

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/balancer/fleet"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/release"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// detachTimeout is how long the control stream of a removed frontend may remain in the status.
const detachTimeout = 10 * time.Second

// mainSite is nodedir.Info.FirstSite for a site that the operator has not named.
const mainSite = "main"

// A survey holds the inputs from which the list is compiled. Its maps are keyed as
// ledger.NodeID.Destination is, so the first Destination has the zero hash.
type survey struct {
	now      time.Time
	preset   raftstate.Preset
	state    *ledger.State
	members  []raftstate.Member
	statuses map[i2p.Hash]*controlpb.Status // empty unless this balancer leads
	digests  map[i2p.Hash][]string          // the distinct digests seen so far
	edges    map[string]string              // the first frontend seen with each digest

	heldTunnels map[i2p.Hash]map[string]fleet.Held // by Onelease router

	leadsSince time.Time // as in nodeList
	name       string    // this balancer's
	address    string    // this balancer's
	reference  i2p.Hash  // the Destination whose status describes the frontends
}

// compile returns the list, and the entries that differ from the replicated state. Unless leads is
// set, the list has only the state of this balancer.
func (l *nodeList) compile(leads bool) (list *nodepb.NodeList, uncommitted []ledger.Node) {
	n := l.node
	s := &survey{
		now:      time.Now(),
		preset:   n.cfg.Preset,
		state:    n.store.State(),
		statuses: map[i2p.Hash]*controlpb.Status{},
		digests:  map[i2p.Hash][]string{},
		edges:    map[string]string{},
	}
	s.heldTunnels = map[i2p.Hash]map[string]fleet.Held{}
	s.members, _ = n.store.Members() // none once the store is closed
	list = &nodepb.NodeList{
		Source:     n.info.Name,
		Leader:     n.store.Leader().ID,
		Replicated: s.state.Version >= ledger.NodesVersion,
	}
	list.Drained = s.state.DrainedBackends
	for _, scope := range append([]i2p.Hash{{}}, s.state.Added()...) {
		hash := cmp.Or(scope, n.first.hash)
		d := &nodepb.Destination{Name: s.destinationName(scope), Address: hash.Base32(), Expires: s.expiry(scope, hash)}
		choice := s.state.Destination(hash).Choice
		d.Exclusive = choice.Exclusive()
		d.Data = storedData(choice)
		if leads {
			status := n.statusOf(hash)
			s.statuses[scope] = status
			d.Unreachable = status.GetUnreachable()
			d.Cause = status.GetCause()
			d.Data = cmp.Or(status.GetData(), d.Data)
			d.Owner = status.GetOwner()
			d.Leases = status.GetMerged().GetLeases()
			d.PrivateAddress = status.GetPrivateAddress()
			d.OneAtATime = choice.Servers()
			d.Paused = status.GetPaused()
			d.PausedBackends = roster.PausedBackends(status)
			s.heldTunnels[scope] = n.heldTunnels(hash, status)
		} else if !s.onStockRouters() {
			d.Owner = ownerName(s.state.Destination(hash))
		}
		list.Destinations = append(list.Destinations, d)
	}
	list.Destinations[0].Site = n.info.FirstSite
	self := ledger.NodeID{Role: ledger.RoleBalancer, Name: n.info.Name}
	report := n.report()
	if c := n.cutOff.Load(); c != nil && list.Leader == "" {
		list.DistantLeader = c.leader
		list.CutOff = c.reason
		list.Removed = c.removed
	}
	if n.cfg.AmendList != nil && list.Leader == "" {
		n.cfg.AmendList(list)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if !leads {
		l.dropOutdatedLocked(list)
	}
	if list.Leader == "" {
		list.LeaderlessMs = s.now.Sub(cmp.Or(l.leaderlessSince, s.now)).Milliseconds()
		list.NeverLed = !l.hadLeader
	}
	own := l.contactLocked(self, s.state, s.now)
	own.Version = release.Current.String()
	own.applyReport(report)
	if leads && l.leadsSince.IsZero() {
		l.leadsSince = s.now
	}
	s.leadsSince = l.leadsSince
	s.name = n.info.Name
	s.address = n.info.Address
	attached := l.observeLocked(s)
	entries := l.entriesLocked(s.state, s.members)
	s.reference = s.firstServed(entries)
	for _, id := range slices.SortedFunc(maps.Keys(entries), ledger.NodeID.Compare) {
		if id.Role == ledger.RoleBalancer && l.contacts[id] == nil { // a new member
			l.contacts[id] = &contact{Node: entries[id], silentAt: s.now}
		}
		entry := entries[id]
		c := cmp.Or(l.contacts[id], &contact{})
		if !c.last.IsZero() && entry != s.state.Nodes[id] {
			uncommitted = append(uncommitted, entry)
		}
		m := s.describe(entry)
		if leads || id == self {
			s.addState(m, id, c, attached[id] || id == self)
		}
		list.Nodes = append(list.Nodes, m)
	}
	list.Routers = s.routers(list)
	if leads {
		l.addLeaseHistoryLocked(list, s)
	}
	return list, uncommitted
}

// dropOutdatedLocked replaces what list has from a replicated state that lags. After a restart, the leader's
// list can precede its log by ten seconds, since Raft repeats failed appends ever more slowly.
func (l *nodeList) dropOutdatedLocked(list *nodepb.NodeList) {
	leaders := map[string]*nodepb.Destination{}
	for _, d := range l.views.balancer.GetDestinations() {
		leaders[d.GetAddress()] = d
	}

	for _, d := range list.Destinations {
		switch last := leaders[d.GetAddress()]; {
		case !l.hadLeader:
			d.Expires = 0
			d.Data = nil
		case last.GetExpires() > d.GetExpires():
			d.Expires = last.GetExpires()
			d.Exclusive = last.GetExclusive()
			d.Owner = last.GetOwner()
			d.Data = nil // the machine's own knowledge replaces it
		}
	}
}

// observeLocked records a contact with the frontends and backends that are attached to a planner
// or to a frontend, and returns them. After an election, that often precedes their reports.
func (l *nodeList) observeLocked(s *survey) (attached map[ledger.NodeID]bool) {
	attached = map[ledger.NodeID]bool{}
	first := s.statuses[i2p.Hash{}]
	for _, f := range first.GetFrontends() {
		id := ledger.NodeID{Role: ledger.RoleFrontend, Name: f.GetName()}
		own := first.GetOwnRouters()
		inOwner := own && f.GetAddress() == "" // the router is reached with an access file, and is no node
		if !f.GetAttached() || inOwner || l.removedAfter(s.state, id, s.now.Add(-detachTimeout)) {
			continue
		}
		c := l.contactLocked(id, s.state, s.now)
		if attached[id] = true; c.stream == nil || c.Version == "" {
			c.OwnRouter = own
			c.Edge = c.Edge && own
			if own && isWord(f.GetAddress()) {
				c.Address = f.GetAddress()
			}
		}
	}
	for scope, status := range s.statuses {
		delegations := s.state.Destination(cmp.Or(scope, l.node.first.hash)).Delegations
		for _, b := range status.GetBackends() {
			if _, member := delegations[b.GetName()]; member && b.GetAttached() {
				id := ledger.NodeID{Role: ledger.RoleBackend, Name: b.GetName(), Destination: scope}
				c := l.contactLocked(id, s.state, s.now)
				if attached[id] = true; isWord(b.GetHealth().GetSam()) {
					c.Address = b.GetHealth().GetSam()
				}
			}
		}
	}
	return attached
}

// isWord reports whether the replicated state can hold an address.
func isWord(address string) bool {
	return ledger.Validate(ledger.PutNode(ledger.Node{NodeID: ledger.NodeID{Role: ledger.RoleBackend, Name: "any"}, Address: address})) == nil
}

// removedAfter reports whether a node was removed from the cluster after t.
func (l *nodeList) removedAfter(state *ledger.State, id ledger.NodeID, t time.Time) bool {
	identity := pki.Identity{Cluster: l.node.info.Cluster, Role: pki.Role(id.Role), Name: id.Name}
	if id.Destination != (i2p.Hash{}) {
		identity.Destination = id.Destination.Base32()
	}
	mark, marked := state.Invites[markID(identity)]
	return marked && markTime(mark).After(t)
}

// entriesLocked returns the given members, and all frontends and backends. Those that last
// connected before the cluster had a node list are known from their pools and delegations.
func (l *nodeList) entriesLocked(state *ledger.State, members []raftstate.Member) map[ledger.NodeID]ledger.Node {
	entries := map[ledger.NodeID]ledger.Node{}
	add := func(id ledger.NodeID) { entries[id] = ledger.Node{NodeID: id} }
	for name, f := range state.Frontends {
		if f.Roles != (ledger.Roles{}) {
			add(ledger.NodeID{Role: ledger.RoleFrontend, Name: name})
		}
	}
	for _, scope := range append(state.Added(), i2p.Hash{}) {
		for name := range state.Destination(cmp.Or(scope, l.node.first.hash)).Delegations {
			add(ledger.NodeID{Role: ledger.RoleBackend, Name: name, Destination: scope})
		}
	}
	maps.Copy(entries, state.Nodes)
	for id, c := range l.contacts {
		_, committed := state.Nodes[id]
		switch {
		case id.Destination != (i2p.Hash{}) && state.Destination(id.Destination).Name == "":
			delete(l.contacts, id)
		case committed && !c.firsthand:
		case id.Role == ledger.RoleBalancer || !l.removedAfter(state, id, c.last):
			entries[id] = c.Node
		}
	}
	maps.DeleteFunc(entries, func(id ledger.NodeID, _ ledger.Node) bool {
		return id.Role == ledger.RoleBalancer && !slices.ContainsFunc(members, func(m raftstate.Member) bool { return m.ID == id.Name })
	})
	for _, m := range members {
		id := ledger.NodeID{Role: ledger.RoleBalancer, Name: m.ID}
		entries[id] = ledger.Node{NodeID: id, Version: entries[id].Version} // Raft's configuration has the address
	}
	return entries
}

// firstServed returns the first Destination that has a backend. Onelease routers build no tunnels for any other.
func (s *survey) firstServed(entries map[ledger.NodeID]ledger.Node) i2p.Hash {
	for _, scope := range append([]i2p.Hash{{}}, s.state.Added()...) {
		for id := range entries {
			if id.Role == ledger.RoleBackend && id.Destination == scope {
				return scope
			}
		}
	}
	return i2p.Hash{}
}

func (s *survey) destinationName(scope i2p.Hash) string {
	if scope == (i2p.Hash{}) {
		return FirstDestination
	}
	return s.state.Destination(scope).Name
}

// expiry returns when a Destination becomes unreachable unless another LeaseSet is signed, in
// seconds since 1970, or 0 if none was ever signed. The last records are those of the fallback
// LeaseSets, if there are any. A stock router needs a per-router LeaseSet to serve.
func (s *survey) expiry(scope, hash i2p.Hash) int64 {
	issued := s.state.Destination(hash)
	frontends := s.state.Frontends
	if scope != (i2p.Hash{}) {
		frontends = issued.Frontends
	}
	var perRouter uint32
	for name, record := range issued.Own {
		if f := frontends[name]; f.Roles.Member && f.Pool.Up {
			perRouter = max(perRouter, record.Expires)
		}
	}
	return int64(min(issued.Merged.Expires, cmp.Or(perRouter, issued.Merged.Expires)))
}

func (s *survey) member(name string) raftstate.Member {
	return s.members[slices.IndexFunc(s.members, func(m raftstate.Member) bool { return m.ID == name })]
}

// describe returns the fields of a node that every balancer knows.
func (s *survey) describe(entry ledger.Node) *nodepb.Node {
	m := &nodepb.Node{
		Role:      entry.Role,
		Name:      entry.Name,
		Address:   entry.Address,
		Version:   entry.Version,
		OwnRouter: entry.OwnRouter,
		Edge:      entry.Edge,
	}
	switch entry.Role {
	case ledger.RoleBalancer:
		member := s.member(entry.Name)
		m.Address = member.Addr
		m.Voter = member.Voter
		m.HeartbeatMs = uint32(member.Heartbeat.Milliseconds())
		if member.RoundTrip > s.preset.MaxRoundTrip() {
			m.ExcessRoundTripMs = uint32(member.RoundTrip.Round(10 * time.Millisecond).Milliseconds())
		}
	case ledger.RoleFrontend:
		f, stored := s.state.Frontends[entry.Name]
		inService := entry.OwnRouter && !stored // the state has an Onelease router only while it is drained
		m.Serves = f.Roles.Member || inService
		m.Publishes = f.Roles.Publisher || inService
	case ledger.RoleBackend:
		m.Destination = s.destinationName(entry.Destination)
	}
	return m
}

// addState adds the fields that depend on the contact with a node.
func (s *survey) addState(m *nodepb.Node, id ledger.NodeID, c *contact, attached bool) {
	up := attached || c.stream != nil
	last := c.last
	if id.Role == ledger.RoleBalancer && !attached {
		contacted := s.member(id.Name).LastContact
		if up = s.now.Sub(contacted) <= roster.BalancerSilence; contacted.After(last) {
			last = contacted
		}
		if !up {
			c.silentAt = s.now
			c.hasReported = c.hasReported && c.stream != nil
		}
		if c.stream != nil && c.cannotWrite { // it cannot answer a leader whose term it cannot store
			up = true
		}
	}
	if !up {
		m.State = nodepb.Node_STATE_DOWN
		if !last.IsZero() {
			m.LastContactMs = last.UnixMilli()
		}
		return
	}
	m.State = nodepb.Node_STATE_UP
	m.Locked = c.locked
	switch status := s.statuses[id.Destination]; {
	case id.Role == ledger.RoleBalancer:
		m.Problem = c.problem
		m.CannotWrite = c.cannotWrite
		m.AwaitsVote = !m.Voter && (c.awaitsVote || isDeferred(s.state, id.Name))
		c.shutOut = !attached && s.isShutOut(id.Name, c)
		if c.shutOut {
			m.Problem = "cannot connect to the leader at " + s.address + ": check that this port is open"
		}
		m.Paths = s.pathsOf(id.Name, c)
	case !status.GetLeader(): // the leader is locked, which its Destinations report
	case id.Role == ledger.RoleFrontend:
		m.Problem = frontendProblem(s.statuses[s.reference], id.Name)
	case id.Role == ledger.RoleBackend:
		m.Problem = backendProblem(status, id.Name)
		if !status.GetOwnRouters() { // frontends know that a service has failed, but not why
			m.Problem = cmp.Or(c.problem, m.Problem)
		}
		if s.state.IsDrained(id.Name) {
			m.Fault = new(m.Problem)
			m.Problem = roster.DrainedProblem(id.Name, m.Problem)
			m.DrainDone = c.drainDone
		}
	}
	if c.digest != "" {
		s.compareDigest(m, id, c.digest)
	}
	if err := c.refusal(s.now); err != nil {
		m.Problem = err.Error()
		if m.Fault != nil {
			m.Fault = new(m.Problem)
		}
	}
}

// pathsOf returns nodepb.Node.Paths for a balancer that is up.
func (s *survey) pathsOf(name string, c *contact) *nodepb.Paths {
	switch {
	case c.shutOut: // it cannot report that
		return &nodepb.Paths{Unreached: []string{s.name}}
	case c.hasReported:
		return c.paths
	}
	return &nodepb.Paths{}
}

// compareDigest adds how a frontend's edge, or a backend's settings, relate to those of the nodes
// before it.
func (s *survey) compareDigest(m *nodepb.Node, id ledger.NodeID, digest string) {
	if id.Role == ledger.RoleFrontend {
		m.SameEdgeAs = s.edges[digest]
		s.edges[digest] = cmp.Or(m.SameEdgeAs, id.Name)
		if m.SameEdgeAs != "" {
			m.Problem = "its i2pd has the same identity as that of " + m.SameEdgeAs
		}
		return
	}
	if digests := s.digests[id.Destination]; !slices.Contains(digests, digest) {
		s.digests[id.Destination] = append(digests, digest)
	}
	m.Settings = uint32(slices.Index(s.digests[id.Destination], digest) + 1)
}

// isShutOut reports whether a balancer that answers Raft cannot connect to this leader, as when the
// leader's port is closed.
func (s *survey) isShutOut(name string, c *contact) bool {
	if c.stream != nil {
		return false
	}
	return s.now.Sub(s.leadsSince) > isolationTimeout && s.now.Sub(c.silentAt) > isolationTimeout && s.now.Sub(c.last) > isolationTimeout
}

// isShutOut reports whether this balancer leads, and no other that is up can connect to it.
func (l *nodeList) isShutOut() bool {
	current, _ := l.currentViews()
	list := current.balancer
	shutOut := false

	l.mu.Lock()
	defer l.mu.Unlock()
	for _, b := range roster.OfRole(list, pki.Balancer) {
		if b.GetName() == list.GetSource() || b.GetState() != nodepb.Node_STATE_UP {
			continue
		}
		c := l.contacts[ledger.NodeID{Role: ledger.RoleBalancer, Name: b.GetName()}]
		if c == nil || !c.shutOut {
			return false
		}
		shutOut = true
	}
	return shutOut
}

const notAttached = "running, but not attached: see its log"

func frontendProblem(s *controlpb.Status, name string) string {
	for _, f := range s.GetFrontends() {
		switch {
		case f.GetName() != name || !f.GetAttached():
		case !f.GetUp():
			return strings.TrimSuffix("its router is down: "+f.GetError(), ": ")
		default:
			return roster.RouterProblem(s, f)
		}
	}
	return notAttached
}

func backendProblem(s *controlpb.Status, name string) string {
	for _, b := range s.GetBackends() {
		switch {
		case b.GetName() != name:
		case !b.GetAttached():
			return notAttached
		case b.GetHealth().GetStopping():
			return "stopping"
		default:
			return roster.BackendProblem(s, b)
		}
	}
	return ""
}

func (s *survey) onStockRouters() bool {
	for _, f := range s.state.Frontends {
		if f.Roles != (ledger.Roles{}) {
			return true
		}
	}
	return false
}

// routers returns the kind of router that the cluster uses.
func (s *survey) routers(list *nodepb.NodeList) nodepb.Routers {
	if s.onStockRouters() {
		return nodepb.Routers_ROUTERS_STOCK
	}
	if slices.ContainsFunc(list.GetNodes(), (*nodepb.Node).GetOwnRouter) {
		return nodepb.Routers_ROUTERS_OWN
	}
	return nodepb.Routers_ROUTERS_UNKNOWN
}

// addMissingFrontends adds the listed frontends that are not in the status of a Destination on
// Onelease routers. The planner knows only those that have attached to this leader.
func (l *nodeList) addMissingFrontends(s *controlpb.Status) {
	l.mu.Lock()
	list := l.views.balancer
	l.mu.Unlock()
	for _, m := range list.GetNodes() {
		if m.GetOwnRouter() && !slices.ContainsFunc(s.Frontends, func(f *controlpb.FrontendStatus) bool { return f.GetName() == m.GetName() }) {
			s.Frontends = append(s.Frontends, &controlpb.FrontendStatus{
				Name:      m.GetName(),
				Address:   m.GetAddress(),
				Member:    true,
				Publisher: true,
				Draining:  !m.GetServes(),
				Error:     "the frontend is not attached",
			})
		}
	}
	slices.SortFunc(s.Frontends, func(a, b *controlpb.FrontendStatus) int { return strings.Compare(a.GetName(), b.GetName()) })
}
