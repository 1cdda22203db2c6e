package stock

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/internal/syncs"
)

var errDrained = errors.New("the router was drained and its session is closed: undo the drain to open it again")

// A drain takes the router out of service at the leader's request. The router has no session from
// the drain's deadline until the drain is undone.
//
//	serving --Drain--> draining --limit--> closed
//	   \<--------------undone-------------/
//
// The limit applies even while no balancer can be reached.
type drain struct {
	wake chan struct{} // signaled when sessionCtx is replaced

	mu         sync.Mutex
	deadline   time.Time          // the deadline; zero if there is no drain
	timer      *time.Timer        // cancels sessionCtx at the deadline
	sessionCtx context.Context    // canceled while no session is allowed
	cancel     context.CancelFunc // cancels sessionCtx
}

func newDrain() *drain {
	d := &drain{wake: make(chan struct{}, 1)}
	d.sessionCtx, d.cancel = context.WithCancel(context.Background())
	return d
}

// set starts a drain with the deadline until, or undoes the drain if until is zero.
func (d *drain) set(until time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stopLocked()
	d.deadline = until
	if !until.IsZero() && !until.After(time.Now()) {
		d.cancel()
		return
	}
	if d.sessionCtx.Err() != nil {
		d.sessionCtx, d.cancel = context.WithCancel(context.Background())
	}
	if !until.IsZero() {
		d.timer = time.AfterFunc(time.Until(until), d.cancel)
	}
	syncs.Signal(d.wake)
}

func (d *drain) stopLocked() {
	if d.timer != nil {
		d.timer.Stop()
		d.timer = nil
	}
}

// stop cancels the timer.
func (d *drain) stop() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stopLocked()
}

// closeTime returns when the session is to be closed; zero if there is no drain.
func (d *drain) closeTime() time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.deadline
}

// closed reports whether the drain currently forbids a session.
func (d *drain) closed() bool { return d.current().Err() != nil }

func (d *drain) current() context.Context {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.sessionCtx
}

// awaitAllowed waits until a session is allowed. The returned context is canceled with ctx, or at the next
// drain's deadline.
func (d *drain) awaitAllowed(ctx context.Context) (context.Context, context.CancelFunc) {
	for d.closed() && ctx.Err() == nil {
		select {
		case <-d.wake:
		case <-ctx.Done():
		}
	}
	session, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(d.current(), cancel)
	return session, func() { stop(); cancel() }
}

// setDrain begins or undoes a drain as the leader orders. The limit may be in the past.
func (r *Router) setDrain(m *controlpb.Drain) {
	var until time.Time
	if m.GetDraining() {
		until = time.UnixMilli(m.GetUntilMs())
	}
	r.log.Info("drain state changed", "draining", m.GetDraining(), "until", until)
	r.drain.set(until)
	r.avoidance.setDraining(r.server, m.GetDraining())
}

// closeTimeMs returns closeTime in the control protocol's form.
func (d *drain) closeTimeMs() int64 {
	if until := d.closeTime(); !until.IsZero() {
		return until.UnixMilli()
	}
	return 0
}
