package streaming

import (
	"sync"
	"time"
)

const (
	// maxAhead is how far beyond the first missing packet later packets are kept.
	maxAhead = 1024
	// maxSequence is above all numbers in use; see lastSequence.
	maxSequence = 1<<31 - 1
)

// A receiver puts received payloads into order, and holds them until they are read.
type receiver struct {
	next       uint32 // the first missing sequence number
	highestSeq uint32 // the highest number in outOfOrder
	closed     bool   // the peer has closed its side, and all earlier data has arrived
	discarding bool   // the application has closed the stream

	inOrder         ring[*segment]
	unread          int                 // bytes in inOrder
	outOfOrder      map[uint32]*segment // beyond next
	outOfOrderBytes int                 // bytes in outOfOrder
	choking         bool                // we have asked the peer to pause
}

// An outcome describes what a receiver did with a packet.
type outcome uint8

const (
	accepted   outcome = iota // the packet was the next in sequence
	outOfOrder                // the packet was stored, because earlier packets are missing
	duplicate
	noRoom
)

// add adds a packet's payload if there is room, up to limit bytes. Out-of-order packets leave room
// for the next ones in order, so that the stream can make progress.
func (r *receiver) add(p *Packet, limit int, pool *segmentPool) outcome {
	switch {
	case p.Seq < r.next || r.closed || r.outOfOrder[p.Seq] != nil:
		return duplicate
	case p.Seq-r.next >= maxAhead || p.Seq > maxSequence:
		return noRoom
	case p.Seq == r.next:
		if r.unread+len(p.Payload) > limit {
			return noRoom
		}
		r.append(p.Payload, p.Flags, pool)
		r.mergeReady(pool)
		return accepted
	case r.unread+r.outOfOrderBytes+len(p.Payload) > limit:
		return noRoom
	case len(r.outOfOrder) > max(limit, smallBuffer)/minPayload: // each takes a whole segment, however small it is
		return noRoom
	}
	r.store(p, pool)
	return outOfOrder
}

// store keeps a packet until the missing ones before it have arrived.
func (r *receiver) store(p *Packet, pool *segmentPool) {
	if r.outOfOrder == nil {
		r.outOfOrder = make(map[uint32]*segment)
	}
	g := pool.get(len(p.Payload))
	g.flags = p.Flags & FlagClose
	g.add(p.Payload, len(p.Payload))
	if len(r.outOfOrder) == 0 || p.Seq > r.highestSeq {
		r.highestSeq = p.Seq
	}
	r.outOfOrder[p.Seq] = g
	r.outOfOrderBytes += g.size()
}

// mergeReady moves the packets that have become contiguous to inOrder.
func (r *receiver) mergeReady(pool *segmentPool) {
	for len(r.outOfOrder) > 0 && !r.closed {
		g := r.outOfOrder[r.next]
		if g == nil {
			return
		}
		delete(r.outOfOrder, r.next)
		r.outOfOrderBytes -= g.size()
		r.append(g.payload(), g.flags, pool)
		pool.put(g)
	}
}

// append adds the payload of the packet with the next sequence number.
func (r *receiver) append(b []byte, flags Flags, pool *segmentPool) {
	r.next++
	if flags&FlagClose != 0 {
		r.closed = true
		r.clearOutOfOrder(pool)
	}
	if r.discarding {
		return
	}
	r.unread += len(b)
	if n := r.inOrder.len(); n > 0 && len(b) > 0 {
		// Small payloads share a segment.
		tail := r.inOrder.at(n - 1)
		b = b[tail.add(b, len(tail.buf)):]
	}
	if len(b) == 0 {
		return
	}
	g := pool.get(len(b))
	g.add(b, len(b))
	r.inOrder.push(g)
}

// read copies unread data to b and removes it.
func (r *receiver) read(b []byte, pool *segmentPool) int {
	copied := 0
	for copied < len(b) && r.inOrder.len() > 0 {
		g := r.inOrder.at(0)
		n := copy(b[copied:], g.payload())
		copied += n
		g.off += n
		if g.size() == 0 {
			pool.put(r.inOrder.pop())
		}
	}
	r.unread -= copied
	return copied
}

// discard drops the unread data, and all data that arrives later.
func (r *receiver) discard(pool *segmentPool) {
	r.discarding = true
	for r.inOrder.len() > 0 {
		pool.put(r.inOrder.pop())
	}
	r.unread = 0
}

func (r *receiver) clearOutOfOrder(pool *segmentPool) {
	for seq, g := range r.outOfOrder {
		delete(r.outOfOrder, seq)
		pool.put(g)
	}
	r.outOfOrderBytes = 0
}

// ackThrough returns the AckThrough of an ack and appends its NACKs to b: at most limit, with a
// lower AckThrough if there are more. At least one packet must have been received.
func (r *receiver) ackThrough(b []byte, limit int) (uint32, []byte) {
	if len(r.outOfOrder) == 0 {
		return r.next - 1, b
	}
	for seq := r.next; seq < r.highestSeq; seq++ {
		if r.outOfOrder[seq] != nil {
			continue
		}
		if limit == 0 {
			return seq - 1, b
		}
		limit--
		b = append(b, byte(seq>>24), byte(seq>>16), byte(seq>>8), byte(seq))
	}
	return r.highestSeq, b
}

// A segment is the payload of one packet, sent or received. Its buffer has room for the header
// before the payload, so that a data packet is sent without a copy. Its times are those of
// Stack.now.
type segment struct {
	buf      []byte
	off, end int // of the remaining payload
	seq      uint32
	flags    Flags // FlagSync, FlagClose or neither

	// For sent segments:
	queuedAt, sentAt time.Duration
	firstSentAt      time.Duration // differs from sentAt after a retransmission
	transmissions    int
	flight           int    // packets in flight to the peer, this one included
	route            uint32 // flow.route when it was last sent or copied
	acked, lost      bool
	trailing         bool // in flight on a path that the stream has left
	nacked           bool // a NACK of the current ack names it
}

func (g *segment) payload() []byte { return g.buf[g.off:g.end] }
func (g *segment) size() int       { return g.end - g.off }

// packet returns the whole packet, if it has no options.
func (g *segment) packet() []byte { return g.buf[g.off-headerSize : g.end] }

// room returns how many bytes can be added to a payload of up to limit bytes.
func (g *segment) room(limit int) int { return min(limit, len(g.buf)-headerSize) - g.size() }

// add appends as much of b as fits into a payload of limit bytes.
func (g *segment) add(b []byte, limit int) int {
	n := copy(g.buf[g.end:], b[:min(len(b), max(0, g.room(limit)))])
	g.end += n
	return n
}

// A segmentPool recycles segments for payloads of up to size bytes.
type segmentPool struct {
	size int
	pool sync.Pool
}

// get returns an empty segment for at least size bytes.
func (p *segmentPool) get(size int) *segment {
	if size > p.size {
		return &segment{buf: make([]byte, headerSize+size), off: headerSize, end: headerSize}
	}
	g, ok := p.pool.Get().(*segment)
	if !ok {
		g = &segment{buf: make([]byte, headerSize+p.size)}
	}
	*g = segment{buf: g.buf, off: headerSize, end: headerSize}
	return g
}

// put returns a segment, which must no longer be in use, to the pool. A nil segment is ignored.
func (p *segmentPool) put(g *segment) {
	if g != nil && len(g.buf) == headerSize+p.size {
		p.pool.Put(g)
	}
}

// A ring is a queue whose entries can be reached by index. It grows as needed and allocates
// nothing once it has reached its size. Its zero value is empty.
type ring[T any] struct {
	items []T
	first int
	count int
}

func (r *ring[T]) len() int { return r.count }

// at returns entry i, counted from the oldest.
func (r *ring[T]) at(i int) T { return r.items[(r.first+i)&(len(r.items)-1)] }

func (r *ring[T]) push(item T) {
	if r.count == len(r.items) {
		items := make([]T, max(16, 2*r.count)) // a power of two
		for i := range r.count {
			items[i] = r.at(i)
		}
		r.items = items
		r.first = 0
	}
	r.items[(r.first+r.count)&(len(r.items)-1)] = item
	r.count++
}

// pop removes and returns the oldest entry.
func (r *ring[T]) pop() T {
	var none T
	item := r.items[r.first]
	r.items[r.first] = none
	r.first = (r.first + 1) & (len(r.items) - 1)
	r.count--
	return item
}

// popLast removes the newest item.
func (r *ring[T]) popLast() T {
	var none T
	r.count--
	slot := &r.items[(r.first+r.count)&(len(r.items)-1)]
	item := *slot
	*slot = none
	return item
}
