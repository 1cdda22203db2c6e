package controlplane

import (
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/balancer/controlplane/internal/election"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/internal/syncs"
)

// The owner's sessions pass through the leader to its likeliest successors. The other standbys are spared
// them, so that a request costs the same in a cluster of any size. If the owner is on the leader's machine, one line
// carries all pages and all copies. The second successor is then lazy: it gets the changes only now and then.

const (
	// lazyInterval is how often a lazy standby gets the changes. Most replace each other meanwhile.
	lazyInterval = 10 * time.Second
	// maxCopyBytes limits a message with copies, which is a sign of life only once it has arrived whole.
	maxCopyBytes = 8 << 10
)

// assignCopiesLocked decides which standbys get the copies.
func (o *owners) assignCopiesLocked(e *election.Election, current ownership) {
	successors := e.Successors()
	withSessions := 0
	sharesLine := o.node.runsMachine() && current.backend == o.node.info.Name
	for _, l := range o.conns {
		wasSpared := l.spared
		l.spared = l.name != current.backend && !slices.Contains(successors, l.name)
		l.lazy = sharesLine && slices.Index(successors, l.name) == election.MinSuccessors-1
		if wasSpared && !l.spared {
			l.discarded = false
			o.requestAllLocked(current)
		}
		if slices.Contains(successors, l.name) && !l.lacksSessions {
			withSessions++
		}
	}
	if o.copied != current || withSessions < election.MinSuccessors {
		return
	}

	// Outdated copies would keep old keys in memory.
	for _, l := range o.conns {
		if l.spared && !l.discarded {
			l.discarded = true
			l.lacksSessions = true
			l.backlog = backlog{}
			m := &clusterpb.Sessions{Generation: current.generation, Number: current.number, Whole: true, Discard: true}
			o.sendLocked(l, &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Sessions{Sessions: m}})
		}
	}
}

// requestAllLocked asks the owner to send all sessions again.
func (o *owners) requestAllLocked(current ownership) {
	owner := o.conns[current.backend]
	if owner == nil || owner.heldOwnership != current || len(o.conns) == 1 {
		return
	}
	syncs.Signal(owner.sendAll) // one full copy serves any number of standbys
}

// forward adds the owner's sessions to the backlog of each standby that is not spared.
func (o *owners) forward(l *backendConn, m *clusterpb.Sessions) {
	o.mu.Lock()
	defer o.mu.Unlock()
	last := o.dest.ownership()
	isCurrent := l.heldOwnership == last && m.GetNumber() == last.number && m.GetGeneration() == last.generation
	for _, other := range o.conns {
		if other == l || !isCurrent {
			continue
		}
		other.blank = false
		if other.spared {
			continue
		}

		other.backlog.add(m)
		startsToLag := other.lazy && !other.lags // it must be able to tell the next leader
		other.lags = other.lazy
		if m.GetWhole() {
			other.lacksSessions = false
			o.copied = last
			o.wakeUp()
		}
		if m.GetWhole() || !other.lazy || startsToLag {
			syncs.Signal(other.copiesDue)
		}
	}
	o.sendLocked(l, &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Passed{Passed: &clusterpb.SessionsPassed{}}})
}

// A backlog holds the changes that a standby has yet to get. A change replaces the previous one of its value,
// so a slow standby holds nobody up, and costs less.
type backlog struct {
	generation, number uint64
	values             map[uint64]*clusterpb.SessionValue // nil if the backlog is empty
	whole              bool                               // a full copy has ended
	since              time.Time
}

func (b *backlog) add(m *clusterpb.Sessions) {
	if b.values == nil || b.number != m.GetNumber() { // each owner starts with a full copy
		*b = backlog{
			generation: m.GetGeneration(),
			number:     m.GetNumber(),
			values:     map[uint64]*clusterpb.SessionValue{},
			since:      time.Now(),
		}
	}
	for _, v := range m.GetValues() {
		b.values[v.GetKey()] = v
	}
	b.whole = b.whole || m.GetWhole()
}

// messages returns the changes. The values of one session stay in one message.
func (b backlog) messages(lagging bool) (all []*clusterpb.Sessions) {
	if b.values == nil {
		return nil
	}
	m, size := &clusterpb.Sessions{}, 0
	for _, key := range slices.Sorted(maps.Keys(b.values)) {
		mayEnd := size > maxCopyBytes && ratchet.IsSession(key)
		if mayEnd || size > 2*maxCopyBytes {
			all = append(all, m)
			m, size = &clusterpb.Sessions{}, 0
		}
		m.Values = append(m.Values, b.values[key])
		size += proto.Size(b.values[key])
	}
	m.Whole = b.whole

	all = append(all, m)
	for _, m := range all {
		m.Generation = b.generation
		m.Number = b.number
		m.Lagging = lagging
	}
	return all
}

// hasOverdueCopies reports whether a backlog must be sent although nothing has signaled that.
func (o *owners) hasOverdueCopies(l *backendConn) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return l.backlog.values != nil && (!l.lazy || time.Since(l.backlog.since) >= lazyInterval)
}

// sendCopies empties a backend's backlog.
func (o *owners) sendCopies(l *backendConn, stream clusterpb.Cluster_ServeServer) error {
	o.mu.Lock()
	pending := l.backlog
	lagging := l.lazy
	l.backlog = backlog{}
	o.mu.Unlock()
	for _, m := range pending.messages(lagging) {
		if err := stream.Send(&clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Sessions{Sessions: m}}); err != nil {
			return err
		}
	}
	return nil
}

// forwardReturned sends an earlier owner's sessions to the owner. Without a confirmation, the backend
// repeats them later.
func (o *owners) forwardReturned(l *backendConn, m *clusterpb.Sessions) {
	o.mu.Lock()
	last := o.dest.ownership()
	owner := o.conns[last.backend]
	hasOwner := owner != nil && owner.heldOwnership == last
	o.mu.Unlock()
	if !hasOwner || m.GetGeneration() != last.generation {
		return
	}

	select {
	case owner.returnedOut <- &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Returned{Returned: m}}:
	case <-time.After(aliveInterval): // the sender's heartbeats wait behind this message
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.sendLocked(l, &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_ReturnPassed{ReturnPassed: &clusterpb.SessionsPassed{}}})
}
