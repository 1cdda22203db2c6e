package endpoint

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p/ratchet"
)

type dropReason int

const (
	dropUnreadable dropReason = iota
	dropReplay
	dropSessionLimit
	dropMalformed
	dropSessionError
	dropNoLeaseSet
	dropNoTunnel
	dropQueueFull
	dropHandshakeTimeout
	dropBlocked
	numDropReasons
)

var dropNames = [numDropReasons]string{
	"unreadable", "replay", "session_limit", "malformed", "session_error", "no_leaseset", "no_tunnel", "queue_full", "handshake_timeout", "blocked",
}

type drops [numDropReasons]atomic.Uint64

func (d *drops) add(reason dropReason) { d[reason].Add(1) }

// count counts a message that was lost to err, if that is not nil, and returns err.
func (d *drops) count(err error) error {
	if err != nil {
		d.add(reasonOf(err))
	}
	return err
}

func reasonOf(err error) dropReason {
	switch {
	case errors.Is(err, ratchet.ErrUnknown):
		return dropUnreadable
	case errors.Is(err, ratchet.ErrReplay):
		return dropReplay
	case errors.Is(err, ratchet.ErrBusy):
		return dropSessionLimit
	case errors.Is(err, ErrUnknown):
		return dropNoLeaseSet
	case errors.Is(err, ErrNoRouter), errors.As(err, new(routerError)):
		return dropNoTunnel
	case errors.Is(err, errBlocked):
		return dropBlocked
	}
	return dropSessionError
}

// Drops returns the number of dropped messages by reason. Every reason is present:
//
//	unreadable         received, but for no session and no key of ours
//	replay             already received, or dated too far from our clock
//	session_limit      too many sessions, or too many new ones
//	malformed          decrypted, but with an invalid payload
//	session_error      any other failure of a session, such as a full disk
//	no_leaseset        not sent: no lease of the peer is known
//	no_tunnel          not sent: no router has a tunnel, or room in its queue
//	queue_full         not sent: too many messages await a handshake or lookup
//	handshake_timeout  not sent: the peer did not complete the handshake
//	blocked            from or to a blocked peer of a private Destination
func (e *Endpoint) Drops() map[string]uint64 {
	counts := make(map[string]uint64, numDropReasons)
	for reason, name := range dropNames {
		counts[name] = e.drops[reason].Load()
	}
	return counts
}

// Unsent counts a message that a router accepted but later reported as dropped.
func (e *Endpoint) Unsent() { e.drops.add(dropNoTunnel) }

type traffic struct{ messagesIn, messagesOut, bytesIn, bytesOut atomic.Uint64 }

func (t *traffic) received(n int) { t.messagesIn.Add(1); t.bytesIn.Add(uint64(n)) }
func (t *traffic) sent(n int)     { t.messagesOut.Add(1); t.bytesOut.Add(uint64(n)) }

// RouterStats are one router's statistics, as the Endpoint sees them.
type RouterStats struct {
	Name  string
	Since time.Time
	// These count the traffic through the router.
	MessagesIn, MessagesOut, BytesIn, BytesOut uint64
	// Remotes is the number of peers whose outgoing messages use the router.
	Remotes int
	// LoadIn and LoadOut are the fractions of its capacity that are in use, 0 if it reports none.
	LoadIn, LoadOut float64
}

// Usage describes the Endpoint as a whole.
type Usage struct {
	// Sessions is the number of encrypted sessions, of at most MaxSessions.
	Sessions, MaxSessions int
	// Refusing means that a session limit has caused a message to be dropped within the last
	// minute.
	Refusing bool
	// PathTrials counts the transfers that were moved to another path as a trial. PathTrialsWon
	// counts the transfers that then stayed on the new path.
	PathTrials, PathTrialsWon uint64
	// IdleNotices counts the idle peers that were sent a LeaseSet because a router was lost.
	IdleNotices uint64
	// InboundLimited means that the routers with listed tunnels are close to their inbound
	// capacity, so adding routers helps only if the LeaseSet lists more leases.
	InboundLimited bool
}

// Usage returns the current usage.
func (e *Endpoint) Usage() Usage {
	u := Usage{PathTrials: e.trials.Load(), PathTrialsWon: e.trialsWon.Load(), IdleNotices: e.idleNotices.Load()}
	u.Refusing = time.Since(time.Unix(e.sessionLimitAt.Load(), 0)) < time.Minute
	if sessions := e.sessions.Load(); sessions != nil {
		u.Sessions = sessions.Len()
		u.MaxSessions = sessions.Cap()
	}
	// Weighting each router's load by itself gives the load that the average message encounters.
	var sum, squares float64
	for _, l := range *e.links.Load() {
		in, _ := l.load.utilisation(time.Now())
		sum, squares = sum+in, squares+in*in
	}
	u.InboundLimited = squares > fullLoad*sum
	return u
}

// Stats returns the statistics of the connected routers.
func (e *Endpoint) Stats() []RouterStats {
	remotes := map[*Link]int{}
	e.mu.RLock()
	for _, p := range e.peers {
		p.mu.Lock()
		remotes[p.path.link]++
		p.mu.Unlock()
	}
	e.mu.RUnlock()
	links := *e.links.Load()
	stats := make([]RouterStats, 0, len(links))
	for _, l := range links {
		t := &l.traffic
		in, out := l.load.utilisation(time.Now())
		stats = append(stats, RouterStats{
			Name:        l.name,
			Since:       l.connectedAt,
			Remotes:     remotes[l],
			LoadIn:      in,
			LoadOut:     out,
			MessagesIn:  t.messagesIn.Load(),
			MessagesOut: t.messagesOut.Load(),
			BytesIn:     t.bytesIn.Load(),
			BytesOut:    t.bytesOut.Load(),
		})
	}
	return stats
}
