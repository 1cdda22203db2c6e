package endpoint

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/payload"
)

const (
	// lookupRouters is the number of routers that look up a peer concurrently.
	lookupRouters = 2
	// After one router reports "not found", the other router gets as much time again as has
	// elapsed, and at least minSecondReplyTimeout, because it may still be waiting for tunnels.
	minSecondReplyTimeout = 5 * time.Second
	lookupTimeout         = time.Minute
	// Background lookups are repeated at intervals that double between these bounds, for at most
	// maxLookups peers.
	minLookupInterval = 2 * time.Second
	maxLookupInterval = 30 * time.Second
	maxLookups        = 1024
	// A peer's leases are considered dead after four round trips without a reply, but not before
	// minDeadTimeout.
	minDeadTimeout = 5 * time.Second
)

// lookups tracks running and recent lookups. No other lock is acquired while mu is held.
type lookups struct {
	mu       sync.Mutex
	byRemote map[i2p.Hash]*lookup
}

type lookup struct {
	done       chan struct{}
	err        error     // valid once done is closed
	finishedAt time.Time // zero while it runs
	interval   time.Duration
	held       holdQueue
}

// Find makes a peer known, so that Send works. It queries the netDB unless one of the peer's leases
// is already known. Concurrent calls share one lookup.
func (e *Endpoint) Find(ctx context.Context, remote i2p.Hash) error {
	if p := e.peer(remote); p != nil && time.Until(p.leasesEnd()) > leaseMargin {
		return nil
	}
	e.lookups.mu.Lock()
	l := e.startLookupLocked(remote, true)
	e.lookups.mu.Unlock()
	select {
	case <-l.done:
		return l.err
	case <-ctx.Done():
		return fmt.Errorf("find peer: %w", context.Cause(ctx))
	}
}

// Deliver is like Send, but holds a message for an unknown peer until a lookup has found it. If
// the lookup fails, or one has just failed, the message is dropped and counted.
func (e *Endpoint) Deliver(remote i2p.Hash, payload payload.Payload) error {
	return e.Path(remote, 0).Deliver(payload)
}

// Deliver is like Endpoint.Deliver, for this path.
func (path Path) Deliver(payload payload.Payload) error {
	e := path.endpoint
	remote := path.remote
	framed := frame(&payload)
	defer buffers.Put(framed)
	err := e.send(remote, path.number, *framed)
	if !errors.Is(err, ErrUnknown) {
		return e.drops.count(err)
	}
	e.lookups.mu.Lock()
	defer e.lookups.mu.Unlock()
	if l := e.startLookupLocked(remote, false); l != nil {
		l.held.push(heldMessage{framed: bytes.Clone(*framed)}, &e.drops)
	} else {
		e.drops.add(dropNoLeaseSet)
	}
	return nil
}

// leasesStaleLocked records that data was sent, and reports whether the netDB may have better
// leases than the known ones, because those are expiring or the peer does not reply through them.
func (p *Peer) leasesStaleLocked(target *path, now time.Time) bool {
	if p.awaitingReplySince.IsZero() || now.Sub(p.sentAt) > maxLookupInterval {
		p.awaitingReplySince = now
	}
	if target.lease.End.Sub(now) > leaseMargin && !p.unresponsiveLocked(now) {
		return false
	}
	ls := p.session.LeaseSet()
	return ls == nil || ls.Flags&i2p.FlagUnpublished == 0 || ls.Flags&i2p.FlagBlinded != 0
}

func (p *Peer) unresponsiveLocked(now time.Time) bool {
	waited := now.Sub(p.awaitingReplySince)
	return !p.awaitingReplySince.IsZero() && waited > minDeadTimeout && waited > p.timeout(0, 4)
}

// refresh looks up a peer in the background.
func (e *Endpoint) refresh(remote i2p.Hash) {
	e.lookups.mu.Lock()
	defer e.lookups.mu.Unlock()
	e.startLookupLocked(remote, false)
}

// startLookupLocked returns the running lookup for a peer, or starts one. If awaited is false, it
// returns nil when the previous lookup was too recent.
func (e *Endpoint) startLookupLocked(remote i2p.Hash, awaited bool) *lookup {
	l := &lookup{done: make(chan struct{}), interval: minLookupInterval}
	switch last := e.lookups.byRemote[remote]; {
	case last != nil && last.finishedAt.IsZero():
		return last
	case awaited:
	case last == nil && len(e.lookups.byRemote) >= maxLookups, last != nil && time.Since(last.finishedAt) < last.interval:
		return nil
	case last != nil:
		l.interval = min(2*last.interval, maxLookupInterval)
	}
	e.lookups.byRemote[remote] = l
	go e.runLookup(remote, l)
	return l
}

func (e *Endpoint) runLookup(remote i2p.Hash, l *lookup) {
	oldLeaseSet := e.LeaseSet(remote)
	ls, err := e.queryRouters(context.Background(), e.queryFor(remote, oldLeaseSet))
	if err == nil {
		err = e.addLeaseSet(ls)
	}
	e.lookups.mu.Lock()
	held := l.held
	l.err = err
	l.finishedAt = time.Now()
	l.held = holdQueue{}
	e.lookups.mu.Unlock()
	if p := e.peer(remote); p != nil && err == nil && oldLeaseSet != nil && ls.Published.After(oldLeaseSet.Published) {
		p.onNewLeaseSet()
	}
	for _, m := range held.messages {
		e.drops.count(e.send(remote, 0, m.framed))
	}
	close(l.done)
	time.AfterFunc(l.interval+exchangeGap, func() {
		e.lookups.mu.Lock()
		defer e.lookups.mu.Unlock()
		if e.lookups.byRemote[remote] == l {
			delete(e.lookups.byRemote, remote)
		}
	})
}

// onNewLeaseSet retransmits to an unresponsive peer for which a newer LeaseSet was found. The peer
// may have restarted and lost its sessions.
func (p *Peer) onNewLeaseSet() {
	now := time.Now()
	p.mu.Lock()
	unresponsive := p.unresponsiveLocked(now)
	if unresponsive {
		p.renewSession = true
		p.handshakeAt = time.Time{}
	}
	p.flushLocked(now)
	p.mu.Unlock()
	if unresponsive {
		(*p.endpoint.user.Load()).Moved(p.remoteHash(), now)
	}
}

// queryRouters returns the first LeaseSet that a router finds.
func (e *Endpoint) queryRouters(ctx context.Context, q query) (*i2p.LeaseSet2, error) {
	links := e.otherLinks(nil)
	if len(links) == 0 {
		return nil, ErrNoRouter
	}
	links = links[:min(len(links), lookupRouters)]
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	type result struct {
		ls  *i2p.LeaseSet2
		err error
	}
	results := make(chan result, len(links))
	start := time.Now()
	for _, l := range links {
		go func() {
			ls, err := q(ctx, l.router)
			results <- result{ls, err}
		}()
	}
	var errs error
	for range links {
		a := <-results
		if a.err == nil {
			return a.ls, nil
		}
		if errors.Is(a.err, i2p.ErrNotFound) {
			timer := time.AfterFunc(max(time.Since(start), minSecondReplyTimeout), cancel)
			defer timer.Stop()
		}
		errs = errors.Join(errs, a.err)
	}
	return nil, fmt.Errorf("find peer: %w", errs)
}

func (e *Endpoint) addLeaseSet(ls *i2p.LeaseSet2) error {
	sessions := e.sessions.Load()
	if sessions == nil {
		return ErrNoRouter
	}
	session, err := sessions.To(ls)
	if err == nil {
		e.register(sessions, session)
	}
	return err
}
