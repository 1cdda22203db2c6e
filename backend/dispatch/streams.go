package dispatch

import (
	"encoding/binary"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/sam/affinity"
	"github.com/onelease/onelease/i2p/streaming/firstdata"
	"github.com/onelease/onelease/i2p/streaming/streamrecord"
)

// A streamTable holds the open streams of all backends. Their records are stored with the encrypted
// sessions, so the next owner receives them too. A backend claims its streams whenever it attaches.
// A stream that no backend claims is an orphan. The owner's backend adopts it, and is the heir if it is a download.
//
// The next owner needs the record of a remote backend's stream only if that backend is lost too. It is stored after
// remoteSaveDelay, by when most streams have ended, or when the ownership ends. That of a download is stored immediately.
type streamTable struct {
	endpoint *endpoint.Endpoint

	mu       sync.RWMutex
	byID     map[uint32]*stream
	byPeer   map[i2p.Hash]int
	adopters map[uint32]User // the backend that resets or continues each orphan
}

const remoteSaveDelay = 5 * time.Second

type stream struct {
	streamrecord.Record
	peer         i2p.Hash
	encoded      []byte
	session      string    // the session that claimed it; empty if none serves it
	missingSince time.Time // when that session was first found missing
	saveAt       time.Time // when the record must be stored; zero if it is
	isContested  bool      // a backend from which it was taken has claimed it
	isProbed     bool      // it is adopted, and its adopter has not opened it again
}

func newStream(record []byte) *stream {
	s := &stream{encoded: record}
	s.Record, _ = streamrecord.Parse(record) // the adopter logs and deletes a malformed record
	s.peer = s.Peer.Hash()
	return s
}

// mayChangeHands reports whether s is a download that an heir can continue, or has continued.
func (s *stream) mayChangeHands() bool { return len(s.Download) > 0 || s.Generation > 0 || s.Released }

func (t *streamTable) init(e *endpoint.Endpoint) {
	t.endpoint = e
	t.byID = map[uint32]*stream{}
	t.byPeer = map[i2p.Hash]int{}
	t.adopters = map[uint32]User{}
	for id, record := range e.SavedStreams() {
		t.putLocked(id, newStream(record))
		e.SaveStream(id, record)
	}
}

// A claimant is a backend that reports an open stream.
type claimant struct {
	session string
	hasTag  bool // the stream's ID routes its packets to this backend
	local   User // nil if the backend is in another process
}

// claim adds or replaces a stream, unless the claimant has no right to it.
func (t *streamTable) claim(c claimant, id uint32, record []byte) {
	s := newStream(record)
	t.mu.Lock()
	isDue := t.claimLocked(c, id, s) && s.saveAt.IsZero()
	t.mu.Unlock()
	if isDue {
		t.endpoint.SaveStream(id, record)
	}
}

func (t *streamTable) claimLocked(c claimant, id uint32, s *stream) bool {
	old := t.byID[id]
	isHeir := s.Generation > 0
	switch {
	case old != nil && old.Supersedes(s.Record):
		old.isContested = true
		return false
	case old != nil && old.Generation > 0 && !old.IsSameStream(s.Record):
		return false // a restarted backend has drawn the ID again
	case !c.hasTag && !isHeir: // this also bounds the table
		return false
	case s.Released:
	case c.hasTag, c.local != nil:
		s.session = c.session
	default: // no packet reaches the heir of an earlier owner, so it can only pass its download on
		s.Released = len(s.Download) > 0
	}

	// A stored checkpoint that is outdated could make an heir send other bytes than its predecessor has.
	isUrgent := s.mayChangeHands() || (old != nil && old.mayChangeHands())
	if c.local == nil && !isUrgent {
		s.saveAt = time.Now().Add(remoteSaveDelay)
	}
	t.putLocked(id, s)
	if isHeir && c.local != nil && !s.Released {
		t.adopters[id] = c.local
	}
	return true
}

func (t *streamTable) putLocked(id uint32, s *stream) {
	t.removeLocked(id)
	t.byID[id] = s
	t.byPeer[s.peer]++
}

// merge adds a stream that an earlier owner knew, unless the table has it. It also replaces an unclaimed one whose
// heir the table has missed. The stream is reset if no backend claims it.
func (t *streamTable) merge(id uint32, r streamrecord.Record) {
	s := newStream(withoutDownload(r)) // its checkpoint may be outdated
	s.saveAt = time.Now()

	t.mu.Lock()
	defer t.mu.Unlock()
	old := t.byID[id]
	hasMissedHeir := old != nil && old.session == "" && r.Supersedes(old.Record) && !r.Released
	if old == nil || hasMissedHeir {
		t.putLocked(id, s)
	}
}

// saveDue stores the records whose delay has passed, or whose backend is no longer attached.
func (t *streamTable) saveDue(attached map[string]bool, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock() // so that a stream which ends meanwhile deletes its record afterwards
	for id, s := range t.byID {
		if isDue := !now.Before(s.saveAt) || !attached[s.session]; isDue && !s.saveAt.IsZero() {
			s.saveAt = time.Time{}
			t.endpoint.SaveStream(id, s.encoded)
		}
	}
}

func (t *streamTable) remove(session string, id uint32) {
	t.mu.Lock()
	s := t.byID[id]
	claimed := s != nil && s.session == session
	if claimed {
		t.removeLocked(id)
	}
	t.mu.Unlock()
	if claimed {
		t.endpoint.SaveStream(id, nil)
	}
}

func (t *streamTable) removeLocked(id uint32) {
	if s := t.byID[id]; s != nil {
		delete(t.byID, id)
		delete(t.adopters, id)
		t.byPeer[s.peer]--
		if t.byPeer[s.peer] == 0 {
			delete(t.byPeer, s.peer)
		}
	}
}

func (t *streamTable) has(peer i2p.Hash) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.byPeer[peer] > 0
}

// hasSYN reports whether a backend has, or had until it was lost, the stream that a SYN opens.
func (t *streamTable) hasSYN(syn firstdata.SYN) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if t.byPeer[syn.Peer] == 0 {
		return false
	}
	for _, s := range t.byID {
		if s.PeerID == syn.ID && s.peer == syn.Peer {
			return true
		}
	}
	return false
}

func withoutDownload(r streamrecord.Record) []byte {
	r.Download = nil
	return r.Bytes()
}

// adopterOf returns the backend that has adopted the packet's stream, or nil if the stream is not
// an orphan.
func (t *streamTable) adopterOf(p *sam.Packet) User {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if len(t.adopters) == 0 {
		return nil
	}
	a := affinity.Of(p.Protocol, p.FromPort, p.ToPort, p.Data)
	if a.Kind != affinity.ByStreamID || t.adopters[a.ID] == nil {
		return nil
	}

	_, peerID := streamIDs(p.Data)
	if peerID != 0 && peerID != t.byID[a.ID].PeerID { // a reset may omit it
		return nil
	}
	return t.adopters[a.ID]
}

// isTaken reports whether a packet of another process belongs to a stream that was taken from it.
func (t *streamTable) isTaken(packet []byte) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	peerID, id := streamIDs(packet)
	if t.adopters[id] == nil {
		return false
	}
	s := t.byID[id]
	return s.Generation > 0 && s.PeerID == peerID
}

// streamIDs returns the IDs of a streaming packet's recipient and sender, or zeros if it is too short.
func streamIDs(packet []byte) (to, from uint32) {
	if len(packet) < 8 {
		return 0, 0
	}
	return binary.BigEndian.Uint32(packet), binary.BigEndian.Uint32(packet[4:])
}
