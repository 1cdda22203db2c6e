package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A Source takes a Snapshot. It is called each second and for each request, one call at a time.
type Source func() *Snapshot

// The interval between background Snapshots. If Snapshots are expensive, as for a backend with tens
// of thousands of visitors, the interval grows to idleFactor times their duration, up to
// maxInterval.
const (
	minInterval = time.Second
	maxInterval = 5 * time.Second
	idleFactor  = 200
)

// snapshotTimeout is how long a Snapshot may take. It acquires some of the node's locks, each for
// microseconds.
const snapshotTimeout = 5 * time.Second

// errStuck means that a Snapshot timed out, as happens when a lock is never released.
var errStuck = fmt.Errorf("the node has not reported its state for %v: it is stuck or overloaded; see /debug/pprof/goroutine?debug=2", snapshotTimeout)

var errNoSnapshot = errors.New("the node could not report its state: see its log")

// A Watcher takes Snapshots of a node, one at a time. Concurrent requests share the same Snapshot.
// It also takes Snapshots in the background, to track since when each check has failed, and the
// past values of some metrics.
type Watcher struct {
	source Source
	closed chan struct{}
	once   sync.Once
	done   sync.WaitGroup
	page   atomic.Pointer[Page] // nil unless an Endpoint shows the Watcher on a port

	mu      sync.Mutex
	pending *pendingSnapshot // nil if no Snapshot is in progress
	faults  faultTimes
	sites   map[string]*history // see JoinSite
	history *history            // nil if no history is kept
	log     *incidentLog        // nil if no history is kept
}

// A pendingSnapshot is a Snapshot that is being taken.
type pendingSnapshot struct {
	done chan struct{}
	s    *Snapshot // set when done is closed
}

// Watch watches a node until Close.
func Watch(source Source) *Watcher {
	o := newWatcher(source)
	o.history = newHistory(time.Now())
	o.log = newIncidentLog(time.Now())
	o.done.Go(o.tick)
	return o
}

func newWatcher(source Source) *Watcher {
	return &Watcher{source: source, closed: make(chan struct{}), faults: faultTimes{checks: map[string]time.Time{}}}
}

// Lines returns a function that takes a Snapshot and returns its Line. It fails when /livez does.
func Lines(source Source) (line func(context.Context) (string, error)) {
	o := newWatcher(source)
	return func(ctx context.Context) (string, error) {
		s, err := o.snapshot(ctx)
		if err != nil {
			return "", err
		}
		return s.Line(), nil
	}
}

// Close stops the Watcher. It does not wait for a Snapshot that is stuck.
func (o *Watcher) Close() {
	o.once.Do(func() { close(o.closed) })
	o.done.Wait()
}

// tick takes Snapshots until Close is called. The interval grows if Snapshots are slow.
func (o *Watcher) tick() {
	for {
		start := time.Now()
		select {
		case <-o.join().done:
		case <-o.closed:
			return
		}
		took := time.Since(start)
		select {
		case <-time.After(min(max(minInterval, took*idleFactor), maxInterval)):
		case <-o.closed:
			return
		}
	}
}

// snapshot waits up to snapshotTimeout for a Snapshot that begins after the call. One that is already
// in progress may lack a change that the caller has made or seen.
func (o *Watcher) snapshot(ctx context.Context) (*Snapshot, error) {
	timer := time.NewTimer(snapshotTimeout)
	defer timer.Stop()
	if earlier := o.inProgress(); earlier != nil {
		if err := earlier.wait(ctx, timer.C); err != nil {
			return nil, err
		}
	}

	g := o.join()
	if err := g.wait(ctx, timer.C); err != nil {
		return nil, err
	}
	if g.s == nil {
		return nil, errNoSnapshot
	}
	return g.s, nil
}

// wait waits until the Snapshot has been taken. The error is errStuck or that of ctx.
func (g *pendingSnapshot) wait(ctx context.Context, timeout <-chan time.Time) error {
	select {
	case <-g.done:
		return nil
	case <-timeout:
		return errStuck
	case <-ctx.Done():
		return ctx.Err()
	}
}

// inProgress returns the Snapshot in progress, or nil.
func (o *Watcher) inProgress() *pendingSnapshot {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.pending
}

// join returns the Snapshot in progress, and begins one if there is none.
func (o *Watcher) join() *pendingSnapshot {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.pending != nil {
		return o.pending
	}
	g := &pendingSnapshot{done: make(chan struct{})}
	o.pending = g
	go func() {
		s := o.source()
		o.mu.Lock()
		defer o.mu.Unlock()
		g.s = o.recordSnapshotLocked(s, time.Now())
		o.pending = nil
		close(g.done)
	}()
	return g
}

// recordSnapshotLocked returns a copy of s that records since when each check has failed, and adds it to the
// history and the events.
func (o *Watcher) recordSnapshotLocked(s *Snapshot, now time.Time) *Snapshot {
	if s == nil {
		return nil
	}
	seen := *s
	seen.at = now.UTC().Truncate(time.Millisecond)
	seen.Checks = slices.Clone(s.Checks)
	o.faults.record(&seen)
	if o.history != nil {
		o.recordLocked(now, append(seen.common(), seen.samples...))
		seen.judgement = judge(&seen)
		o.log.record(seen.judgement)
	}
	return &seen
}

// events returns the Incidents, the newest first.
func (o *Watcher) events() []Incident {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.log.list()
}

// faultTimes records when each current failure began.
type faultTimes struct {
	checks        map[string]time.Time // by name
	notReadySince *time.Time           // when the node stopped being ready; nil while it is ready
	events        []Event
	lastEvent     time.Time
}

// record records in s when each of its failures began, and forgets the failures that have cleared.
func (l *faultTimes) record(s *Snapshot) {
	before := l.checks
	l.checks = map[string]time.Time{}
	for i := range s.Checks {
		c := &s.Checks[i]
		if c.OK {
			continue
		}
		since, ok := before[c.Name]
		if !ok {
			since = s.at
			l.addEvent(*c, s.at)
		}
		l.checks[c.Name] = since
		c.Since = &since
	}
	for _, name := range slices.Sorted(maps.Keys(before)) {
		if _, fails := l.checks[name]; !fails {
			l.addEvent(Check{Name: name, OK: true}, s.at)
		}
	}

	switch {
	case s.Ready():
		l.notReadySince = nil
	case l.notReadySince == nil:
		since := s.at
		l.notReadySince = &since
	}
	s.notReadySince = l.notReadySince
}
