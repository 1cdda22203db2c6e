package simnet

import (
	"cmp"
	"maps"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A ratchet is one side of an end-to-end session, which real routers encrypt with
// ECIES-X25519-AEAD-Ratchet. In the simulation a session number, which only the two sides know,
// replaces the session tags.
//
//	sends first:   new -> newSent -> established
//	receives first: received -> replied -> established
type ratchet struct {
	owner  *destination
	id     uint64
	remote staticKey
	hybrid bool // uses a post-quantum key exchange
	state  ratchetState
	// terminated means that another session has replaced it. Its tags work until the next clean-up.
	terminated bool

	created      time.Time // when the reply was sent or received; zero before
	lastReceived time.Time
	lastSent     time.Time
	path         path

	// These fields track the bundling of the owner's LeaseSet.
	leaseSetState leaseSetState
	leaseSetMsg   uint32 // number of the first message that bundled it; that message's acknowledgement confirms it
	leaseSetSent  time.Time

	// messagesSent counts sent messages, for acknowledgements.
	messagesSent     uint32
	acksDue          []uint32 // to be sent with the next message
	pendingAckNumber uint32   // number of the message whose acknowledgement is outstanding, or 0
	ackRequestedAt   time.Time
	ackAttempts      int
}

type ratchetState int

const (
	ratchetNew ratchetState = iota
	ratchetNewSent
	ratchetReceived
	ratchetReplied
	ratchetEstablished
)

// A leaseSetState records whether the other side has the owner's LeaseSet (i2pd Garlic.h,
// LeaseSetUpdateStatus).
type leaseSetState int

const (
	leaseSetUpToDate leaseSetState = iota
	leaseSetUpdated
	leaseSetSubmitted
)

// A path is the lease to which a session sends (i2pd GarlicRoutingPath; its outbound tunnel is
// not modelled).
type path struct {
	lease        *peerLease
	chosenAt     time.Time
	messagesSent int
}

// A message is the content of a tunnel message: a garlic message in a real network.
type message struct {
	senderRouter *Router // the sender's router, for the statistics
	kind         messageKind
	session      uint64
	duplicate    bool
	// to and from are static keys, in the first message of a session.
	to, from     staticKey
	hybrid       bool // encrypted with one of the post-quantum types 5 to 7
	leaseSet     []byte
	number       uint32
	ackRequested bool
	acks         []uint32
	payload      []byte
}

type messageKind int

const (
	kindNewSession messageKind = iota
	kindReply
	kindExisting
)

// newRatchetLocked starts a session.
func (d *destination) newRatchetLocked(remote *peerLeaseSet) *ratchet {
	d.net.lastSessionID++
	d.net.countLocked(d.router, func(s *Stats) { s.NewSessions++ })
	return &ratchet{
		owner:         d,
		id:            d.net.lastSessionID,
		remote:        remote.static,
		hybrid:        d.hybrid && remote.hybrid,
		leaseSetState: leaseSetUpdated,
	}
}

// ratchetForLocked returns the session for sending. Sessions are indexed by static key, so a new
// key means a new session (i2pd Garlic.cpp, GetRoutingSession). A session that has been silent for
// too long is replaced.
func (d *destination) ratchetForLocked(remote *peerLeaseSet) *ratchet {
	rules := &d.profile().Ratchet
	s := d.sessions[remote.static]
	if s != nil && !(time.Since(s.lastReceived) > rules.Inactive && s.olderThan(rules.Takeover)) {
		return s
	}
	return d.newRatchetLocked(remote)
}

// olderThan reports whether s is older than age. It is also true for a session without a reply.
func (s *ratchet) olderThan(age time.Duration) bool { return time.Since(s.created) > age }

// addLocked uses s for sending. If the current session with the same key is not old enough, it
// stays in use and s only receives (i2pd Garlic.cpp, AddECIESx25519Session).
func (d *destination) addLocked(s *ratchet) {
	if old := d.sessions[s.remote]; old != nil && old != s {
		if !old.olderThan(d.profile().Ratchet.Takeover) {
			return
		}
		old.terminated = true
	}
	d.sessions[s.remote] = s
}

// currentPath returns the current lease, or nil if it has been used for long enough.
func (s *ratchet) currentPath() *peerLease {
	rules := &s.owner.profile().Leases
	lease := s.path.lease
	switch {
	case lease == nil:
	case time.Now().After(lease.end.Add(rules.PastEnd)),
		rules.Keep > 0 && time.Since(s.path.chosenAt) > rules.Keep,
		rules.KeepMessages > 0 && s.path.messagesSent >= rules.KeepMessages:
		s.path = path{}
	default:
		s.path.messagesSent++
	}
	return s.path.lease
}

// ackTimedOut reports, once, that acknowledgements are missing (i2pd
// ECIESX25519AEADRatchetSession.cpp, CleanupUnconfirmedTags).
func (s *ratchet) ackTimedOut() bool {
	if s.pendingAckNumber == 0 || s.ackAttempts <= s.owner.profile().Ratchet.AckAttempts {
		return false
	}
	s.pendingAckNumber = 0
	s.ackAttempts = 0
	return true
}

// onAck handles an acknowledgement.
func (s *ratchet) onAck(number uint32) {
	alwaysBundled := s.leaseSetMsg != 0 && s.owner.profile().Ratchet.BundlesUntilThen
	if number == s.leaseSetMsg || (alwaysBundled && number > s.leaseSetMsg) {
		s.leaseSetMsg = 0
		if s.leaseSetState == leaseSetSubmitted {
			s.leaseSetState = leaseSetUpToDate
		}
	}
	if number == s.pendingAckNumber {
		s.pendingAckNumber = 0
		s.ackAttempts = 0
	}
}

// cleanUpLaterLocked removes expired sessions at regular intervals.
func (d *destination) cleanUpLaterLocked() {
	rules := &d.profile().Ratchet
	d.afterLocked(rules.Cleanup+between(d.rng, rules.CleanupJitter), func() {
		d.cleanUpLocked()
		d.cleanUpLaterLocked()
	})
}

func (d *destination) cleanUpLocked() {
	for key, s := range d.sessions {
		if s.expired() {
			s.terminated = true
			delete(d.sessions, key)
		}
	}
	for id, s := range d.tags {
		unreplied := s.state == ratchetNewSent && time.Since(s.lastSent) > d.profile().Ratchet.Unreplied
		if s.terminated || unreplied {
			delete(d.tags, id)
		}
	}
	maps.DeleteFunc(d.lastUsed, func(_ i2p.Hash, s *ratchet) bool { return s.terminated })
	d.cleanUpPinnedLocked()
	d.cleanUpStreamsLocked()
	maps.DeleteFunc(d.leaseSets, func(_ i2p.Hash, remote *peerLeaseSet) bool {
		return time.Now().After(remote.expires.Add(d.profile().Leases.Outlives))
	})
}

// expired does the checks of i2pd's CheckExpired.
func (s *ratchet) expired() bool {
	rules := &s.owner.profile().Ratchet
	if rules.Establish > 0 && s.state == ratchetReplied && s.olderThan(rules.Establish) {
		return true
	}
	return time.Since(s.lastReceived) > rules.Idle && time.Since(s.lastSent) > rules.IdleSending
}

// sessionForLocked returns the session for sending: the one that the client has pinned, or else the
// one for the key of the newest LeaseSet. A session that is waiting for its reply is not reused, so
// each message until then starts another session (i2pd Datagram.cpp,
// DatagramSession::GetSharedRoutingPath; Streaming.cpp, SendPackets).
func (d *destination) sessionForLocked(remote *peerLeaseSet) *ratchet {
	s := d.pinnedSessions[remote.hash]
	if s != nil && !s.terminated && s.state != ratchetNewSent {
		return s
	}
	s = d.ratchetForLocked(remote)
	if d.pinnedSessions != nil {
		d.pinnedSessions[remote.hash] = s
	}
	return s
}

// cleanUpPinnedLocked removes terminated and expired pinned sessions. A session that was never the
// current one for its key is not terminated by others; it expires when it is idle (i2pd Datagram.h,
// DATAGRAM_SESSION_MAX_IDLE, which is about the same time).
func (d *destination) cleanUpPinnedLocked() {
	maps.DeleteFunc(d.pinnedSessions, func(_ i2p.Hash, s *ratchet) bool { return s.terminated || s.expired() })
}

// silenceTimedOut reports whether a pinned session abandons its lease because nothing was received.
func (s *ratchet) silenceTimedOut() bool {
	rules := &s.owner.profile().Kept
	return s.owner.pinnedSessions != nil && rules.Silence > 0 && time.Since(s.lastReceived) > rules.Silence
}

// ackInterval returns how often s asks for an acknowledgement.
func (s *ratchet) ackInterval() time.Duration {
	profile := s.owner.profile()
	if s.owner.pinnedSessions == nil {
		return profile.Ratchet.AckInterval
	}
	return cmp.Or(profile.Kept.AckInterval, profile.Ratchet.AckInterval)
}

// A peerLeaseSet is a destination's copy of another's LeaseSet.
type peerLeaseSet struct {
	hash      i2p.Hash
	raw       []byte
	published time.Time
	expires   time.Time // the latest expiry of the LeaseSet and its leases
	static    staticKey
	hybrid    bool // it has a key of encryption types 5 to 7
	leases    []*peerLease
}

// A peerLease is a lease of a peer's LeaseSet. It outlives the LeaseSet while a path uses it, and
// its end is then zero (i2pd LeaseSet.cpp, UpdateLeasesEnd).
type peerLease struct {
	key tunnelKey
	end time.Time
}

// findLeaseSetLocked returns the known LeaseSet of hash, and looks it up again if it expires soon
// (i2pd Destination.cpp, FindLeaseSet).
func (d *destination) findLeaseSetLocked(hash i2p.Hash) *peerLeaseSet {
	remote := d.leaseSets[hash]
	if remote == nil {
		return nil
	}
	remaining := time.Until(remote.expires)
	if remaining < -d.profile().Leases.Outlives || len(remote.leases) == 0 {
		delete(d.leaseSets, hash)
		return nil
	}
	if remaining <= d.profile().Leases.Soon {
		d.lookupLocked(hash, nil)
	}
	return remote
}

// storeLeaseSetLocked stores a LeaseSet from the netDB or from a message on session from. Only
// a LeaseSet with a later date replaces a known one (i2pd Destination.cpp,
// HandleDatabaseStoreMessage).
func (d *destination) storeLeaseSetLocked(raw []byte, from *ratchet) {
	ls, _, err := i2p.ParseLeaseSet2(raw)
	if err != nil || ls.Destination == d.dest {
		return
	}
	hash := ls.Destination.Hash()
	known := d.leaseSets[hash]
	if known != nil && !ls.Published.After(known.published) {
		return
	}
	static, ok := staticKeyOf(ls, d.profile().Ratchet.Hybrid)
	if _, err := checkLeaseSet(raw); err != nil || !ok {
		delete(d.leaseSets, hash)
		return
	}
	if known == nil {
		if from != nil && d.profile().Ratchet.ChecksBundledKey && from.remote != static {
			return
		}
		known = &peerLeaseSet{hash: hash}
		d.leaseSets[hash] = known
	}
	known.update(raw, ls, static, d.profile().Leases.Grace)
}

// update replaces the LeaseSet. Leases that are in both keep their pointers, so that paths keep
// using them; the others expire.
func (r *peerLeaseSet) update(raw []byte, ls *i2p.LeaseSet2, static staticKey, grace time.Duration) {
	r.raw = raw
	r.published = ls.Published
	r.expires = ls.Expires
	r.static = static
	r.hybrid = listsHybrid(ls)
	old := map[tunnelKey]*peerLease{}
	for _, lease := range r.leases {
		old[lease.key] = lease
	}
	r.leases = nil
	for _, l := range ls.Leases {
		if time.Now().After(l.End.Add(grace)) {
			continue
		}
		key := tunnelKey{l.Gateway, l.Tunnel}
		lease := old[key]
		if lease == nil {
			lease = &peerLease{key: key}
		}
		delete(old, key)
		lease.end = l.End
		r.leases = append(r.leases, lease)
		if l.End.After(r.expires) {
			r.expires = l.End
		}
	}
	for _, lease := range old {
		lease.end = time.Time{}
	}
}

// chooseLeaseLocked returns a random lease, or nil if all have expired. If all are about to expire,
// it returns any of them (i2pd I2CP.cpp, SendMsg).
func (d *destination) chooseLeaseLocked(remote *peerLeaseSet) *peerLease {
	rules := &d.profile().Leases
	leases := remote.endingAfter(time.Now().Add(rules.NearEnd - rules.PastEnd))
	if len(leases) == 0 {
		if rules.NearLooksUp {
			d.lookupLocked(remote.hash, nil)
		}
		leases = remote.endingAfter(time.Now().Add(-rules.Grace))
	}
	if len(leases) == 0 {
		return nil
	}
	return leases[d.rng.IntN(len(leases))]
}

func (r *peerLeaseSet) endingAfter(t time.Time) []*peerLease {
	var leases []*peerLease
	for _, lease := range r.leases {
		if lease.end.After(t) {
			leases = append(leases, lease)
		}
	}
	return leases
}

// TakeoverAge is the age from which stock routers replace a session by a new one with the same
// key (RatchetRules.Takeover, the same in all Profiles).
const TakeoverAge = 2 * minute

// AgeSessions makes all ratchet sessions older, as if they had been in use for longer, so that
// a test of old sessions need not wait. Nothing else ages.
func (n *Network) AgeSessions(by time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	aged := map[*ratchet]bool{}
	for _, r := range n.routers {
		for _, d := range r.dests {
			for s := range d.ratchetsLocked() {
				if !aged[s] && !s.created.IsZero() {
					aged[s] = true
					s.created = s.created.Add(-by)
				}
			}
		}
	}
}

// ratchetsLocked returns all sessions that d knows.
func (d *destination) ratchetsLocked() map[*ratchet]bool {
	all := map[*ratchet]bool{}
	for _, s := range d.sessions {
		all[s] = true
	}
	for _, s := range d.tags {
		all[s] = true
	}
	for _, s := range d.pinnedSessions {
		all[s] = true
	}
	for _, s := range d.streams {
		if s.session != nil {
			all[s.session] = true
		}
	}
	return all
}

// SessionAge returns the age of the youngest session that the Remote's streams with a Destination
// use, or will use for their next packet. It returns false if there is no such session, or if none
// has been answered.
func (r *Remote) SessionAge(to i2p.Hash) (age time.Duration, ok bool) {
	r.net.mu.Lock()
	defer r.net.mu.Unlock()
	s := r.youngestLocked(to)
	if s == nil {
		return 0, false
	}
	return time.Since(s.created), true
}

// SessionLost reports whether no router can decrypt messages on the session of SessionAge: the
// router that knew it is down, hangs, or has forgotten it.
func (r *Remote) SessionLost(to i2p.Hash) bool {
	r.net.mu.Lock()
	defer r.net.mu.Unlock()
	s := r.youngestLocked(to)
	if s == nil {
		return false
	}
	for _, router := range r.net.routers {
		if d := router.dests[to]; d != nil && router.state == routerUp && d.tags[s.id] != nil {
			return false
		}
	}
	return true
}

// youngestLocked returns the session of SessionAge, or nil.
func (r *Remote) youngestLocked(to i2p.Hash) (youngest *ratchet) {
	if r.dest == nil {
		return nil
	}
	for _, s := range r.dest.streams {
		session := s.session
		if s.to != to || session == nil {
			continue
		}
		if session.terminated && s.leaseSet != nil {
			session = r.dest.sessions[s.leaseSet.static]
		}
		if session == nil || session.created.IsZero() {
			continue
		}
		if youngest == nil || session.created.After(youngest.created) {
			youngest = session
		}
	}
	return youngest
}
