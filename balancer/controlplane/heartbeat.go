package controlplane

import (
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/internal/delta"
	"github.com/onelease/onelease/internal/syncs"
)

// Twice a second the leader considers a heartbeat for each backend. It carries only what has changed, and
// is omitted while Raft shows both sides that the other's machine lives.

// LeaderHeard returns when this balancer last heard from the leader, or the zero time unless that has the
// given address. It is for use by the packages of this module.
func (n *Node) LeaderHeard(addr string) time.Time {
	if leader := n.store.Leader(); leader.Addr == addr {
		return n.store.Heard(leader.ID)
	}
	return time.Time{}
}

// machineHeard returns when the leader last heard from the balancer on a node's machine, as in
// roster.MachineOf, or the zero time.
func (n *Node) machineHeard(node string) time.Time {
	for {
		at := n.store.Heard(node)
		dot := strings.LastIndexByte(node, '.')
		if !at.IsZero() || dot < 0 {
			return at
		}
		node = node[:dot]
	}
}

// nextTick returns the next multiple of aliveInterval. All streams use the same ticks, so that they can
// share a bulletin.
func nextTick() time.Time { return time.Now().Truncate(aliveInterval).Add(aliveInterval) }

// A bulletin is what the backends of a Destination must know at one tick. It is immutable.
type bulletin struct {
	status      *controlpb.Status // nil while this balancer does not lead
	version     *delta.Version    // of status
	revocations *controlpb.Revocations
}

// bulletins holds the latest bulletin.
type bulletins struct {
	mu     syncs.Mutex
	tick   time.Time
	latest bulletin
	feed   delta.Feed
}

// bulletinAt returns the bulletin of a tick.
func (d *destination) bulletinAt(tick time.Time) bulletin {
	b := &d.bulletins
	b.mu.Lock()
	defer b.mu.Unlock()
	if tick.Equal(b.tick) {
		return b.latest
	}

	b.tick = tick
	b.latest = bulletin{status: d.leaderStatus(), revocations: d.revocations()}
	if encoded, err := proto.Marshal(b.latest.status); err == nil && b.latest.status != nil {
		b.latest.version = b.feed.Put(encoded)
	}
	return b.latest
}

// reportTimeout is how long an owner may take to report to a new leader's planner, in addition to four
// round trips.
const reportTimeout = time.Second

// isPremature reports whether a status may predate the first report of an owner that has just connected.
// Until that report, a new leader describes the Destination as unpublished, although visitors are served.
func (l *backendConn) isPremature(s *controlpb.Status) bool {
	isNew := time.Since(l.since) < reportTimeout+4*l.roundTrip
	return isNew && l.wasOwner && s.GetOwner() == l.name && s.GetUnpublished()
}

// heartbeat returns the message for a backend at a tick, or nil if it needs none. sent is what the backend
// knows, and is updated.
func (o *owners) heartbeat(l *backendConn, tick time.Time, sent *bulletin) *clusterpb.ToBackend {
	m := &clusterpb.Alive{}
	latest := o.dest.bulletinAt(tick)
	if latest.version != nil && latest.version != sent.version && !l.isPremature(latest.status) {
		m.StatusChange = latest.version.Since(sent.version)
		sent.version = latest.version
	}
	if !proto.Equal(latest.revocations, sent.revocations) {
		m.Revocations = latest.revocations
		sent.revocations = latest.revocations
	}
	hasNews := m.StatusChange != nil || m.Revocations != nil

	due, witnessed := l.keepalive.Tick()
	m.Witnessed = witnessed
	owns := o.dest.ownership().backend == l.name // only messages tell an owner that it has no successor
	if !due && !hasNews && !owns {
		return nil
	}
	return &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Alive{Alive: m}}
}
