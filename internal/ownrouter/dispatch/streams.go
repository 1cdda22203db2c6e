package dispatch

import (
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/protocol/affinity"
)

// A streamTable holds the open streams of all backends. Their records are stored with the encrypted
// sessions, so the next owner receives them too. A backend claims its streams whenever it attaches.
// A stream that no backend claims is an orphan.
//
// The record of a remote backend's stream is needed only if that backend and the owner are both lost. It is
// stored after remoteSaveDelay, by when most streams have ended.
type streamTable struct {
	endpoint *endpoint.Endpoint

	mu       sync.RWMutex
	byID     map[uint32]*stream
	byPeer   map[i2p.Hash]int
	adopters map[uint32]User // the backend that resets each orphan
}

const remoteSaveDelay = 5 * time.Second

type stream struct {
	peer         i2p.Hash
	record       []byte
	session      string    // the session that claimed it; empty if inherited from the previous owner
	missingSince time.Time // when that session was first found missing
	saveAt       time.Time // when record must be stored; zero if it is
}

func (t *streamTable) init(e *endpoint.Endpoint) {
	t.endpoint, t.byID, t.byPeer, t.adopters = e, map[uint32]*stream{}, map[i2p.Hash]int{}, map[uint32]User{}
	for id, record := range e.SavedStreams() {
		t.put("", id, record, 0)
	}
}

// put adds or replaces a stream, and stores its record after saveDelay.
func (t *streamTable) put(session string, id uint32, record []byte, saveDelay time.Duration) {
	peer, _ := streaming.RecordPeer(record) // the adopter logs and deletes a malformed record
	s := &stream{peer: peer, record: record, session: session}
	if saveDelay > 0 {
		s.saveAt = time.Now().Add(saveDelay)
	}
	t.mu.Lock()
	t.removeLocked(id)
	t.byID[id] = s
	t.byPeer[peer]++
	t.mu.Unlock()
	if saveDelay == 0 {
		t.endpoint.SaveStream(id, record)
	}
}

// saveDue stores the records whose delay has passed, or whose backend is no longer attached.
func (t *streamTable) saveDue(attached map[string]bool, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock() // so that a stream which ends meanwhile deletes its record afterwards
	for id, s := range t.byID {
		if isDue := !now.Before(s.saveAt) || !attached[s.session]; isDue && !s.saveAt.IsZero() {
			s.saveAt = time.Time{}
			t.endpoint.SaveStream(id, s.record)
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

// adopt finds the streams whose session has been detached for at least timeout. It reassigns them
// to adopter, whose session ID is session, and returns their records.
func (t *streamTable) adopt(attached map[string]bool, now time.Time, timeout time.Duration, session string, adopter User) map[uint32][]byte {
	orphans := map[uint32][]byte{}
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, s := range t.byID {
		switch {
		case attached[s.session]:
			s.missingSince = time.Time{}
		case s.missingSince.IsZero():
			s.missingSince = now
		case now.Sub(s.missingSince) >= timeout:
			s.session, t.adopters[id], orphans[id] = session, adopter, s.record
		}
	}
	return orphans
}

// adopterOf returns the backend that has adopted the packet's stream, or nil if the stream is not
// an orphan.
func (t *streamTable) adopterOf(p *sam.Packet) User {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if len(t.adopters) == 0 {
		return nil
	}
	if a := affinity.Of(p.Protocol, p.FromPort, p.ToPort, p.Data); a.Kind == affinity.ByStreamID {
		return t.adopters[a.ID]
	}
	return nil
}
