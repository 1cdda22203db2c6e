package endpoint

import "time"

const (
	// maxHeld and maxHeldBytes limit a holdQueue. They leave room for the initial congestion
	// windows of eight streams.
	maxHeld      = 128
	maxHeldBytes = 256 << 10
	holdTimeout  = 30 * time.Second
)

// A holdQueue holds messages until a handshake or lookup completes, or their batch is sent.
type holdQueue struct {
	messages []heldMessage
	bytes    int
}

// A heldMessage is a framed payload in a holdQueue.
type heldMessage struct {
	framed   []byte
	queuedAt time.Time
	prepaid  int // bytes that a turn has covered; see path.prepaid
}

// push appends m to the queue. If the queue is full, it drops m and counts the drop in d.
func (q *holdQueue) push(m heldMessage, d *drops) {
	if len(q.messages) == maxHeld || q.bytes+len(m.framed) > maxHeldBytes {
		d.add(dropQueueFull)
		return
	}
	q.messages = append(q.messages, m)
	q.bytes += len(m.framed)
}

// pop removes the oldest message. The queue must not be empty.
func (q *holdQueue) pop() {
	q.bytes -= len(q.messages[0].framed)
	q.messages[0] = heldMessage{}
	q.messages = q.messages[1:]
}

// expire drops the messages that have been held for longer than holdTimeout, and counts them in d.
func (q *holdQueue) expire(now time.Time, d *drops) {
	for len(q.messages) > 0 && now.Sub(q.messages[0].queuedAt) > holdTimeout {
		d.add(dropHandshakeTimeout)
		q.pop()
	}
}
