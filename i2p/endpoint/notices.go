package endpoint

import (
	"sync"
	"time"
)

// A priority orders notices, the lowest first.
type priority int

const (
	affectedActive priority = iota
	affectedIdle
	affectedRetransmit
	otherActive // this and lower priorities leave half of the bandwidth for data
	otherIdle
	otherRetransmit
	numPriorities
)

const (
	noticeInterval = 5 * time.Millisecond
	// noticeBurst is how much of the routers' sending time notices may use without a pause.
	noticeBurst = 250 * time.Millisecond
	// minNoticeTime is the minimum sending time charged per notice. It limits the rate on fast
	// routers.
	minNoticeTime = 200 * time.Microsecond
)

// A noticeQueue paces notices to the routers' bandwidth. It holds at most one notice per peer,
// however many tunnels fail in the meantime. No other lock is acquired while mu is held.
type noticeQueue struct {
	mu        sync.Mutex
	pending   map[*Peer]notice
	order     [numPriorities][]*Peer // may contain peers whose notice was replaced
	busyUntil time.Time
	scheduled bool
}

func (q *noticeQueue) push(p *Peer, n notice) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.pending == nil {
		q.pending = map[*Peer]notice{}
	}
	old, queued := q.pending[p]
	if queued && n.transmissions > 0 && (old.transmissions == 0 || old.id > n.id) {
		return // a retransmission does not replace a newer notice
	}
	if queued {
		n.affected = n.affected || old.affected
		n.priority = min(n.priority, old.priority)
		n.cause = max(n.cause, old.cause)
	}
	if !queued || n.priority < old.priority {
		q.order[n.priority] = append(q.order[n.priority], p)
	}
	q.pending[p] = n
}

func (q *noticeQueue) isEmpty() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.pending) == 0
}

// pop returns the most urgent notice, and charges cost to the routers' sending time. If the notice
// must wait, pop returns nil and arranges for resume to be called.
func (q *noticeQueue) pop(cost time.Duration, resume func()) (*Peer, notice) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	for i := range numPriorities {
		for len(q.order[i]) > 0 && q.busyUntil.Sub(now) < noticeBurst {
			p := q.order[i][0]
			q.order[i] = q.order[i][1:]
			if n, ok := q.pending[p]; ok && n.priority == i {
				if i >= otherActive || i == affectedActive { // streams retransmit too
					cost *= 2
				}
				delete(q.pending, p)
				q.busyUntil = later(q.busyUntil, now).Add(cost)
				return p, n
			}
		}
	}
	if len(q.pending) == 0 {
		q.pending = nil
		q.order = [numPriorities][]*Peer{}
	} else if !q.scheduled {
		q.scheduled = true
		time.AfterFunc(noticeInterval, func() {
			q.mu.Lock()
			q.scheduled = false
			q.mu.Unlock()
			resume()
		})
	}
	return nil, notice{}
}

// sendNotices sends the queued notices that the routers have room for.
func (e *Endpoint) sendNotices() {
	now := time.Now()
	rate := 0.0
	for _, l := range *e.links.Load() {
		rate += l.load.offer(now).capacity
	}
	seconds := float64(e.noticeCost.Load()) / max(rate, assumedCapacity/8)
	cost := max(time.Duration(seconds*float64(time.Second)), minNoticeTime)
	for {
		p, n := e.notices.pop(cost, e.sendNotices)
		if p == nil {
			return
		}
		p.notify(n)
	}
}
