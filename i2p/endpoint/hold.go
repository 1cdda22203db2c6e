package endpoint

import "time"

const (
	// maxHeld and maxHeldBytes fit the first windows of eight streams.
	maxHeld      = 128
	maxHeldBytes = 256 << 10
	holdTimeout  = 30 * time.Second
)

// A holdQueue holds messages until a handshake or lookup completes.
type holdQueue struct {
	messages []heldMessage
	bytes    int
}

type heldMessage struct {
	framed []byte
	since  time.Time
}

func (q *holdQueue) push(m heldMessage, d *drops) {
	if len(q.messages) == maxHeld || q.bytes+len(m.framed) > maxHeldBytes {
		d.add(dropQueueFull)
		return
	}
	q.messages, q.bytes = append(q.messages, m), q.bytes+len(m.framed)
}

func (q *holdQueue) pop() {
	q.bytes -= len(q.messages[0].framed)
	q.messages[0] = heldMessage{}
	q.messages = q.messages[1:]
}

func (q *holdQueue) expire(now time.Time, d *drops) {
	for len(q.messages) > 0 && now.Sub(q.messages[0].since) > holdTimeout {
		d.add(dropHandshakeTimeout)
		q.pop()
	}
}
