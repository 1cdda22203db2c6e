package assembly

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/internal/nodename"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/raftstate/ledger"
)

const (
	// minFailoverDelay leaves a successor the time to check its own application.
	minFailoverDelay = 20 * time.Second
	maxFailoverDelay = 365 * 24 * time.Hour
	// announceTimeout is how long a chosen backend that stops waits for the leader to record that. It allows
	// for an election.
	announceTimeout = 5 * time.Second
)

// CheckOneAtATime validates the setting one-at-a-time. Its errors continue a sentence that begins
// with the setting's name.
func CheckOneAtATime(names []string, oneleaseRouters, hasShare bool) error {
	switch {
	case len(names) == 0:
		return nil
	case !oneleaseRouters:
		return errors.New("is not supported over I2CP, where no single process assigns the visitors: run behind edges (see docs/edges.md)")
	case len(names) > ledger.MaxNodes:
		return fmt.Errorf("lists %d machines: want up to %d", len(names), ledger.MaxNodes)
	case hasShare:
		return errors.New("cannot be combined with a weight or a standby: its order says which machine comes next")
	}
	for i, name := range names {
		if !nodename.Valid(name) || slices.Contains(names[:i], name) {
			return fmt.Errorf("lists %.80q: want the names of machines, each once, the preferred one first", name)
		}
	}
	return nil
}

// CheckFailoverDelay is like CheckOneAtATime, for the setting failover-delay.
func CheckFailoverDelay(delay time.Duration, names []string) error {
	switch {
	case delay == 0:
		return nil
	case len(names) == 0:
		return errors.New("applies only to a site that one machine serves at a time")
	case delay < minFailoverDelay || delay > maxFailoverDelay:
		return fmt.Errorf("is %v: want from %v, in which a successor checks its application, to a year", delay, minFailoverDelay)
	}
	return nil
}

// SetOneAtATime replaces those settings of Spec.Cluster in the reports to the leader, whose decision binds every
// backend. The list must not be empty.
func (s *Site) SetOneAtATime(list []string, failoverDelay time.Duration) {
	s.list.Store(&Cluster{OneAtATime: list, FailoverDelay: failoverDelay})
}

// A tenure is a backend's time as the chosen one.
type tenure struct {
	*fence.Fence

	mu       sync.Mutex
	endedAt  time.Time // when the backend last gave up a permit
	final    bool      // the backend is stopping, and takes no more permits
	paused   bool      // it takes none while its data moves
	isShared bool      // all backends serve, so it needs none
	graceEnd time.Time // see withGraceLocked; zero once it has a permit
}

// exclusive reports whether only the owner serves, by a setting of this backend or of another.
func (c *candidate) exclusive() bool { return c.client.Status().Exclusive }

// serveUntil applies a permit.
func (c *candidate) serveUntil(t time.Time) {
	c.tenure.mu.Lock()
	defer c.tenure.mu.Unlock()
	defer c.tenure.MarkKnown()
	t = c.withGraceLocked(t)
	if c.tenure.final || c.tenure.paused {
		t = time.Now()
	}

	host := c.site.Host()
	wasChosen := host.Duty().Chosen
	host.SetServeDeadline(t)
	chosen := host.Duty().Chosen
	if wasChosen && !chosen {
		c.tenure.endedAt = time.Now()
	}
	if chosen != wasChosen && !t.IsZero() {
		c.site.log.Info("choice of this backend changed", "chosen", chosen)
	}
}

// withGraceLocked returns the deadline to apply. When a site's first writes end its sharing, their replies are waiting
// for the choice. The backend that has them therefore keeps its streams for as long as a permit lasts. Its plugins send
// nothing unless it is chosen.
func (c *candidate) withGraceLocked(t time.Time) time.Time {
	wasShared := c.tenure.isShared
	c.tenure.isShared = t.IsZero()
	report := c.data.Load()

	switch now := time.Now(); {
	case t.IsZero(), t.After(now):
		c.tenure.graceEnd = time.Time{}
	case wasShared && report != nil && report.IsFresh:
		c.tenure.graceEnd = now.Add(ctlwire.PermitLifetime)
	}
	if c.tenure.graceEnd.After(t) {
		return c.tenure.graceEnd
	}
	return t
}

// hasPermit reports whether the backend may serve, other than by the grace for first writes.
func (c *candidate) hasPermit() bool {
	c.tenure.mu.Lock()
	defer c.tenure.mu.Unlock()
	return c.tenure.graceEnd.IsZero() && c.site.Host().Duty().Chosen
}

// setPaused gives up the permit, or lets the next one apply.
func (c *candidate) setPaused(paused bool) {
	c.tenure.mu.Lock()
	c.tenure.paused = paused
	isShared := c.tenure.isShared
	c.tenure.mu.Unlock()
	switch {
	case paused:
		c.serveUntil(time.Now())
	case isShared: // no permit will follow
		c.serveUntil(time.Time{})
	}
}

func (c *candidate) isPaused() bool {
	c.tenure.mu.Lock()
	defer c.tenure.mu.Unlock()
	return c.tenure.paused
}

// awaitStop waits until the services have stopped working, after the backend has given up its permit.
func (c *candidate) awaitStop() {
	c.tenure.mu.Lock()
	endedAt := c.tenure.endedAt
	c.tenure.mu.Unlock()
	if endedAt.IsZero() {
		return
	}
	ctx, cancel := context.WithTimeout(c.running.ctx, fence.StopTimeout)
	defer cancel()

	retry.Sleep(ctx, fence.NoticeDelay-time.Since(endedAt))
	if c.site.closing.Load() {
		select {
		case <-c.site.served:
		case <-ctx.Done():
		}
	}
	if !c.tenure.Work.Wait(ctx) {
		c.site.log.Warn("service is still working; another machine may be chosen anyway", "limit", fence.StopTimeout)
	}
}

// stopAlone ends the service of a chosen backend that is stopping. The live copy stays here if the leader
// learns that the stop is deliberate. Nobody serves until the backend returns, so its streams cannot be
// given the drain limit.
func (c *candidate) stopAlone() {
	isSettled := func() bool {
		status := c.client.Status()
		choice := status.Site.GetChoice() // nil if the site no longer has one live copy
		return !status.Owns || choice == nil || choice.GetAwaited()
	}
	for deadline := time.Now().Add(announceTimeout); !isSettled() && time.Now().Before(deadline); {
		time.Sleep(idlePollInterval)
	}

	c.tenure.mu.Lock()
	c.tenure.final = true
	c.tenure.mu.Unlock()
	c.serveUntil(time.Now())
}

// permitErr returns why an exclusive owner does not serve, or nil.
func (c *candidate) permitErr() error {
	isPaused := c.isPaused()
	because := func(cause controlpb.Cause, text string) error { return ctlwire.WithCause(cause, errors.New(text)) }

	switch status := c.client.Status(); {
	case c.site.Host().Duty().Chosen:
		return nil
	case status.Err != nil:
		return because(controlpb.Cause_CAUSE_NO_LEADER, "one machine serves at a time, and no leader confirms that it is still this one")
	case status.Site != nil && !status.Site.GetExclusive():
		return because(controlpb.Cause_CAUSE_NO_CHOICE, "one machine serves at a time, but the leader does not apply that setting: upgrade all machines")
	case status.Site.GetUnreachable() != "":
		return outageOf(status.Site)
	case isPaused && status.Site.GetChoice().GetMove() != nil:
		return because(controlpb.Cause_CAUSE_MOVE, "visitors wait while the last changes are copied")
	case isPaused:
		return because(controlpb.Cause_CAUSE_RESTART, "visitors wait until the plugins have started")
	}
	return because(controlpb.Cause_CAUSE_NO_PERMIT, "one machine serves at a time, and this one has no permit from the leader")
}
