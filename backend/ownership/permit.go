package ownership

import (
	"time"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/internal/syncs"
)

// If one backend serves at a time, that is the owner, and it serves only while it has a permit from
// the leader. See DESIGN.md.

// updateDeadline applies the leader's announcement of the owner, before it is recorded. An exclusive
// owner that stays one keeps its permit.
func (c *Client) updateDeadline(l *leaderConn, exclusive, owns bool) {
	permitted := exclusive && owns
	last := c.Status()
	switch {
	case !exclusive && !c.config.Exclusive:
		c.config.ServeUntil(time.Time{})
	case !permitted || !last.Owns || !last.Exclusive:
		c.config.ServeUntil(time.Now())
	}
	l.needsPermit.Store(permitted)
	syncs.Signal(l.requestNow)
}

// requestPermit asks for a permit, if this backend is an exclusive owner.
func (l *leaderConn) requestPermit() error {
	if !l.needsPermit.Load() {
		return nil
	}
	return l.sendPermit(&clusterpb.Permit{RequestedMs: time.Since(l.start).Milliseconds()})
}

func (l *leaderConn) sendPermit(m *clusterpb.Permit) error {
	return l.send(&clusterpb.FromBackend{Kind: &clusterpb.FromBackend_Permit{Permit: m}})
}

// handlePermit applies a grant or a recall. A grant counts from its request, so no delay on the way
// can extend it.
func (c *Client) handlePermit(l *leaderConn, m *clusterpb.Permit) {
	if m.GetRecall() != 0 {
		c.config.ServeUntil(time.Now())
		syncs.Signal(c.handingOver)
		go func() {
			c.config.AwaitStop()
			_ = l.sendPermit(m) // without the confirmation, the leader waits for the permit to expire
		}()
		return
	}
	if l.needsPermit.Load() {
		requestedAt := l.start.Add(time.Duration(m.GetRequestedMs()) * time.Millisecond)
		c.config.ServeUntil(requestedAt.Add(ctlwire.PermitLifetime))
	}
}
