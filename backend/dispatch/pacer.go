package dispatch

import (
	"bytes"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p/endpoint"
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
	// maxQueued limits the number of packets queued for one path. maxQueuedBytes limits the total
	// size of the packets queued for all peers.
	maxQueued      = 128
	maxQueuedBytes = 32 << 20
)

// A pacer paces the streams of remote backends, so that they share the routers fairly. Local
// streams ask the Endpoint for admission before each packet; for remote streams that would cost a
// round trip, so the pacer asks on their behalf. Without pacing, remote streams would starve the
// local ones and fill the routers' queues.
type pacer struct {
	dropped     *atomic.Uint64
	queuedBytes atomic.Int64

	mu     sync.Mutex
	queues map[endpoint.Path]*queue
}

type queue struct {
	mu         sync.Mutex
	packets    []payload.Payload // a flush timer is running whenever this is not empty
	burstCount int               // packets sent since the last pause
	sentAt     time.Time
}

func (p *pacer) send(path endpoint.Path, packet payload.Payload) error {
	p.mu.Lock()
	q := p.queues[path]
	if q == nil {
		q = &queue{}
		p.queues[path] = q
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	p.mu.Unlock()
	var wait time.Duration
	if len(q.packets) == 0 {
		if time.Since(q.sentAt) > burstGap {
			q.burstCount = 0
		}
		if wait = p.admitLocked(path, q, packet); wait == 0 {
			return path.Deliver(packet)
		}
	}
	if len(q.packets) >= maxQueued || p.queuedBytes.Load() >= maxQueuedBytes {
		p.dropped.Add(1)
		return sam.ErrFull
	}
	packet.Data = bytes.Clone(packet.Data)
	p.queuedBytes.Add(int64(len(packet.Data)))
	q.packets = append(q.packets, packet)
	if wait > 0 {
		p.flushAfter(wait, path, q)
	}
	return nil
}

func (p *pacer) admitLocked(path endpoint.Path, q *queue, packet payload.Payload) time.Duration {
	if len(packet.Data) < smallPacket {
		return 0
	}
	wait := path.Admit(q.burstCount < burstPackets)
	if wait == 0 {
		q.burstCount++
		q.sentAt = time.Now()
	}
	return wait
}

func (p *pacer) flushAfter(wait time.Duration, path endpoint.Path, q *queue) {
	time.AfterFunc(wait, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		for ; len(q.packets) > 0; q.packets = q.packets[1:] {
			if wait := p.admitLocked(path, q, q.packets[0]); wait > 0 {
				p.flushAfter(wait, path, q)
				return
			}
			p.queuedBytes.Add(-int64(len(q.packets[0].Data)))
			_ = path.Deliver(q.packets[0]) // the Endpoint counts failures
		}
	})
}

// sweep removes the queues of idle paths.
func (p *pacer) sweep(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for path, q := range p.queues {
		q.mu.Lock()
		if len(q.packets) == 0 && now.Sub(q.sentAt) > burstGap {
			delete(p.queues, path)
		}
		q.mu.Unlock()
	}
}

func (p *pacer) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, q := range p.queues {
		q.mu.Lock()
		p.dropped.Add(uint64(len(q.packets)))
		q.packets = nil
		q.mu.Unlock()
	}
}
