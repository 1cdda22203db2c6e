package backend

import (
	"container/heap"
	"context"
	"time"
)

// Everything that is due for a peer at some time is a task in one queue, and one goroutine
// works that off: next takes the task that is due, decideLocked says what to do about it, and
// doLocked does so.

// A reason is why a task is due, and why a peer is pinged. A peer has one task at most for
// each.
type reason uint8

const (
	// toMigrate: the peer changes frontends, since its own is lost or drains. See migration.
	toMigrate reason = iota
	// toFind: it is not known which frontend the peer is reached by. See search.
	toFind
	// toAck: the service may have left a datagram of the peer without an answer. See
	// ackLocked.
	toAck
	// toKeepAlive: the peer may have fallen silent. See keepAliveLocked.
	toKeepAlive
	// toForget is no reason for a ping: peers that were not heard for long are removed.
	toForget
)

var reasons = [...]string{"migration", "search", "ack", "keep-alive", "forget"}

func (r reason) String() string { return reasons[r] }

// A task is due at a time.
type task struct {
	reason reason
	peer   *peer // nil for toForget
	due    time.Time
	// reserved says that due is a moment that was reserved for the task's ping.
	reserved bool
	place    int // in the queue, from 1 on; 0 while it is not in it
}

// A taskQueue is a heap by due.
type taskQueue []*task

func (q taskQueue) Len() int           { return len(q) }
func (q taskQueue) Less(i, j int) bool { return q[i].due.Before(q[j].due) }
func (q taskQueue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].place, q[j].place = i+1, j+1
}

func (q *taskQueue) Push(x any) {
	t := x.(*task)
	*q = append(*q, t)
	t.place = len(*q)
}

func (q *taskQueue) Pop() any {
	last := len(*q) - 1
	t := (*q)[last]
	(*q)[last] = nil
	*q = (*q)[:last]
	t.place = 0
	return t
}

var _ heap.Interface = (*taskQueue)(nil)

// scheduleLocked has t be due at a time, in place of any other.
func (f *frontends) scheduleLocked(t *task, due time.Time) {
	t.due = due
	if t.place > 0 {
		heap.Fix(&f.queue, t.place-1)
	} else {
		heap.Push(&f.queue, t)
	}
	if t.place == 1 { // runTasks may be waiting for a later one
		select {
		case f.sooner <- struct{}{}:
		default:
		}
	}
}

func (f *frontends) unscheduleLocked(t *task) {
	if t.place > 0 {
		heap.Remove(&f.queue, t.place-1)
	}
}

// runTasks does what is due until ctx ends.
func (f *frontends) runTasks(ctx context.Context) {
	f.mu.Lock()
	f.scheduleLocked(&f.forget, time.Now().Add(f.forgetEvery()))
	f.mu.Unlock()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for ctx.Err() == nil {
		do, wait := f.next(time.Now())
		if do != nil {
			f.doContained(do)
			continue
		}
		timer.Reset(wait)
		select {
		case <-ctx.Done():
		case <-f.sooner:
		case <-timer.C:
		}
	}
}

func (f *frontends) doContained(do func()) {
	defer f.host.contain("something that was due for a peer is not done")
	do()
}

// next does what is due under the lock, up to a task that has something to do without it.
// That is returned, or how long there is nothing to do.
func (f *frontends) next(now time.Time) (do func(), wait time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer f.containTaskLocked()
	for len(f.queue) > 0 {
		t := f.queue[0]
		if wait := t.due.Sub(now); wait > 0 {
			return nil, wait
		}
		if do := f.doLocked(t, now); do != nil {
			return do, 0
		}
	}
	return nil, time.Hour // or until a task comes
}

// containTaskLocked is Host.contain for the task that is due: it ends, so that it does not
// hold up those behind it.
func (f *frontends) containTaskLocked() {
	v := recover()
	if v == nil {
		return
	}
	f.host.faults.Note(f.host.log, v, "something that was due for a peer is not done")
	if len(f.queue) == 0 {
		return
	}
	t := f.queue[0]
	f.unscheduleLocked(t)
	if t.reason == toMigrate && t.peer.migration != nil {
		f.endMigrationLocked(t.peer.migration)
	}
}

// A decision is what to do about a task that is due.
type decision uint8

const (
	endTask        decision = iota // there is nothing left to do
	checkAgain                     // the peer is not silent yet, but may be later
	reserveMoment                  // a ping is due, and has to fit in among the others
	sendPing                       // its moment has come
	pingAndNudge                   // the same, and the peer's streams are nudged behind the ping
	nudgeStreams                   // the peer is there, and some of its streams may not be
	assumePingSent                 // the router has not said in time whether it sent a ping
	awaitFrontend                  // no frontend is up that could send a ping
	awaitLeaseSet                  // the peer would not take the router's LeaseSet yet
	giveUp                         // the time of a migration is over
	sendWaiting                    // datagrams have waited long enough for a search
	forgetSearch                   // a pong would come too late now
	forgetIdle                     // peers are removed that were not heard for long
)

func (f *frontends) decideLocked(t *task, now time.Time) decision {
	p := t.peer
	switch t.reason {
	case toMigrate:
		return p.migration.decide(now)
	case toFind:
		if f.searches.byHash[p.hash] == p.search {
			return sendWaiting
		}
		return forgetSearch
	case toAck:
		if f.isSettledLocked(p) && p.sentAt.Before(p.ackedAt) {
			return sendPing
		}
		return endTask
	case toKeepAlive:
		switch {
		case !f.isSettledLocked(p):
			return endTask
		case p.heard.Sub(p.keepAliveSince) >= keepAliveHeard || !p.conn.up():
			return checkAgain
		case !t.reserved:
			return reserveMoment
		}
		return sendPing
	}
	return forgetIdle
}

// isSettledLocked reports whether p can be pinged by the frontend that it was heard by.
func (f *frontends) isSettledLocked(p *peer) bool {
	return f.peers.byHash[p.hash] == p && p.sender != nil && p.conn != nil && !p.joined.IsZero() && p.migration == nil
}

// doLocked does what was decided about a task that is due. After that the task is due later,
// or not in the queue any more. It returns what there is to do without the lock.
func (f *frontends) doLocked(t *task, now time.Time) (do func()) {
	p := t.peer
	switch f.decideLocked(t, now) {
	case endTask:
		f.unscheduleLocked(t)
	case checkAgain:
		f.keepAliveAgainLocked(p, now)
	case reserveMoment:
		t.reserved = true
		f.scheduleLocked(t, f.reserveLocked(t, now))
	case sendPing:
		return f.pingLocked(t, now)
	case pingAndNudge:
		m, since, ping := p.migration, p.migration.since, f.pingLocked(t, now)
		return func() { ping(); f.nudge(m, since) }
	case nudgeStreams:
		m, since := p.migration, p.migration.since
		f.unscheduleLocked(t)
		return func() { f.nudge(m, since) }
	case assumePingSent:
		f.pingSentLocked(p.migration, true, now)
	case awaitFrontend: // offerLocked or migrateFromLost will schedule it sooner
		f.scheduleLocked(t, p.migration.until)
	case awaitLeaseSet:
		f.awaitLeaseSetLocked(p.migration, now)
	case giveUp:
		f.giveUpLocked(p.migration)
	case sendWaiting:
		waiting := f.endSearchLocked(p.search)
		f.scheduleLocked(t, p.searchedAt.Add(searchAgain))
		return func() { f.sendWaiting(waiting, p.hash) }
	case forgetSearch:
		f.forgetSearchLocked(p.search)
	case forgetIdle:
		f.scheduleLocked(t, now.Add(f.forgetEvery()))
		return func() {
			f.forgetIdle(f.peers, now)
			f.forgetIdle(f.unverified, now)
			f.repeatWeight()
		}
	}
	return nil
}

// reserveLocked returns when a task's ping may go out, now or later. So a crowd of peers does
// not get all its pings at once, and second pings queue behind all first ones.
func (f *frontends) reserveLocked(t *task, now time.Time) time.Time {
	if t.reason == toKeepAlive {
		return f.keepAlives.reserve(now, f.pingEvery)
	}
	m := t.peer.migration
	m.leaseSetBy = time.Time{}
	return f.host.cfg.Neighbors.reserveTurn(t.peer.hash, m.to.limiter.reserve(now, f.pingEvery))
}

// pingLocked returns a function that sends a task's ping.
func (f *frontends) pingLocked(t *task, now time.Time) func() {
	p, to := t.peer, t.peer.sender // which does not change once it is set
	if t.reason == toMigrate {
		m, c, client := p.migration, p.migration.to, p.migration.to.client.Load()
		// The task is due again when pingStatus is called, or too much time has passed.
		m.awaitsStatus = true
		f.scheduleLocked(t, now.Add(pingStatusWait))
		return func() {
			if err := f.ping(client, to.Destination, toMigrate, m.token); err != nil {
				c.pingStatus(m.token.id(), err)
			}
		}
	}
	client := p.conn.client.Load()
	f.unscheduleLocked(t)
	if t.reason == toKeepAlive {
		f.keepAliveAgainLocked(p, now)
	}
	return func() { _ = f.ping(client, to.Destination, t.reason, pingToken{}) }
}
