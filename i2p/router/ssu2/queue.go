package ssu2

import (
	"sync"
	"time"

	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/transport"
)

const (
	// maxQueued bounds the chunks that wait for one peer. Urgent ones may exceed it by an eighth.
	maxQueued = 512
	// chunkSize leaves room for a minimal ACK block.
	chunkSize = maxPayload - minAckBlock
	// controlLifetime is how long blocks other than messages are retransmitted.
	controlLifetime = 5 * time.Second
)

// A chunk is the part of a packet that is retransmitted. It belongs to one list at a time.
type chunk struct {
	next     *chunk
	size     int
	messages int   // number of messages that end in this chunk
	expires  int64 // the latest expiration of its blocks, in Unix seconds
	control  bool

	number int64     // number of the packet that last carried the chunk
	sentAt time.Time // zero before the first transmission

	data *[chunkSize]byte
}

var chunks = sync.Pool{New: func() any { return &chunk{data: new([chunkSize]byte)} }}

func (c *chunk) bytes() []byte { return c.data[:c.size] }

func (c *chunk) free() {
	*c = chunk{data: c.data}
	chunks.Put(c)
}

// A list is a FIFO of chunks.
type list struct {
	head, tail *chunk
	len        int
}

func (l *list) push(c *chunk) {
	if l.tail == nil {
		l.head = c
	} else {
		l.tail.next = c
	}
	l.tail = c
	l.len++
}

// remove unlinks and returns the successor of prev, or the head if prev is nil. That chunk must
// exist.
func (l *list) remove(prev *chunk) *chunk {
	link := &l.head
	if prev != nil {
		link = &prev.next
	}
	c := *link
	*link, c.next = c.next, nil
	if l.tail == c {
		l.tail = prev
	}
	l.len--
	return c
}

// reserve returns a chunk with room for size bytes: the last chunk if it has room, and otherwise a
// new one.
func (l *list) reserve(size int, expires time.Time) *chunk {
	if l.tail == nil || l.tail.size+size > chunkSize {
		l.push(chunks.Get().(*chunk))
	}
	l.tail.expires = max(l.tail.expires, expires.Unix())
	return l.tail
}

// A queue holds the chunks waiting to be sent to a peer, by priority.
type queue struct{ lost, urgent, normal list }

func (q *queue) lists() [3]*list { return [...]*list{&q.lost, &q.urgent, &q.normal} }

func (q *queue) len() int { return q.lost.len + q.urgent.len + q.normal.len }

// pop removes and returns the chunk with the highest priority, or nil if the queue is empty.
func (q *queue) pop() *chunk {
	for _, l := range q.lists() {
		if l.len > 0 {
			return l.remove(nil)
		}
	}
	return nil
}

func (q *queue) messages() (n int) {
	for _, l := range q.lists() {
		for c := l.head; c != nil; c = c.next {
			n += c.messages
		}
	}
	return n
}

// push copies a message into chunks. Only a message that exceeds a whole chunk is fragmented.
func (q *queue) push(m i2np.Message) error {
	if len(m.Body) > transport.MaxBody {
		return transport.ErrTooLong
	}
	l, limit := &q.normal, maxQueued
	if m.Urgent {
		l, limit = &q.urgent, maxQueued*9/8
	}
	if q.len()+len(m.Body)/chunkSize >= limit {
		return transport.ErrFull
	}
	var buf [messageHeader]byte
	body := m.Body
	m.Body = nil
	kind, head := byte(blockMessage), m.AppendShort(buf[:0])
	if blockHeader+messageHeader+len(body) > chunkSize {
		kind = blockFirstFragment
	}
	for number := byte(1); ; number++ {
		n := min(len(body), chunkSize-blockHeader-len(head))
		if kind == blockNextFragment && n == len(body) {
			head[0] |= 1
		}
		c := l.reserve(blockHeader+len(head)+n, m.Expires)
		c.size = len(appendBlock(c.bytes(), kind, head, body[:n]))
		if body = body[n:]; len(body) == 0 {
			c.messages++
			return nil
		}
		kind, head = blockNextFragment, be.AppendUint32(append(buf[:0], number<<1), m.ID)
	}
}

// pushControl queues encoded blocks for one packet, and reports whether there was room.
func (q *queue) pushControl(b []byte) bool {
	if len(b) > chunkSize || q.len() >= maxQueued*9/8 {
		return false
	}
	c := q.urgent.reserve(len(b), time.Now().Add(controlLifetime))
	c.size += copy(c.data[c.size:], b)
	c.control = true
	return true
}
