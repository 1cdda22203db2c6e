package plugin

import (
	"net"
	"slices"
)

// hold keeps the ports of stopping instances open until release is called, so that new streams wait for the
// next instance.
func (t *portTable) hold() (release func()) {
	t.held.Store(true)
	return func() { t.held.Store(false) }
}

// closeBinding closes a port for an instance. It also closes the port on the Node if no other
// instance has it open.
func (t *portTable) closeBinding(i *instance, id uint64) {
	t.openMu.Lock()
	defer t.openMu.Unlock()
	t.unbind(i, id).close()
}

// unbind removes a binding, and returns its port if that must now be closed.
func (t *portTable) unbind(i *instance, id uint64) *port {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.ports {
		at := slices.IndexFunc(p.bindings, func(b *binding) bool { return b.i == i && b.id == id })
		if at < 0 {
			continue
		}
		p.bindings = slices.Delete(p.bindings, at, at+1)
		awaitsNext := t.held.Load() && i.getState() != Running
		if len(p.bindings) == 0 && !awaitsNext {
			t.dropLocked(p)
			return p
		}
		t.assignLocked(p)
		return nil
	}
	return nil
}

// leave removes an instance's bindings. The ports stay open for the next instance.
func (t *portTable) leave(i *instance) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.ports {
		p.bindings = slices.DeleteFunc(p.bindings, func(b *binding) bool { return b.i == i })
		t.assignLocked(p)
	}
}

// reap closes ports that no instance has open.
func (t *portTable) reap() {
	t.openMu.Lock()
	defer t.openMu.Unlock()
	for _, p := range t.drop(func(p *port) bool { return len(p.bindings) == 0 }) {
		t.s.log.Info("closing port that the plugin no longer uses", "port", p.number, "kind", p.kindName())
		p.close()
	}
}

// closeAll closes all ports and refuses new ones.
func (t *portTable) closeAll() {
	t.mu.Lock()
	t.closed = true
	t.mu.Unlock()
	for _, p := range t.drop(func(*port) bool { return true }) {
		p.close()
	}
}

// drop removes ports, and returns them for the caller to close.
func (t *portTable) drop(match func(*port) bool) (dropped []*port) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.ports {
		if match(p) {
			t.dropLocked(p)
			dropped = append(dropped, p)
		}
	}
	return dropped
}

// dropLocked removes a port and passes its waiting streams on. The caller closes it without the lock.
func (t *portTable) dropLocked(p *port) {
	delete(t.ports, p.portKey)
	for _, w := range t.waitingAtLocked(p) {
		t.takeLocked(w)
		if w.checks != nil {
			go reset(w.stream)
			continue
		}
		t.passOnLocked(w.stream)
	}
}

// passOnLocked gives the stream of a closed port to the plugin's port 0, as the Node does with later ones. Without
// that port it resets the stream.
func (t *portTable) passOnLocked(stream net.Conn) {
	p := t.ports[anyStreamPort]
	if p == nil {
		go reset(stream)
		return
	}
	go func() {
		select {
		case p.streams.slots <- struct{}{}:
			t.enqueue(p, stream)
		case <-p.streams.closed:
			reset(stream)
		}
	}()
}

// close closes the port on the Node.
func (p *port) close() {
	if p == nil {
		return
	}
	if p.streams != nil {
		p.streams.close()
	}
	if p.packets != nil {
		p.packets.close()
	}
}
