package plugin

import (
	"sync"

	"github.com/onelease/onelease/backend/pluginpb"
	"github.com/onelease/onelease/internal/syncs"
)

// maxOutbox limits the messages queued for a plugin. A plugin that reads its control stream has far
// fewer queued: at most 128 stream announcements for each of 64 ports.
const maxOutbox = 16 << 10

// An outbox queues messages for a plugin, so that senders never block.
type outbox struct {
	mu    sync.Mutex
	queue []*pluginpb.ToPlugin
	wake  chan struct{}
}

func newOutbox() *outbox { return &outbox{wake: make(chan struct{}, 1)} }

// put queues m. It returns false if the queue is full, which means that the plugin is not reading.
func (o *outbox) put(m *pluginpb.ToPlugin) bool {
	o.mu.Lock()
	if len(o.queue) >= maxOutbox {
		o.mu.Unlock()
		return false
	}
	o.queue = append(o.queue, m)
	o.mu.Unlock()
	syncs.Signal(o.wake)
	return true
}

// send sends queued messages until done is closed or sending fails.
func (o *outbox) send(to pluginpb.Plugin_RunClient, done <-chan struct{}) {
	for {
		o.mu.Lock()
		batch := o.queue
		o.queue = nil
		o.mu.Unlock()
		for _, m := range batch {
			if to.Send(m) != nil {
				return
			}
		}
		if len(batch) > 0 {
			continue
		}
		select {
		case <-o.wake:
		case <-done:
			return
		}
	}
}
