package endpoint

import (
	"bytes"
	"encoding/binary"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p/internal/javasyn"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/i2p/streaming"
)

// I2P+ reads only one reply to a handshake, and then forgets the tags of the others (RatchetSKM.java, consumeTag).
// Its SYN is that of Java I2P, which reads them all. So both get a full first reply. The packets of all replies are
// kept, and those whose acks are overdue are repeated once the visitor has answered.

const (
	// repeatDelay is how much later than the visitor's first answer the ack of a packet in a reply may be.
	repeatDelay = 250 * time.Millisecond
	// maxKeptPackets bounds the packets that are kept for one visitor. It is above a first window.
	maxKeptPackets = 3 * maxBatch
	// keepTimeout is how long they are kept for a visitor that does not answer.
	keepTimeout = 20 * time.Second
)

// A replyLog holds the stream packets in the replies to a visitor on Java I2P or I2P+. Peer.mu guards it.
type replyLog struct {
	firstSentAt time.Time     // zero until the first reply
	roundTrip   time.Duration // zero until the visitor has answered
	unacked     []keptPacket  // oldest first
}

type keptPacket struct {
	framed      []byte
	stream, seq uint32 // stream is the visitor's ID
	sentAt      time.Time
}

// awaitsFirstReply reports whether the next reply may be the only one that the visitor reads. l may be nil.
func (l *replyLog) awaitsFirstReply() bool { return l != nil && l.firstSentAt.IsZero() }

// noteStreamPacket begins a replyLog at a SYN, and removes the packets that a later packet acks.
func (p *Peer) noteStreamPacket(data []byte) {
	mayBeSYN := len(data) >= 4 && binary.BigEndian.Uint32(data) == 0
	if !mayBeSYN && p.replies.Load() == nil {
		return
	}
	var packet streaming.Packet
	if packet.Parse(data) != nil {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	isJavaSYN := packet.Flags&streaming.FlagSync != 0 && javasyn.Matches(packet.ResendDelay, packet.Flags&streaming.FlagMaxSize != 0)
	if l := p.replies.Load(); l != nil {
		l.unacked = slices.DeleteFunc(l.unacked, func(k keptPacket) bool { return k.isSettledBy(&packet) })
	} else if isJavaSYN && p.session.Replying() {
		l = new(replyLog)
		p.replies.Store(l)
		time.AfterFunc(keepTimeout, func() { p.replies.CompareAndSwap(l, nil) })
	}
}

// isSettledBy reports whether a packet from the visitor acks k, or resets its stream.
func (k keptPacket) isSettledBy(p *streaming.Packet) bool {
	switch {
	case p.ReceiveID != k.stream:
		return false
	case p.Flags&streaming.FlagReset != 0:
		return true
	case p.SendID == 0, p.Flags&streaming.FlagNoAck != 0, p.AckThrough < k.seq:
		return false
	}
	for i := range p.NACKCount() {
		if p.NACK(i) == k.seq {
			return false
		}
	}
	return true
}

// noteReplyLocked records a reply that was sent. After a large first one it holds a copy of the SYN reply, since one lost
// fragment would otherwise cost a timeout.
func (p *Peer) noteReplyLocked(l *replyLog, cloves []ratchet.Clove, now time.Time) {
	for _, c := range cloves {
		l.keep(c.Body, now)
	}
	if !l.awaitsFirstReply() {
		return
	}

	l.firstSentAt = now
	if len(l.unacked) > 2 && l.unacked[0].seq == 0 {
		p.held.push(heldMessage{framed: l.unacked[0].framed, queuedAt: now}, &p.endpoint.drops)
	}
}

// keep adds a payload, if it is a stream packet that the visitor must ack.
func (l *replyLog) keep(framed []byte, now time.Time) {
	packet, ok := parseStreamPacket(framed)
	needsAck := packet.Seq != 0 || packet.Flags&streaming.FlagSync != 0
	if !ok || !needsAck || packet.Flags&streaming.FlagReset != 0 {
		return
	}

	isKept := slices.ContainsFunc(l.unacked, func(k keptPacket) bool { return k.stream == packet.SendID && k.seq == packet.Seq })
	if !isKept && len(l.unacked) < maxKeptPackets {
		l.unacked = append(l.unacked, keptPacket{bytes.Clone(framed), packet.SendID, packet.Seq, now})
	}
}

// noteAnswerLocked starts the wait for the acks, if a message has completed the visitor's handshake.
func (p *Peer) noteAnswerLocked(now time.Time) {
	l := p.replies.Load()
	if l == nil || l.awaitsFirstReply() || l.roundTrip != 0 || p.session.Replying() {
		return
	}
	l.roundTrip = max(now.Sub(l.firstSentAt), 1)
	time.AfterFunc(repeatDelay, func() { p.repeatOverdue(l) })
}

// repeatOverdue sends the packets again whose acks are overdue, and waits for the others. On a busy router it leaves
// them to their streams, which take turns.
func (p *Peer) repeatOverdue(l *replyLog) {
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()

	for len(l.unacked) > 0 {
		k := l.unacked[0]
		if wait := k.sentAt.Add(l.roundTrip + repeatDelay).Sub(now); wait > 0 {
			time.AfterFunc(wait, func() { p.repeatOverdue(l) })
			return
		}
		if p.path.link == nil || p.path.link.load.backlog(now) >= maxBurstBacklog {
			break
		}
		l.unacked = l.unacked[1:]
		p.held.push(heldMessage{framed: k.framed, queuedAt: now}, &p.endpoint.drops)
		p.flushLocked(now)
	}
	p.replies.CompareAndSwap(l, nil)
}
