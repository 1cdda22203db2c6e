package dispatch

import (
	"bytes"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/payload"
	"github.com/onelease/onelease/i2p/sam"
)

const (
	// The first burstPackets packets after a pause of burstGap are treated as the beginning of a
	// response.
	burstPackets = 12
	burstGap     = 500 * time.Millisecond
	// smallPacket is the size in bytes below which a packet, such as an ack, is not paced.
	smallPacket = 256
	// maxQueued limits the number of packets queued for one peer. maxQueuedBytes limits the total
	// size of the packets queued for all peers.
	maxQueued      = 128
	maxQueuedBytes = 32 << 20
)

// A pacer paces the streams of remote backends, so that they share the routers fairly. Local
// streams ask the Endpoint for admission before each packet; for remote streams that would cost a
// round trip, so the pacer asks on their behalf. Without pacing, remote streams would starve the
// local ones and fill the routers' queues.
type pacer struct {
	link interface {
		Admit(peer i2p.Hash, burst bool) time.Duration
		Deliver(peer i2p.Hash, p payload.Payload) error
	}
	dropped *atomic.Uint64
	bytes   atomic.Int64

	mu     sync.Mutex
	queues map[i2p.Hash]*queue
}

type queue struct {
	mu      sync.Mutex
	waiting []payload.Payload // a flush timer is running whenever this is not empty
	sent    int               // packets sent since the last pause
	sentAt  time.Time
}

func (p *pacer) send(peer i2p.Hash, packet payload.Payload) error {
	p.mu.Lock()
	q := p.queues[peer]
	if q == nil {
		q = &queue{}
		p.queues[peer] = q
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	p.mu.Unlock()
	var wait time.Duration
	if len(q.waiting) == 0 {
		if time.Since(q.sentAt) > burstGap {
			q.sent = 0
		}
		if wait = p.admitLocked(peer, q, packet); wait == 0 {
			return p.link.Deliver(peer, packet)
		}
	}
	if len(q.waiting) >= maxQueued || p.bytes.Load() >= maxQueuedBytes {
		p.dropped.Add(1)
		return sam.ErrFull
	}
	packet.Data = bytes.Clone(packet.Data)
	p.bytes.Add(int64(len(packet.Data)))
	if q.waiting = append(q.waiting, packet); wait > 0 {
		p.flushAfter(wait, peer, q)
	}
	return nil
}

func (p *pacer) admitLocked(peer i2p.Hash, q *queue, packet payload.Payload) time.Duration {
	if len(packet.Data) < smallPacket {
		return 0
	}
	wait := p.link.Admit(peer, q.sent < burstPackets)
	if wait == 0 {
		q.sent, q.sentAt = q.sent+1, time.Now()
	}
	return wait
}

func (p *pacer) flushAfter(wait time.Duration, peer i2p.Hash, q *queue) {
	time.AfterFunc(wait, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		for ; len(q.waiting) > 0; q.waiting = q.waiting[1:] {
			if wait := p.admitLocked(peer, q, q.waiting[0]); wait > 0 {
				p.flushAfter(wait, peer, q)
				return
			}
			p.bytes.Add(-int64(len(q.waiting[0].Data)))
			_ = p.link.Deliver(peer, q.waiting[0]) // the Endpoint counts failures
		}
	})
}

// sweep removes the queues of idle peers.
func (p *pacer) sweep(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for peer, q := range p.queues {
		q.mu.Lock()
		if len(q.waiting) == 0 && now.Sub(q.sentAt) > burstGap {
			delete(p.queues, peer)
		}
		q.mu.Unlock()
	}
}

func (p *pacer) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, q := range p.queues {
		q.mu.Lock()
		p.dropped.Add(uint64(len(q.waiting)))
		q.waiting = nil
		q.mu.Unlock()
	}
}
