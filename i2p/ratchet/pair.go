package ratchet

import (
	"slices"
	"time"
)

// A pairState is the state of a pair:
//
//	our reply --> proposed --used by the peer----> live --ended or replaced--> retired
//	the peer's reply -------------------------------^
//
// One live pair is current and carries our data. The other live ones are its siblings: i2pd starts
// a handshake for each stream that begins before the first reply, and each stream keeps its own.
type pairState uint8

const (
	live pairState = iota
	proposed
	retired // messages in flight are still read
)

// A pair is the outcome of one handshake: tag sets for both directions.
type pair struct {
	number             uint32
	state              pairState
	created            time.Time
	initiated          bool      // we initiated; our first message lets the peer switch to short messages
	initiatedAt        time.Time // if initiated is set, the time when our New Session message was sent
	inherited          bool      // an earlier process has created it, or has sent its New Session message
	sentAt, receivedAt time.Time
	out                *outbound
	in                 []*inbound // the newest last
	sending            exchange   // for the tag sets of our messages
	receiving          exchange   // for the tag sets of the peer's messages

	// Requests from the peer since our last message:
	acks         []reference
	keyRequested bool

	// While proposed:
	proposal  ackRequest // the reply that proposed this pair
	handshake uint32     // the same for all replies to one New Session message
	secret    [32]byte
}

// due reports whether the peer is waiting for a message on this pair.
func (p *pair) due() bool {
	return !p.exhausted() && (len(p.acks) > 0 || (p.keyRequested && p.receiving.pending) || (p.initiated && p.sentAt.IsZero()))
}

// exhausted reports whether this process has no message numbers left in the pair.
func (p *pair) exhausted() bool { return p.out.number() >= maxMessages || p.out.share > lastShare }

func (p *pair) isLive() bool { return p.state == live }

func (p *pair) retire() {
	p.state = retired
	for _, in := range p.in {
		in.replaced = true
	}
}

func (x *Session) dueSibling() *pair {
	for _, p := range x.otherPairs {
		if p.isLive() && p.due() {
			return p
		}
	}
	return nil
}

// accept installs the pair from the first reply to one of our handshakes.
func (x *Session) accept(p *pair, h *initiator) {
	if h.overtaken && x.pair != nil {
		x.addOtherPair(p)
		return
	}
	for _, other := range x.initiators {
		other.initiator.overtaken = true
	}
	x.adopt(p)
	// A late reply is either fresh, from an idle i2pd, or delayed, in which case the peer may have
	// dropped the pair. Use it, but require an acknowledgement.
	x.unacked.resumed = p.created.Sub(p.initiatedAt) > replyTimeout
}

// onReceive updates the pairs after the peer has used a tag set.
func (x *Session) onReceive(in *inbound, m *Message, now time.Time) {
	p := in.pair
	p.receivedAt = now
	switch {
	case p.state == proposed:
		x.onAcked(p.proposal, m, now)
		x.choose(p)
	case p == x.pair:
		x.stopReplying()
	case p.isLive() && !p.exhausted() &&
		(!x.usable(now) || now.Sub(x.pair.receivedAt) > x.timeout(switchDelay, 2) || x.ackOverdue(now, true)):
		x.adopt(p) // acknowledgements arrive only on a pair that the peer uses
	}
	p.markUsed(in)
}

// choose makes a proposal live, and drops the other proposals of the same handshake.
func (x *Session) choose(p *pair) {
	p.state = live
	p.secret = [32]byte{}
	x.dropPairs(func(other *pair) bool { return other.state == proposed && other.handshake == p.handshake })
	if x.pair == nil || x.superseded || p.created.Sub(x.pair.created) > siblingAge {
		x.adopt(p)
	}
	x.saver.state++
	x.evict()
}

// adopt makes p the current pair. The previous one is retired, unless the peer has several in use.
func (x *Session) adopt(p *pair) {
	old := x.pair
	if old != nil {
		sibling := func(other *pair) bool {
			return other.isLive() && other.created.Sub(old.created).Abs() <= siblingAge
		}
		if !slices.ContainsFunc(x.otherPairs, sibling) {
			old.retire()
		}
	}
	x.otherPairs = slices.DeleteFunc(x.otherPairs, func(other *pair) bool { return other == p })
	x.pair = p
	x.ackRequests = x.ackRequests[:0]
	x.unacked = unackedState{}
	if old != nil {
		x.addOtherPair(old)
	}
	x.stopReplying()
	x.saver.state++
	x.confirmed.Store(true)
}

// end retires the current pair.
func (x *Session) end() {
	if x.pair == nil {
		return
	}
	x.pair.retire()
	x.addOtherPair(x.pair)
	x.pair = nil
	x.ackRequests = x.ackRequests[:0]
	x.superseded = false
	x.confirmed.Store(false)
}

// addOtherPair adds p to the session's non-current pairs.
func (x *Session) addOtherPair(p *pair) {
	x.otherPairs = append(x.otherPairs, p)
	x.evict()
}

// evict drops the least recently used proposal, and the least recently used other pair, if their
// limits are exceeded.
func (x *Session) evict() {
	limit := func(proposals bool, room int) {
		var oldest *pair
		for _, p := range x.otherPairs {
			if (p.state == proposed) != proposals {
				continue
			}
			if room--; oldest == nil || p.receivedAt.Before(oldest.receivedAt) {
				oldest = p
			}
		}
		if room < 0 {
			x.dropPairs(func(p *pair) bool { return p == oldest })
		}
	}
	limit(true, maxProposals)
	limit(false, maxOthers)
}

// dropPairs forgets the pairs, other than the current one, for which drop returns true.
func (x *Session) dropPairs(drop func(*pair) bool) {
	x.otherPairs = slices.DeleteFunc(x.otherPairs, func(p *pair) bool {
		if !drop(p) {
			return false
		}
		p.stop(&x.sessions.index)
		return true
	})
}

// sweepPairs drops expired pairs and tag sets, and shrinks idle ones.
func (x *Session) sweepPairs(now time.Time) {
	x.dropPairs(func(p *pair) bool {
		p.sweep(&x.sessions.index, now)
		idle := now.Sub(p.receivedAt)
		return len(p.in) == 0 || idle > idleTimeout || (p.state == proposed && idle > proposalRetention)
	})
	if x.pair != nil {
		x.pair.sweep(&x.sessions.index, now)
	}
}

func (p *pair) sweep(index *tagIndex, now time.Time) {
	p.in = slices.DeleteFunc(p.in, func(in *inbound) bool {
		expired := in.replaced && now.Sub(in.receivedAt) > replacedSetTimeout
		if expired {
			in.stop(index)
		}
		return expired
	})
	if now.Sub(p.receivedAt) > idleAfter && now.Sub(p.sentAt) > idleAfter {
		p.shrink(index)
	}
}

// newPair derives a pair's tag sets from the secret of a handshake.
func (x *Session) newPair(secret [32]byte, initiator bool, now time.Time) *pair {
	sendChain, receiveChain, roots := split(secret)
	if !initiator {
		sendChain, receiveChain = receiveChain, sendChain
		roots[0], roots[1] = roots[1], roots[0]
	}
	x.pairCount++
	localShare := x.sessions.shareOf(x.sessions.owner)
	p := &pair{
		number:     x.pairCount,
		created:    now,
		receivedAt: now,
		initiated:  initiator,
		out:        &outbound{chain: sendChain, root: roots[0], share: localShare},
		sending:    exchange{share: localShare},
	}
	x.listen(p, &inbound{root: roots[1], chain: receiveChain}, firstWindow, now)
	return p
}

// listen adds an inbound tag set to a pair, and listens for its first lookahead messages.
func (x *Session) listen(p *pair, in *inbound, lookahead int, now time.Time) {
	in.session = x
	in.pair = p
	in.receivedAt = now
	p.in = append(p.in, in)
	if len(p.in) > maxSets {
		p.in[0].stop(&x.sessions.index)
		p.in = slices.Delete(p.in, 0, 1)
	}
	x.sessions.index.enter(in)
	in.listen(&x.sessions.index, lookahead)
}

func (p *pair) stop(index *tagIndex) {
	for _, in := range p.in {
		in.stop(index)
	}
	p.in = nil
}

// markUsed records that the peer has used a tag set. Once it uses the newest one, it has received
// our NextKey block, and the earlier sets are obsolete.
func (p *pair) markUsed(in *inbound) {
	if in != p.in[len(p.in)-1] || !p.receiving.pending {
		return
	}
	p.receiving.pending = false
	for _, old := range p.in[:len(p.in)-1] {
		old.replaced = true
	}
}

// shrink reduces the memory that an idle pair uses.
func (p *pair) shrink(index *tagIndex) {
	for _, in := range p.in {
		in.forget(index, len(in.late))
		in.late = nil
		in.shrink(index, idleWindow)
	}
}
