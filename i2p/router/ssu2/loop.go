package ssu2

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/syncs"
)

// A signal wakes a goroutine.
type signal chan struct{}

func newSignal() signal { return make(signal, 1) }

func (s signal) notify() {
	syncs.Signal(s)
}

// A delivery is a message for Config.Receive. Its body may point into a read buffer.
type delivery struct {
	from    i2p.Hash
	message i2np.Message
}

// An outbox holds the packets for the next write, by family. It reuses their buffers.
type outbox [2][]datagram

// add returns a new entry with an empty buffer.
func (o *outbox) add(to netip.AddrPort) *datagram {
	all := &o[FamilyOf(to)]
	*all = slices.Grow(*all, 1)[:len(*all)+1]
	d := &(*all)[len(*all)-1]
	d.addr = to
	d.data = slices.Grow(d.data[:0], maxPacket)
	return d
}

func (o *outbox) len() int { return len(o[IPv4]) + len(o[IPv6]) }

// postLocked sends a packet that belongs to no session.
func (t *Transport) postLocked(to netip.AddrPort, p []byte) {
	d := t.outbox.add(to)
	d.data = append(d.data, p...)
	t.stats.BytesSent += uint64(len(p))
	t.wakeLocked()
}

// post is like postLocked, for packets that we send on our own initiative.
func (t *Transport) post(to netip.AddrPort, packets ...[]byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.contacted.Put(to.Addr(), time.Now())
	for _, p := range packets {
		t.cfg.Out.Reserve(time.Now(), len(p))
		t.postLocked(to, p)
	}
}

// wakeLocked ensures that a flush follows.
func (t *Transport) wakeLocked() {
	if t.delivering == 0 {
		t.wake.notify()
	}
}

// callLocked arranges for f to be called once the lock is released.
func (t *Transport) callLocked(f func()) {
	t.callbacks = append(t.callbacks, f)
	t.wakeLocked()
}

func (t *Transport) unlockAndCall() {
	callbacks := t.callbacks
	t.callbacks = nil
	t.mu.Unlock()
	for _, f := range callbacks {
		if t.ctx.Err() == nil {
			f()
		}
	}
}

// readLoop handles the packets of one socket. It also writes the resulting ACKs and forwarded
// messages, which batches them and avoids waking another goroutine.
func (t *Transport) readLoop(s *socket) {
	var inbox []delivery
	for failures := 0; ; {
		batch, err := s.read()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // some systems report ICMP errors and oversized packets here
			t.cfg.Logger.Debug("cannot read an SSU2 packet", "err", err)
			if failures++; failures > batchSize && !retry.Sleep(t.ctx, 10*time.Millisecond) {
				return
			}
			continue
		}
		failures = 0

		t.mu.Lock()
		t.delivering++
		now := time.Now()
		for _, d := range batch {
			if t.ctx.Err() == nil && t.handleLocked(d.data, d.addr, now) {
				t.stats.BytesReceived += uint64(len(d.data))
			} else {
				t.counters.Invalid++
			}
		}
		inbox, t.inbox = t.inbox, inbox[:0]
		t.unlockAndCall()

		for _, d := range inbox {
			t.cfg.Receive(d.from, d.message)
		}
		clear(inbox)
		t.mu.Lock()
		t.delivering--
		t.mu.Unlock()
		t.flush()
	}
}

// handleLocked dispatches a packet, and reports whether it was valid.
func (t *Transport) handleLocked(p []byte, from netip.AddrPort, now time.Time) bool {
	if len(p) < minPacket {
		return false
	}
	intro := &t.cfg.Keys.Intro
	id := peekID(p, intro)
	if s := t.sessions[id]; s != nil {
		return s.receive(p, from, now)
	}
	if in := t.listener.pending[id]; in != nil && now.Before(in.deadline) {
		return from == in.from && t.confirmLocked(in, p, now)
	}
	for _, d := range t.dials[from] {
		if peekID(p, &d.addr.intro) == d.id {
			return offer(d.packets, slices.Clone(p))
		}
	}
	h, plain := unprotectLong(p, id, intro, t.cfg.Network)
	if plain == nil || !t.usable(from) {
		return false
	}
	switch h.kind {
	case typeTokenRequest:
		return !t.cfg.OutboundOnly && t.tokenRequestLocked(h, plain, from, now)
	case typeRequest:
		return !t.cfg.OutboundOnly && t.requestLocked(h, plain, from, now)
	case typePeerTest, typeHolePunch:
		return t.handleDirectLocked(h, plain, from)
	}
	return false
}

// offer sends v unless the channel is full.
func offer[T any](c chan<- T, v T) bool {
	select {
	case c <- v:
		return true
	default:
		return false
	}
}

func (t *Transport) writeLoop() {
	for {
		select {
		case <-t.wake:
			t.flush()
		case <-t.ctx.Done():
			return
		}
	}
}

// flush polls the ready sessions in turn and writes one batch. It leaves the rest to writeLoop.
func (t *Transport) flush() {
	t.flushMu.Lock()
	defer t.flushMu.Unlock()
	t.mu.Lock()
	t.delivering++
	now := time.Now()
	polled := 0
	for ; polled < len(t.ready) && t.outbox.len() < batchSize; polled++ {
		t.ready[polled].poll(now)
	}
	t.delivering--
	t.ready = slices.Delete(t.ready, 0, polled)
	if len(t.ready) > 0 {
		t.wakeLocked()
	}
	t.outbox, t.writing = t.writing, t.outbox
	t.unlockAndCall()

	for f, batch := range t.writing {
		if len(batch) == 0 {
			continue
		}
		t.writing[f] = batch[:0]
		if failed := t.sockets[f].write(batch); failed > 0 {
			t.mu.Lock()
			t.counters.Unsent += uint64(failed)
			t.mu.Unlock()
		}
	}
}
