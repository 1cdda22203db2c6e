package fleet

import "sync"

// A mailbox delivers messages in order, without blocking the sender, so that the Fleet can hold its
// lock while it sends to a receiver that calls back. A mailbox runs a goroutine only while messages
// are queued, because a process may have thousands of Fleets.
type mailbox[M any] struct {
	deliver func(M)

	mu      sync.Mutex
	queue   []M
	running bool
}

// maxQueued is the capacity of a mailbox. It far exceeds the number of messages that a leader sends
// before it disconnects an unresponsive receiver.
const maxQueued = 1 << 14

// post queues m for delivery, and reports whether there was room.
func (b *mailbox[M]) post(m M) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.queue) >= maxQueued {
		return false
	}

	b.queue = append(b.queue, m)
	if !b.running {
		b.running = true
		go b.drain()
	}
	return true
}

func (b *mailbox[M]) drain() {
	for {
		b.mu.Lock()
		batch := b.queue
		b.queue = nil
		b.running = len(batch) > 0
		b.mu.Unlock()
		if len(batch) == 0 {
			return
		}

		for _, m := range batch {
			b.deliver(m)
		}
	}
}
