package serviceset

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/onelease/onelease/backend"
)

// A portTable has the ports of all services of a site. During a Change the old and the new service may both hold
// a port, and the table decides which of them gets its visitors. A port for streams stays open on the Node
// meanwhile: if it closed even briefly, its visitors would be refused, or would reach the service on port 0.
type portTable struct {
	mu        sync.Mutex
	node      backend.Node
	holds     []*hold
	listeners map[uint16]net.Listener // the Node's ports for streams
	changed   chan struct{}           // closed and replaced whenever holds may have become active or inactive
	hostGone  chan struct{}           // closed when the Node has closed its ports
	started   chan struct{}           // closed once the site's first plugins have opened their ports
	handover  handover
}

// A handover is a Change as the table sees it. A plugin that gets a new version is on both sides.
type handover struct {
	incoming, outgoing []*unit
	promoted           bool
}

// A side is the part that a hold has in a handover.
type side int

const (
	staying side = iota
	incoming
	outgoing
	// displaced is a port that a plugin's previous process has yet to close. It yields to any other hold.
	displaced
	// retired is a port of a service that drains. It gets no visitors.
	retired
)

// A hold is one service's use of a port. portTable.mu guards its side, and whether it is active.
type hold struct {
	portClaim
	unit   *unit
	side   side
	active bool // it gets the port's visitors

	conns chan net.Conn // for streams
	// inTransit counts the streams that were meant for the service, until it accepts the next one.
	inTransit atomic.Int32
	// For datagrams, open opens the port on the Node when the hold becomes active, and returns close.
	open  func() (close func(), err error)
	close func()
}

func (t *portTable) init(node backend.Node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.node = node
	t.listeners = map[uint16]net.Listener{}
	t.changed = make(chan struct{})
	t.hostGone = make(chan struct{})
	t.started = make(chan struct{})
}

// add adds a hold, unless another service has the port and keeps it.
func (t *portTable) add(h *hold) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case h.unit.retired:
		h.side = retired
	case slices.Contains(t.handover.incoming, h.unit):
		h.side = incoming
	case slices.Contains(t.handover.outgoing, h.unit):
		h.side = outgoing
	}
	if slices.ContainsFunc(t.holds, h.conflicts) {
		return fmt.Errorf("listen on port %d: %w", h.port, backend.ErrPortInUse)
	}

	t.holds = append(t.holds, h)
	if err := t.settleLocked(); err != nil && !h.active {
		t.removeLocked(h)
		return err
	}
	return nil
}

func (h *hold) conflicts(other *hold) bool {
	low, high := min(h.side, other.side), max(h.side, other.side)
	passesOver := low == incoming && high == outgoing
	return h.overlaps(other.portClaim) && !passesOver && high < displaced
}

func (t *portTable) remove(h *hold) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.removeLocked(h)
}

func (t *portTable) removeLocked(h *hold) {
	h.deactivate()
	t.holds = slices.DeleteFunc(t.holds, func(other *hold) bool { return other == h })
	_ = t.settleLocked() // a hold that cannot return to its port stays inactive
}

func (h *hold) deactivate() {
	if h.active && h.close != nil {
		h.close()
	}
	h.active = false
}

// A rank says how strongly a hold is entitled to the visitors of its port.
type rank int

const (
	never rank = iota
	unlessWanted
	always
)

func (t *portTable) rankLocked(h *hold) rank {
	switch {
	case h.side == staying:
		return always
	case h.side == incoming && t.handover.promoted, h.side == outgoing && !t.handover.promoted:
		return always
	case h.side == displaced:
		return unlessWanted
	case h.side == outgoing && slices.Contains(t.handover.incoming, h.unit): // the plugin's new version may share it
		return unlessWanted
	}
	return never
}

// settleLocked gives each port to the hold with the highest rank, and opens and closes the Node's ports to match.
func (t *portTable) settleLocked() (err error) {
	var due []*hold
	for _, h := range t.holds {
		own := t.rankLocked(h)
		outranks := func(other *hold) bool { return other.overlaps(h.portClaim) && t.rankLocked(other) > own }
		if own == never || slices.ContainsFunc(t.holds, outranks) {
			h.deactivate()
		} else if !h.active {
			due = append(due, h)
		}
	}
	for _, h := range due {
		err = errors.Join(err, t.activateLocked(h))
	}

	for port, ln := range t.listeners {
		if t.activeLocked(port) == nil {
			delete(t.listeners, port)
			handOver(ln)
		}
	}
	close(t.changed)
	t.changed = make(chan struct{})
	return err
}

func (t *portTable) activateLocked(h *hold) (err error) {
	if h.kind != streams {
		h.close, err = h.open()
	} else if t.listeners[h.port] == nil {
		err = t.listenLocked(h.port)
	}
	h.active = err == nil
	return err
}

// activeLocked returns the hold that gets the streams of a port, or nil.
func (t *portTable) activeLocked(port uint16) *hold {
	for _, h := range t.holds {
		if h.active && h.portClaim == (portClaim{port, streams}) {
			return h
		}
	}
	return nil
}

// heldBy returns the ports that a service has open, whether or not it gets their visitors yet.
func (t *portTable) heldBy(u *unit) (all []portClaim) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, h := range t.holds {
		if h.unit == u && h.side != displaced {
			all = append(all, h.portClaim)
		}
	}
	return all
}

// find returns a service's hold of a port for streams, or nil.
func (t *portTable) find(u *unit, port uint16) *hold {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, h := range t.holds {
		if h.unit == u && h.portClaim == (portClaim{port, streams}) {
			return h
		}
	}
	return nil
}

// wantedByOther returns the incoming service other than u that has opened a port, or nil.
func (t *portTable) wantedByOther(u *unit, port portClaim) *unit {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, h := range t.holds {
		if h.unit != u && h.side == incoming && h.overlaps(port) {
			return h.unit
		}
	}
	return nil
}

// hasInTransit reports whether a service is about to receive a stream.
func (t *portTable) hasInTransit(u *unit) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(t.holds, func(h *hold) bool { return h.unit == u && h.inTransit.Load() > 0 })
}

// isActive reports whether a hold gets the visitors of its port.
func (t *portTable) isActive(h *hold) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return h.active
}

// begin lets the incoming services open the ports of the outgoing ones. They get no visitors before promote.
func (t *portTable) begin(in, out []*unit) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.handover = handover{incoming: in, outgoing: out}
	for _, h := range t.holds {
		if h.side == staying && slices.Contains(out, h.unit) {
			h.side = outgoing
		}
	}
}

// promote passes all ports to the incoming services, in one step.
func (t *portTable) promote() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.handover.promoted = true
	return t.settleLocked()
}

// end ends the handover in favour of one side. The given services lose their visitors for good.
func (t *portTable) end(winner side, leaving []*unit) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.handover = handover{}
	for _, u := range leaving {
		u.retired = true
	}

	sides := map[*hold]side{}
	for _, h := range t.holds {
		hasLost := func(other *hold) bool { return other.side == winner && other.overlaps(h.portClaim) }
		switch {
		case h.unit.retired:
			sides[h] = retired
		case h.side == displaced, h.side != winner && slices.ContainsFunc(t.holds, hasLost):
			sides[h] = displaced
		}
	}
	for _, h := range t.holds {
		h.side = sides[h]
	}
	if t.node != nil {
		_ = t.settleLocked() // as in removeLocked
	}
}

// release removes the holds of a service that has returned.
func (t *portTable) release(u *unit) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, h := range slices.Clone(t.holds) {
		if h.unit == u {
			t.removeLocked(h)
		}
	}
}
