package plugin

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend/pluginpb"
)

// maxIncoming is the number of a port's streams that may wait to be accepted. Further streams wait
// in the Node's own queue.
const maxIncoming = 128

// A streamPort is the stream part of a port. The table's lock guards its owner.
type streamPort struct {
	ln     net.Listener
	slots  chan struct{} // semaphore for waiting streams
	owner  *binding      // nil while no running instance has it open
	closed chan struct{}
	once   sync.Once
	// spokeHTTP means that a visitor has got an HTTP response.
	spokeHTTP atomic.Bool
}

// An incoming is a stream that no instance has accepted yet.
type incoming struct {
	id        uint64
	port      *port
	stream    net.Conn
	announced *instance // the last instance that the stream was announced to
	timeout   *time.Timer
	checks    *binding // set for the host's own request, which takes no slot
}

func newStreamPort(ln net.Listener) *streamPort {
	return &streamPort{ln: ln, slots: make(chan struct{}, maxIncoming), closed: make(chan struct{})}
}

func (p *streamPort) close() {
	p.once.Do(func() {
		close(p.closed)
		p.ln.Close()
	})
}

// acceptFrom accepts a port's streams until it is closed.
func (t *portTable) acceptFrom(p *port) {
	for {
		select {
		case p.streams.slots <- struct{}{}:
		case <-p.streams.closed:
			return
		}
		stream, err := p.streams.ln.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			t.s.log.Error("port no longer accepts streams: reload the plugin", "port", p.number, "err", err)
			return
		}
		t.enqueue(p, stream)
	}
}

// enqueue registers a stream, and announces it to the port's current or next owner.
func (t *portTable) enqueue(p *port, stream net.Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ports[p.portKey] != p {
		<-p.streams.slots
		t.passOnLocked(stream)
		return
	}
	t.addLocked(&incoming{port: p, stream: stream})
}

// enqueueCheck announces a stream to one instance, even if that does not own the port.
func (t *portTable) enqueueCheck(b *binding, stream net.Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addLocked(&incoming{port: b.port, stream: stream, checks: b})
}

func (t *portTable) addLocked(w *incoming) {
	t.lastID++
	w.id = t.lastID
	w.timeout = time.AfterFunc(t.s.timing.accept, func() { t.expire(w) })
	t.waiting[w.id] = w
	t.announceLocked(w)
}

// announceLocked announces a stream to the port's owner, unless it has already done so. It does not
// block.
func (t *portTable) announceLocked(w *incoming) {
	owner := cmp.Or(w.checks, w.port.streams.owner)
	if owner == nil || w.announced == owner.i {
		return
	}
	w.announced = owner.i
	owner.i.send(&pluginpb.ToPlugin{Message: &pluginpb.ToPlugin_Incoming{
		Incoming: &pluginpb.Incoming{Listener: owner.id, Stream: w.id},
	}})
}

func (t *portTable) announceAllLocked(p *port) {
	for _, w := range t.waitingAtLocked(p) {
		t.announceLocked(w)
	}
}

// claim hands a stream to the instance that it was last announced to.
func (t *portTable) claim(i *instance, id uint64) (*incoming, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := t.waiting[id]
	if w == nil || w.announced != i {
		return nil, fmt.Errorf("%w: %w", errNoSuchStream, net.ErrClosed)
	}
	t.takeLocked(w)
	return w, nil
}

func (t *portTable) takeLocked(w *incoming) {
	delete(t.waiting, w.id)
	w.timeout.Stop()
	if w.checks == nil {
		<-w.port.streams.slots
	}
}

// expire resets a stream that no instance has accepted in time.
func (t *portTable) expire(w *incoming) {
	t.mu.Lock()
	pending := t.waiting[w.id] == w
	if remaining := time.Until(t.handlersEnd.Add(t.s.timing.accept)); pending && remaining > 0 && w.checks == nil {
		w.timeout.Reset(remaining)
		pending = false
	}
	if pending {
		t.takeLocked(w)
		t.unaccepted++
	}
	t.mu.Unlock()
	if pending {
		reset(w.stream)
	}
}

// excuseWait keeps the time until end is called, but at most limit, from counting against the waiting streams.
// Otherwise one handler that uses all of its time would cost other visitors their pages.
func (t *portTable) excuseWait(limit time.Duration) (end func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.handlersEnd = time.Now().Add(limit)

	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if now := time.Now(); now.Before(t.handlersEnd) {
			t.handlersEnd = now
		}
	}
}

// hasWaiting reports whether any stream waits to be accepted.
func (t *portTable) hasWaiting() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.waiting) > 0
}
