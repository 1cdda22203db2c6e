package sam

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam/affinity"
	"github.com/onelease/onelease/internal/lru"
)

// A peer's datagrams are assigned to a backend by their sender, but a reply belongs to the backend
// that asked. Nothing in a datagram marks it as a reply. The Server therefore records each datagram
// that a backend sends to a peer that is assigned to another, and routes the peer's datagrams between
// the same ports to that backend. Answers to visitors come from the assigned backend, and are not
// recorded, so visitors cannot displace the entries that have a sender.

const (
	// At least exchangeCacheSize exchanges are remembered, and at most twice as many.
	exchangeCacheSize = 16384
	// exchangeLifetime is how long after a backend's last datagram the replies go to it.
	exchangeLifetime = 2 * time.Minute
	// lateAnswerTime is how long a backend that has left service is assumed to be answering its former
	// visitors. If those answers counted as questions, the visitors would never leave.
	lateAnswerTime = 2 * time.Second
)

// An exchange identifies the datagrams between a port of the Destination and a port of a peer. It has
// no protocol, since a tracker answers a Datagram2 with a raw datagram.
type exchange struct {
	peer                uint64 // see senderKey
	localPort, peerPort uint16
}

// An asker is the backend that sent the last datagram of an exchange.
type asker struct {
	tag    uint16
	sentAt time.Time
}

// An exchangeTable holds the exchanges whose replies do not go to the peer's assigned backend.
type exchangeTable struct {
	used atomic.Bool // spares the lock for Destinations that only answer

	mu     sync.Mutex
	recent lru.Cache[exchange, asker]
}

func (t *exchangeTable) put(e exchange, tag uint16) {
	t.used.Store(true)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.recent.Put(e, asker{tag, time.Now()})
}

func (t *exchangeTable) remove(e exchange) {
	if !t.used.Load() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.recent.Delete(e)
}

func (t *exchangeTable) get(e exchange) (asker, bool) {
	if !t.used.Load() {
		return asker{}, false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	a, ok := t.recent.Get(e)
	return a, ok && time.Since(a.sentAt) < exchangeLifetime
}

// needsExchange reports whether the reply to a packet from ss could miss it.
func (r *sessionTable) needsExchange(ss *session, p *Packet) bool {
	if ss.backend == nil || p.Protocol == ProtocolStreaming {
		return false
	}
	return !r.hasSoleRecipient()
}

// hasSoleRecipient reports whether one backend gets all datagrams, whoever sends them.
func (r *sessionTable) hasSoleRecipient() bool {
	return len(r.backends) == 1 && r.backends[0].backend.weight.Load() > 0
}

// noteExchange records that ss sends the datagram p to a peer.
func (s *Server) noteExchange(ss *session, p *Packet, peer i2p.Hash) {
	reply := Packet{Protocol: p.Protocol, FromPort: p.ToPort, ToPort: p.FromPort}
	s.expect(ss, &reply, affinity.SenderKey(peer))

	if _, namesSenders := s.cfg.Router.(PeerRouter); !namesSenders { // a raw reply will have only its ports
		raw := affinity.Of(ProtocolRaw, reply.FromPort, reply.ToPort, nil)
		s.expect(ss, &reply, raw.Key())
	}
}

// expect routes packets like reply, from the sender with that key, to ss.
func (s *Server) expect(ss *session, reply *Packet, key uint64) {
	e := exchange{key, reply.ToPort, reply.FromPort}
	if s.live.Load().choose(reply, key) == ss {
		s.exchanges.remove(e)
	} else {
		s.exchanges.put(e, ss.backend.tag)
	}
}

// chooseForDatagram returns the backend that awaits p as a reply, or else its sender's backend.
func (s *Server) chooseForDatagram(live *sessionTable, p *Packet, c *affinity.Affinity) *session {
	if live.hasSoleRecipient() {
		return live.backends[0]
	}

	key := senderKey(p, c)
	if a, ok := s.exchanges.get(exchange{key, p.ToPort, p.FromPort}); ok {
		ss := live.byTag(a.tag)
		if ss != nil && ss.matches(p) && ss.backend.awaitsReply(a.sentAt) {
			return ss
		}
	}
	return live.choose(p, key)
}

// awaitsReply reports whether the backend gets the replies to a datagram that it sent at that time.
// Leaving service ends its exchanges, but it may begin new ones, as it may dial.
func (n *backend) awaitsReply(sentAt time.Time) bool {
	if n.quiet.Load() {
		return false
	}
	leftAt := n.leftAt.Load()
	return leftAt == nil || sentAt.Sub(*leftAt) > lateAnswerTime
}
