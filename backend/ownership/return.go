package ownership

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/internal/rtt"
)

// The owner may lack sessions that another backend has: a deposed owner has served the visitors that still
// reached it, and a standby that was away may have newer copies than the one that was appointed. These
// backends return their sessions through the leader, and the owner merges them.

const (
	// returnTimeout is how long a backend tries to return sessions. By then they have expired.
	returnTimeout = 10 * time.Minute
	// maxReturned is the number of batches that may wait to be merged.
	maxReturned = 2048
)

// unreturned holds the sessions that a backend has yet to return.
type unreturned struct {
	lineage  uint64
	number   uint64                    // of the owner that they are from
	values   []*clusterpb.SessionValue // sorted by key
	deadline time.Time
}

// newUnreturned returns nil if m has no values.
func newUnreturned(m *clusterpb.Sessions, lineage uint64) *unreturned {
	if len(m.GetValues()) == 0 {
		return nil
	}
	slices.SortFunc(m.Values, func(a, b *clusterpb.SessionValue) int { return cmp.Compare(a.GetKey(), b.GetKey()) })
	return &unreturned{lineage, m.GetNumber(), m.GetValues(), time.Now().Add(returnTimeout)}
}

// offerCopiesLocked prepares to return a standby's copies, in case the next owner lacks them.
func (c *Client) offerCopiesLocked() {
	if c.unreturned == nil && !c.status.Owns {
		c.unreturned = newUnreturned(c.copies.all(), c.copies.lineage)
	}
}

// withdrawLocked cancels the return of an owner's sessions, because they are still in use.
func (c *Client) withdrawLocked(number uint64) {
	if c.unreturned != nil && c.unreturned.number == number {
		c.unreturned = nil
	}
}

// batch returns the next values. It keeps those of one session together, which follow its own key.
func (u *unreturned) batch() []*clusterpb.SessionValue {
	size := 0
	for i, v := range u.values {
		mayEnd := size > maxBatchBytes && ratchet.IsSession(v.GetKey())
		if mayEnd || size > 2*maxBatchBytes {
			return u.values[:i]
		}
		size += len(v.GetValue())
	}
	return u.values
}

// returnSessions sends unreturned sessions to later owners until ctx is canceled.
func (c *Client) returnSessions(ctx context.Context) {
	var l *leaderConn
	var u *unreturned
	var m *clusterpb.Sessions
	prepare := func() bool {
		l = c.conn
		u = c.unreturned
		switch {
		case l == nil || u == nil:
			return false
		case len(u.values) == 0 || u.lineage != c.lineage.id || time.Now().After(u.deadline):
			c.unreturned = nil
			return false
		}
		m = &clusterpb.Sessions{Generation: c.lineage.generation, Number: u.number, Values: u.batch()}
		return l.ownerNumber > u.number
	}
	for ctx.Err() == nil && c.await(ctx, prepare) {
		if l.sendReturned(m) {
			u.values = u.values[len(m.GetValues()):]
		}
	}
}

// sendReturned reports whether the leader has passed m to an owner.
func (l *leaderConn) sendReturned(m *clusterpb.Sessions) bool {
	select {
	case <-l.returnPassed: // a late confirmation
	default:
	}
	_ = l.send(&clusterpb.FromBackend{Kind: &clusterpb.FromBackend_Returned{Returned: m}}) // a failure closes l.done
	select {
	case <-l.returnPassed:
		return true
	case <-l.done:
	case <-time.After(rtt.Silence(silenceTimeout, l.roundTrip)):
	}
	return false
}

// handleReturned queues returned sessions for watchOwnership, which may not have called Begin yet.
func (c *Client) handleReturned(m *clusterpb.Sessions) {
	c.update(func() {
		if len(c.returned) == maxReturned {
			c.log.Warn("too many returned sessions; dropping some")
			return
		}
		c.returned = append(c.returned, m)
	})
}

// mergeReturned passes the oldest queued batch, if there is one, to Config.Merge.
func (c *Client) mergeReturned(o Ownership) {
	var m *clusterpb.Sessions
	c.mu.Lock()
	if len(c.returned) > 0 {
		m = c.returned[0]
		c.returned = slices.Delete(c.returned, 0, 1)
	}
	c.mu.Unlock()

	fromPredecessor := m.GetGeneration() == o.Generation && m.GetNumber() < o.Number
	if !fromPredecessor || c.config.Merge == nil {
		return
	}
	var returned copies
	returned.apply(m, o.lineage)
	if values, err := returned.open(o); err == nil { // Copy has reported any error
		c.config.Merge(values)
	}
}

// InDoubt reports whether another backend may be the owner: the leader has announced one, or has been
// silent for long enough to have appointed one.
func (c *Client) InDoubt() bool {
	until := c.confirmedUntil.Load()
	return until == nil || time.Now().After(*until)
}

// confirm records that the leader will not replace this backend for its silence within timeout.
func (c *Client) confirm(timeout time.Duration) {
	if c.Status().Owns {
		c.confirmedUntil.Store(new(time.Now().Add(timeout)))
	} else {
		c.confirmedUntil.Store(nil)
	}
}
