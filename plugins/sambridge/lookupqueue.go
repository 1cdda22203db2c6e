package sambridge

import (
	"bytes"
	"context"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
)

const (
	// A session may look up maxWaitingNames recipients concurrently. Up to maxWaitingPackets
	// datagrams may be queued for each recipient, and up to maxWaitingBytes bytes in total.
	maxWaitingNames   = 16
	maxWaitingPackets = 16
	maxWaitingBytes   = 256 << 10
	// lookupTimeout is the timeout of one lookup.
	lookupTimeout = time.Minute
)

// A lookupQueue holds datagrams that wait for the lookup of their recipient, by name. Its zero
// value is empty.
type lookupQueue struct {
	mu     sync.Mutex
	byName map[string][]queuedPacket
	bytes  int
}

type queuedPacket struct {
	out     outgoingPacket
	payload []byte
	report  func(error)
	err     error // why it could not be sent
}

// pendingName returns the name under which datagrams to a recipient wait, or "" if none do.
func (w *lookupQueue) pendingName(to []byte) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.byName) == 0 {
		return ""
	}
	name := i2p.HostName(string(to))
	if _, pending := w.byName[name]; !pending {
		return ""
	}
	return name
}

// sendLater queues a copy of a datagram until its recipient is known. It drops the datagram if
// there is no room.
func (s *session) sendLater(out outgoingPacket, payload []byte, report func(error)) error {
	w := &s.packets.lookups
	w.mu.Lock()
	defer w.mu.Unlock()
	queue, inProgress := w.byName[out.name]
	if len(queue) >= maxWaitingPackets || w.bytes+len(payload) > maxWaitingBytes || (!inProgress && len(w.byName) >= maxWaitingNames) {
		s.b.stats.unsentDatagrams.Add(1)
		return nil
	}
	if w.byName == nil {
		w.byName = map[string][]queuedPacket{}
	}
	w.byName[out.name] = append(queue, queuedPacket{out: out, payload: bytes.Clone(payload), report: report})
	w.bytes += len(payload)
	if !inProgress {
		s.root().resolving.Add(1)
		go s.resolve(out.name)
	}
	return nil
}

// resolve looks up a name and sends the datagrams that wait for it. A failed lookup is reported once.
func (s *session) resolve(name string) {
	defer s.root().resolving.Add(-1)
	ctx, cancel := context.WithTimeout(s.b.deliveries, lookupTimeout) // the client may have exited
	defer cancel()
	dest, err := s.Hosted.Host().Lookup(ctx, name)
	if err != nil {
		queue := s.packets.lookups.drop(name)
		s.b.stats.unsentDatagrams.Add(uint64(len(queue)))
		s.reportUnsent(queue[0], lookupError(err, formOf(name) != byName))
		return
	}
	peer := i2p.NewAddr(dest, 0)
	s.b.peers.put(name, peer, ttlOf(name))
	for _, p := range s.sendQueued(name, peer) {
		s.b.stats.unsentDatagrams.Add(1)
		s.reportUnsent(p, p.err)
	}
}

// sendQueued sends the datagrams that wait for a name, and returns those that failed. It holds the
// lock throughout, so that a later datagram waits for them.
func (s *session) sendQueued(name string, peer *i2p.Addr) (failed []queuedPacket) {
	w := &s.packets.lookups
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.takeLocked(name) {
		p.out.name = ""
		p.out.message.Peer = peer
		p.err = s.sendPacket(p.out, p.payload, nil)
		if p.err != nil {
			failed = append(failed, p)
		}
	}
	return failed
}

// drop removes and returns the datagrams for a name.
func (w *lookupQueue) drop(name string) []queuedPacket {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.takeLocked(name)
}

func (w *lookupQueue) takeLocked(name string) []queuedPacket {
	queue := w.byName[name]
	delete(w.byName, name)
	for _, p := range queue {
		w.bytes -= len(p.payload)
	}
	return queue
}

// reportUnsent passes the failure of a queued datagram to its sender, unless the session has closed.
func (s *session) reportUnsent(p queuedPacket, err error) {
	if p.report != nil && s.ctx.Err() == nil {
		p.report(err)
	}
}
