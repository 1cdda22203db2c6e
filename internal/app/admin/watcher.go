package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

// A Source takes a Snapshot. It is called each second and for each request, one call at a time.
type Source func() *Snapshot

// The time between two Snapshots that nobody has asked for. A node for which they are much work,
// such as a backend with tens of thousands of remotes, takes them less often: they need one part
// in looking of its time.
const (
	tick    = time.Second
	maxTick = 5 * time.Second
	looking = 200
)

// snapshotTime is how long a Snapshot may take. It needs some of the node's locks, each for
// microseconds.
const snapshotTime = 5 * time.Second

// errStuck is the error if a Snapshot does not end, which is so while a lock is stuck.
var errStuck = fmt.Errorf("the node has not reported its state for %v: it is stuck or overloaded; see /debug/pprof/goroutine?debug=2", snapshotTime)

var errNoSnapshot = errors.New("the node could not report its state: see its log")

// A Watcher takes Snapshots of a node, one at a time: all requests that come meanwhile get the
// same one. It takes them without requests too, since it keeps the time since which a check fails,
// and the past values of some metrics.
type Watcher struct {
	source Source
	closed chan struct{}
	once   sync.Once
	done   sync.WaitGroup

	mu      sync.Mutex
	now     *pendingSnapshot // under way; nil if none is
	faults  faultTimes
	sites   map[string]*history // see JoinSite
	history *history            // nil: none is kept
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
	o.done.Go(o.tick)
	return o
}

func newWatcher(source Source) *Watcher {
	return &Watcher{source: source, closed: make(chan struct{}), faults: faultTimes{checks: map[string]time.Time{}}}
}

// Lines returns a function that takes a Snapshot and returns its Line. It fails when /livez does.
func Lines(source Source) (look func(context.Context) (string, error)) {
	o := newWatcher(source)
	return func(ctx context.Context) (string, error) {
		s, err := o.snapshot(ctx)
		if err != nil {
			return "", err
		}
		return s.Line(), nil
	}
}

// Close ends the Watcher. It does not wait for a Snapshot that is stuck.
func (o *Watcher) Close() {
	o.once.Do(func() { close(o.closed) })
	o.done.Wait()
}

// tick takes Snapshots until Close, with longer pauses if they take long.
func (o *Watcher) tick() {
	for {
		began := time.Now()
		select {
		case <-o.join().done:
		case <-o.closed:
			return
		}
		took := time.Since(began)
		select {
		case <-time.After(min(max(tick, took*looking), maxTick)):
		case <-o.closed:
			return
		}
	}
}

// snapshot waits for the Snapshot that is being taken, or for a new one, for snapshotTime.
func (o *Watcher) snapshot(ctx context.Context) (*Snapshot, error) {
	g := o.join()
	timer := time.NewTimer(snapshotTime)
	defer timer.Stop()
	select {
	case <-g.done:
		if g.s == nil {
			return nil, errNoSnapshot
		}
		return g.s, nil
	case <-timer.C:
		return nil, errStuck
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (o *Watcher) join() *pendingSnapshot {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.now != nil {
		return o.now
	}
	g := &pendingSnapshot{done: make(chan struct{})}
	o.now = g
	go func() {
		s := o.source()
		o.mu.Lock()
		defer o.mu.Unlock()
		g.s = o.noteLocked(s, time.Now())
		o.now = nil
		close(g.done)
	}()
	return g
}

// noteLocked returns s with the times since which its checks fail, and adds it to the history.
func (o *Watcher) noteLocked(s *Snapshot, now time.Time) *Snapshot {
	if s == nil {
		return nil
	}
	seen := *s
	seen.at, seen.Checks = now.UTC().Truncate(time.Millisecond), slices.Clone(s.Checks)
	o.faults.note(&seen)
	if o.history != nil {
		o.recordLocked(now, append(seen.common(), seen.samples...))
	}
	return &seen
}

// faultTimes has the time since which each present fault has lasted without a break.
type faultTimes struct {
	checks map[string]time.Time // by name
	ready  *time.Time           // nil: the node is ready
}

// note adds these times to s, and forgets those of faults that have ended.
func (l *faultTimes) note(s *Snapshot) {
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
		}
		l.checks[c.Name], c.Since = since, &since
	}
	switch {
	case s.Ready():
		l.ready = nil
	case l.ready == nil:
		since := s.at
		l.ready = &since
	}
	s.notReadySince = l.ready
}
