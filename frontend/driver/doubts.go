package driver

import (
	"errors"
	"sync"
	"time"
)

// A router keeps its tunnels while the network rejects it, so they do not show that its clock is right. Its reports
// therefore say when it may be rejected; see ctlwire.HasDoubt.

var (
	errSuspected   = errors.New("the router is connected but unresponsive")
	errClockJumped = errors.New("the router's clock has jumped")
)

const (
	// minClockStep is the smallest jump of a clock that raises a doubt.
	minClockStep = 30 * time.Second
	// stepDoubtTime is longer than a router takes to notice that it is rejected.
	stepDoubtTime = time.Minute
)

// doubts holds the reasons why a router that is up may not reach the network. It is safe for concurrent use.
type doubts struct {
	mu          sync.Mutex
	isSuspected bool
	clock       time.Time // the last reading of the router's clock
	readAt      time.Time
	steppedAt   time.Time // zero once the router has recovered from that step
}

func (d *doubts) setSuspected(suspected bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.isSuspected && !suspected {
		d.steppedAt = time.Time{}
	}
	d.isSuspected = suspected
}

// noteClock records a reading of the router's clock, and reports whether that has jumped.
func (d *doubts) noteClock(clock time.Time) (hasJumped bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	hasJumped = !d.clock.IsZero() && !d.isExpectedLocked(clock)
	if hasJumped {
		d.steppedAt = now
	}

	d.clock = clock.Round(0) // without its monotonic reading
	d.readAt = now
	return hasJumped
}

// isExpectedLocked reports whether a time agrees with the last reading of the router's clock.
func (d *doubts) isExpectedLocked(clock time.Time) bool {
	expected := d.clock.Add(time.Since(d.readAt))
	return clock.Sub(expected).Abs() < minClockStep
}

// reason returns nil if there is no doubt.
func (d *doubts) reason() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.isSuspected:
		return errSuspected
	case time.Since(d.steppedAt) < stepDoubtTime:
		return errClockJumped
	}
	return nil
}

// InDoubt reports whether the network may be rejecting the router.
func (d *Driver) InDoubt() bool { return d.doubts.reason() != nil }

// ConfirmsTime reports whether the router works with a clock that shows that time, which the network has then accepted.
// It is false for a reading after a jump, even if the Driver has yet to notice that.
func (d *Driver) ConfirmsTime(now time.Time) bool {
	d.doubts.mu.Lock()
	isExpected := d.doubts.isExpectedLocked(now)
	d.doubts.mu.Unlock()

	s := d.session.Load()
	return isExpected && s != nil && (*s).CanSend() && !d.InDoubt()
}

// clock returns the router's time, or the zero time if that is unknown. An embedded router's is known while it is down
// too, which its clock may have caused.
func (d *Driver) clock() time.Time {
	if d.config.Embedded != nil {
		return d.config.WallClock()
	}
	if s := d.session.Load(); s != nil {
		return (*s).Now()
	}
	return time.Time{}
}
