package ratchet

import (
	"encoding/binary"
	"slices"
	"time"
)

// A merge must distinguish a tag set that we have never had from one that we have read and discarded, whose
// messages could be replayed. Tag sets are therefore ranked, and each session remembers the highest rank that
// it has opened. All of this applies only with Config.Owner.

// A rank orders the inbound tag sets of one peer: by the second in which their pair was created, and then by
// their ID. That second is stored with the pair, so clocks that differ cannot change a tag set's rank. The
// replies to our handshake rank like a first tag set that was created when it was sent.
type rank uint64

const maxSetID = 1<<16 - 1

func rankOf(created time.Time, set int) rank { return rank(uint32(created.Unix()))<<16 | rank(set) }

func (in *inbound) rank() rank {
	if in.initiator != nil {
		return rankOf(in.initiator.sentAt, 0)
	}
	return rankOf(in.pair.created, in.id)
}

// isInherited reports whether an earlier process may have the tag set too.
func (in *inbound) isInherited() bool {
	if in.initiator != nil {
		return in.initiator.share > creatorShare
	}
	return in.pair.inherited
}

// openedRanks are the highest ranks of the tag sets whose messages this process or its predecessors have opened.
type openedRanks struct {
	// all is stored for successors.
	all rank
	// inherited omits the pairs that this process has created, which no predecessor can return. A merge adds
	// only tag sets above it.
	inherited rank
}

func (o *openedRanks) add(in *inbound) {
	o.all = max(o.all, in.rank())
	if in.isInherited() {
		o.inherited = max(o.inherited, in.rank())
	}
}

func (o *openedRanks) inherit(r rank) {
	o.all = max(o.all, r)
	o.inherited = max(o.inherited, r)
}

// mayAdd reports whether no message of a merged tag set can have been opened, if the session does not have it.
func (x *Session) mayAdd(in *inbound) bool { return in.rank() > x.opened.inherited }

// A savedRank follows a session's positions. Releases up to 0.6 take it for the position of a pair with the
// number 0, which does not exist, and omit it when they store the next positions.
type savedRank struct {
	Pair, Created uint32
	Set           uint64
}

func (o *openedRanks) append(b []byte) []byte {
	b = binary.BigEndian.AppendUint32(b, 0)
	b = binary.BigEndian.AppendUint32(b, uint32(o.all>>16))
	return binary.BigEndian.AppendUint64(b, uint64(o.all&maxSetID))
}

// loadOpened sets the ranks of a session that has been advanced to its positions. If an earlier release has
// stored those, the remaining pairs stand for the discarded ones, which were older.
func (x *Session) loadOpened(positions []byte) {
	var last savedRank
	tail := positions[max(0, len(positions)-binary.Size(last)):]
	switch err := decode(&tail, &last); {
	case err != nil: // nothing was opened
	case last.Pair == 0:
		x.opened.inherit(rank(last.Created)<<16 | rank(last.Set&maxSetID))
	case x.pair == nil:
		x.opened.inherit(rankOf(x.receivedAt, maxSetID))
	}

	for _, p := range x.pairs() {
		p.inherited = true
		for i, in := range p.in {
			if p.state != proposed && (i == 0 || in.next() > 0) {
				x.opened.add(in)
			}
		}
	}
}

// isBehind reports whether theirs is a later state than the one that the session has inherited.
func (x *Session) isBehind(theirs *Session) bool {
	hasEnded := theirs.pair == nil && theirs.opened.all == x.opened.inherited
	return hasEnded || theirs.opened.all > x.opened.inherited
}

// dropOutdated discards the inherited tag sets that a later state of the session no longer has, because our
// positions in them may precede messages that were opened. Those that the peer uses with this process stay.
func (x *Session) dropOutdated(theirs *Session) (dropped bool) {
	drop := func(in *inbound) bool {
		isOutdated := in.isInherited() && in.heard == 0 && in.rank() <= theirs.opened.all && !theirs.listensTo(in.root)
		if isOutdated {
			in.stop(&x.sessions.index)
			dropped = true
		}
		return isOutdated
	}

	x.initiators = slices.DeleteFunc(x.initiators, drop)
	for _, p := range x.pairs() {
		p.in = slices.DeleteFunc(p.in, drop)
	}
	if x.pair != nil && len(x.pair.in) == 0 {
		x.end()
	}
	x.dropPairs(func(p *pair) bool { return len(p.in) == 0 })

	if x.pair == nil && theirs.pair != nil {
		if i := slices.IndexFunc(x.otherPairs, theirs.pair.sharesTagSet); i >= 0 && x.otherPairs[i].isLive() {
			x.adopt(x.otherPairs[i])
		}
	}
	return dropped
}

func (x *Session) listensTo(root [32]byte) bool {
	return slices.ContainsFunc(x.initiators, func(in *inbound) bool { return in.root == root }) ||
		slices.ContainsFunc(x.pairs(), func(p *pair) bool { return p.findSet(root) != nil })
}

// A tombstone keeps the rank of a forgotten session for as long as a copy of that session could be merged.
type tombstone struct {
	Remote         [keySize]byte
	Opened         rank
	Heard, Expires int64 // Unix seconds
}

// tombstoneNumber is added to the number of a tombstone's key, which is of the kind positionValue. No session
// has such a number, so earlier releases pass the value on without reading it.
const tombstoneNumber = recordNumber | 1<<60

func isTombstone(key uint64) bool { return key&3 == positionValue && key>>2 >= tombstoneNumber }

// A storedTombstone is a tombstone with its key in the Store.
type storedTombstone struct {
	tombstone
	key uint64
}

// bury stores the tombstone of a session that is being forgotten.
func (x *Session) bury() {
	if s := x.sessions; s.owner != 0 && x.opened.all != 0 {
		s.addTombstone(tombstone{x.remote, x.opened.all, x.receivedAt.Unix(), time.Now().Add(idleTimeout).Unix()})
	}
}

// addTombstone adds t, or combines it with the peer's earlier one.
func (s *Sessions) addTombstone(t tombstone) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old, exists := s.tombstones[t.Remote]
	if !exists {
		s.number++
		old.key = storeKey(tombstoneNumber|s.number, positionValue)
	}
	t.Opened = max(t.Opened, old.Opened)
	t.Heard = max(t.Heard, old.Heard)
	t.Expires = max(t.Expires, old.Expires)
	s.tombstones[t.Remote] = storedTombstone{t, old.key}
	_ = s.store.Put(old.key, encode(nil, t)) // the next message reports a failure
	s.sweepLater()
}

// parseTombstone reports whether a value is a tombstone that has not expired.
func parseTombstone(value []byte, now time.Time) (t tombstone, ok bool) {
	err := decode(&value, &t)
	t.Expires = min(t.Expires, now.Add(idleTimeout).Unix()) // the other machine's clock may be ahead
	return t, err == nil && t.Expires > now.Unix()
}

// loadTombstone takes over a stored tombstone. It is called before the sessions are in use.
func (s *Sessions) loadTombstone(key uint64, value []byte, now time.Time) {
	t, ok := parseTombstone(value, now)
	if !ok {
		_ = s.store.Delete(key) // on failure, the next process deletes it
		return
	}
	s.number = max(s.number, key>>2&^tombstoneNumber)
	if _, exists := s.tombstones[t.Remote]; exists { // a copy has missed the deletion of one of the two
		_ = s.store.Delete(key)
		s.addTombstone(t)
		return
	}
	s.tombstones[t.Remote] = storedTombstone{t, key}
}

// mergeTombstone adds an earlier owner's tombstone. It is the last state of our session with that peer, unless
// we have heard the peer since.
func (s *Sessions) mergeTombstone(t tombstone) {
	s.addTombstone(t)
	s.mu.Lock()
	x := s.sessions[t.Remote]
	s.mu.Unlock()
	if x == nil {
		return
	}

	x.mu.Lock()
	defer x.mu.Unlock()
	x.awaitReservations()
	theirs := &Session{opened: openedRanks{all: t.Opened}}
	isLater := !x.forgotten && x.receivedAt.Unix() <= t.Heard && x.isBehind(theirs)
	if isLater && x.dropOutdated(theirs) {
		x.storeMerged()
	}
	x.opened.inherit(t.Opened)
}

func (s *Sessions) sweepTombstonesLocked(now time.Time) {
	for remote, t := range s.tombstones {
		if t.Expires <= now.Unix() {
			delete(s.tombstones, remote)
			_ = s.store.Delete(t.key) // on failure, the next process deletes it
		}
	}
}
