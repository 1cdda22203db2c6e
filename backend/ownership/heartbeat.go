package ownership

import (
	"cmp"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/internal/delta"
)

// heartbeat sends Alive messages, and requests permits, until the connection closes.
func (l *leaderConn) heartbeat(health func() *controlpb.Health) {
	ticker := time.NewTicker(aliveInterval)
	defer ticker.Stop()
	for {
		select {
		case <-l.done:
			return
		case <-l.requestNow:
		case <-ticker.C:
		}
		// The health goes first, or the leader would take a stopping backend for one that has returned.
		if l.sendAlive(health) != nil || l.requestPermit() != nil {
			return
		}
	}
}

// sendAlive sends a heartbeat if one is due, or if the backend's health has changed.
func (l *leaderConn) sendAlive(health func() *controlpb.Health) error {
	l.healthMu.Lock()
	defer l.healthMu.Unlock()
	due, witnessed := l.keepalive.Tick()
	m := &clusterpb.Alive{Witnessed: witnessed}
	if current := health(); !proto.Equal(current, l.sentHealth) {
		m.Health = current
		l.sentHealth = proto.CloneOf(current)
	}
	if !due && m.Health == nil {
		return nil
	}
	return l.send(&clusterpb.FromBackend{Kind: &clusterpb.FromBackend_Alive{Alive: m}})
}

// handleAlive applies a heartbeat of the leader.
func (c *Client) handleAlive(l *leaderConn, m *clusterpb.Alive) error {
	l.keepalive.SetPeerWitnessed(m.GetWitnessed())
	site, err := l.readStatus(m)
	if err != nil {
		return fmt.Errorf("read the leader's status: %w", err)
	}
	c.mu.Lock()
	c.status.Site = cmp.Or(site, c.status.Site)
	c.mu.Unlock()

	if revoked := m.GetRevocations(); revoked != nil && c.config.Revoked != nil {
		c.config.Revoked(revoked)
	}
	return nil
}

// readStatus returns the status in a heartbeat, or nil if it has not changed.
func (l *leaderConn) readStatus(m *clusterpb.Alive) (site *controlpb.Status, err error) {
	if len(m.GetStatusChange()) == 0 {
		return nil, nil
	}
	l.status, err = delta.Apply(l.status, m.GetStatusChange())
	if err != nil {
		return nil, err
	}
	site = &controlpb.Status{}
	return site, proto.Unmarshal(l.status, site)
}
