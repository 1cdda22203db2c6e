package ratchet

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lib/rtt"
	"github.com/onelease/onelease/internal/protocol/noise"
)

// These times match those of stock routers. Those that wait for the remote are minimums: see
// Session.timeout.
const (
	// silence is how long a remote may say nothing before we begin anew, since
	// it may have forgotten the session; a session of that age at least.
	silence    = 90 * time.Second
	silenceAge = 2 * time.Minute
	// doubtTime is how long a remote may leave us in doubt whether it still knows our
	// numbers: until it acknowledges a message after a restart, or one of doubtful
	// messages. It is urgentTime for a message that brings a LeaseSet on purpose.
	doubtTime  = 10 * time.Second
	urgentTime = 2 * time.Second
	doubtful   = firstWindow
	// renewEvery is how often a message begins anew while there is doubt. The others
	// go as before: i2pd drops what begins anew too often.
	renewEvery = 2 * time.Second
	// sendLife is how long after our last message the remote surely knows it.
	sendLife = 8 * time.Minute
	// idleLife is how long we keep a session that nobody uses.
	idleLife = 10 * time.Minute
	// handshakeLife is how long a New Session message waits for a reply. An idle i2pd replies
	// only when it has something to send, up to 90 s later.
	handshakeLife = 2 * time.Minute
	// replyLife is how long we keep replying to one if the remote does not react.
	replyLife = 15 * time.Second
	// proposalLife is how long after a reply we may start to use the pair that it proposed.
	// proposalRetention is how long the remote may do so with ours: the reply may be delayed.
	proposalLife      = 45 * time.Second
	proposalRetention = handshakeLife + proposalLife
	// switchDelay is how long the remote must leave the current pair unused before we follow it to
	// a sibling.
	switchDelay = 2 * time.Second
	// oldLife is how long after the last message of a tag set that was replaced
	// we go on to listen for others.
	oldLife = 3 * time.Minute
	// siblingAge is how old a session is at most if a New Session message was
	// on its way before the remote knew of it.
	siblingAge = 10 * time.Second
	// confirmTime is how long a LeaseSet waits for its acknowledgement before it
	// goes along again. askEvery is how often we ask for one anyway, and askInDoubt how
	// often while doubtful messages are unacknowledged.
	confirmTime = 4 * time.Second
	askEvery    = 33 * time.Second
	askInDoubt  = time.Second
)

const (
	maxInitiators = 8
	maxHandshakes = 16 // that the remote has open at a time
	maxOthers     = 16 // siblings and retired pairs
	maxProposals  = 2*maxReplies + maxHandshakes
	maxReplies    = 24 // to one New Session message
	maxSets       = 4  // of a pair, for the remote's messages
	maxAcks       = 32
	maxAsks       = 32
	// askForKeys is after how many messages of a tag set we ask for new keys.
	askForKeys = 4096
)

// A Session is the encryption state shared with one remote. It is safe for concurrent use and stays
// valid: if the remote has forgotten or ended it, the next message starts a new handshake.
type Session struct {
	all    *Sessions
	number uint64 // in the store
	remote [keySize]byte
	suite  *suite
	// used is when a message came or went last, in Unix nanoseconds.
	used atomic.Int64
	// known is set once the remote has proved that it has the session's keys.
	known atomic.Bool

	mu        sync.Mutex
	forgotten bool   // not found by Sessions any more
	pair      *pair  // that our messages go by, nil before the first answer
	pairs     uint32 // that there were, to number them
	saver     saver
	positions []byte // as they are stored
	// superseded is set while the remote has not used pair since it began another handshake.
	superseded bool
	others     []*pair // in all other states, oldest first
	initiators []*inbound
	responders []*responder // oldest first
	rtt        rtt.Estimator
	heard      time.Time
	doubt      doubt
	renewed    time.Time // when we began anew last
	leaseSet   *i2p.LeaseSet2
	// vouched says that the remote itself named the Destination of leaseSet as its own. Anybody can
	// publish a LeaseSet with the remote's key.
	vouched bool

	asks  []ask // by the current pair
	asked time.Time
	// told is the version of our LeaseSet that the remote has, sent the one that
	// went out last.
	told, sent uint64
	sentAt     time.Time
}

// An ask is a message of ours that the remote is to acknowledge.
type ask struct {
	message  reference
	sent     time.Time
	token    uint64
	leaseSet uint64 // version of ours within it, 0 for none
}

// Options are the options of one message.
type Options struct {
	// Token, if not 0, requests an acknowledgement, which returns the token in Message.Acked. An
	// idle i2pd sends acknowledgements only together with data.
	Token uint64
	// LeaseSet bundles the local LeaseSet unless the remote has acknowledged it. Otherwise it is
	// bundled as often as stock routers do.
	LeaseSet bool
	// End tells the remote to forget the session after this message.
	End bool
	// Renew indicates that the remote may have lost the session, as after a restart. The message
	// begins a new handshake, unless one began within the last round trips.
	Renew bool
	// Padding, if not 0, is the number of bytes of padding in a message of an established session.
	Padding uint16
}

// LeaseSet returns the newest LeaseSet of the remote, nil if none is known or its offline
// signature has expired.
func (x *Session) LeaseSet() *i2p.LeaseSet2 {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.leaseSet == nil || x.leaseSet.OfflineExpired() {
		return nil
	}
	return x.leaseSet
}

// Forgotten reports whether the session expired or was evicted. Seal then starts a new one.
func (x *Session) Forgotten() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.forgotten
}

// Used returns when the last message was sent or received.
func (x *Session) Used() time.Time { return time.Unix(0, x.used.Load()) }

// KeyChanges returns how often the sending keys have changed since the session began.
func (x *Session) KeyChanges() int {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.pair == nil {
		return 0
	}
	return x.pair.out.id
}

// Told reports whether the remote has acknowledged the newest local LeaseSet.
func (x *Session) Told() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	ours := x.all.leaseSet.Load()
	return ours != nil && ours.version == x.told
}

// Ready reports whether there is a session that the remote should know. While it is false each
// message begins one, and is 100 to 1,700 bytes longer. i2pd drops those that come within 200 ms of
// another: send one and wait.
func (x *Session) Ready() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	now := time.Now()
	return x.replying(now) || x.usable(now)
}

// Owes reports whether the remote waits for a reply, an acknowledgement or a key that has not been
// sent. If no other message follows within a second or so, seal empty ones until it is false.
func (x *Session) Owes() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	now := time.Now()
	return x.unanswered(now) != nil || x.dueSibling() != nil || x.usable(now) && x.pair.due()
}

// Due is Owes, but stays true until the remote has confirmed a handshake or a change of keys.
func (x *Session) Due() bool {
	if x.Owes() {
		return true
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.replying(time.Now()) || x.pair != nil && x.pair.hearing.pending
}

// Seal appends a garlic message with the cloves to b: the data of the I2NP
// message after its length. It needs up to Overhead bytes more than the cloves'
// bodies. None of the cloves is kept.
func (x *Session) Seal(b []byte, cloves []Clove, o Options) ([]byte, error) {
	now := time.Now()
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.forgotten { // another one has taken its place, or will
		y, err := x.all.sessionOf(x.remote, x.suite)
		if err != nil {
			return nil, err
		}
		if y.leaseSet == nil {
			y.leaseSet, y.vouched = x.leaseSet, x.vouched
		}
		y.mu.Unlock()
		return y.Seal(b, cloves, o)
	}
	x.used.Store(now.UnixNano())
	for {
		if err := x.all.check(now); err != nil {
			return nil, err
		}
		var p *pair
		if len(cloves) == 0 && o == (Options{}) { // data takes only the newest handshake or the current pair
			if a := x.unanswered(now); a != nil {
				return x.sealReply(a, b, nil, o, now)
			}
			p = x.dueSibling()
		}
		if p == nil && x.replying(now) {
			return x.sealReply(x.nextResponder(now), b, cloves, o, now)
		}
		if p == nil {
			if !x.usable(now) || x.stale(now, len(cloves) > 0, o) && now.Sub(x.renewed) > x.timeout(renewEvery, 2) {
				return x.sealNewSession(b, cloves, o, now)
			}
			if err := x.askForKeys(); err != nil {
				return nil, err
			}
			p = x.pair
		}
		if ok, err := x.reserve(p); err != nil {
			return nil, err
		} else if ok {
			return x.sealExisting(p, b, cloves, o, now)
		}
	}
}

// usable reports whether there is a current pair that the remote should still know.
func (x *Session) usable(now time.Time) bool {
	p := x.pair
	switch {
	case p == nil || x.superseded || p.exhausted():
		return false
	case p.sent.IsZero():
		return !p.initiated || now.Sub(p.created) <= proposalLife
	}
	return now.Sub(p.sent) <= sendLife || now.Sub(p.heard) < silence
}

// stale reports whether the remote may have forgotten the pair, or our place in it. Silence alone
// counts only if we have data to send: an idle i2pd still reads the old pair, and after our
// handshake it would send its next requests as replies, of which with ML-KEM only the first is
// readable.
func (x *Session) stale(now time.Time, data bool, o Options) bool {
	return o.Renew || x.inDoubt(now, o.LeaseSet) ||
		data && now.Sub(x.heard) > silence && now.Sub(x.pair.created) > silenceAge
}

// A doubt is whether the remote still listens for the numbers of our messages. It cannot
// read any more of them if too many were lost in a row. Only an acknowledgement ends the
// doubt: a remote that can't read us still speaks.
type doubt struct {
	resumed bool      // since a restart, or a late reply
	count   int       // messages since the last one that was acknowledged
	since   time.Time // when the first of them went that asked for it
}

func (d *doubt) sent(asks bool, now time.Time) {
	if d.count++; asks && d.since.IsZero() {
		d.since = now
	}
}

// inDoubt reports whether an acknowledgement is overdue.
func (x *Session) inDoubt(now time.Time, urgent bool) bool {
	d := &x.doubt
	if d.since.IsZero() || !d.resumed && d.count < doubtful {
		return false
	}
	waited := now.Sub(d.since)
	return waited > x.timeout(doubtTime, 6) || urgent && waited > x.timeout(urgentTime, 4)
}

// askForKeys begins the change to the next tag set when it is time: at once if the numbers are shared
// with earlier processes.
func (x *Session) askForKeys() error {
	p := x.pair
	if p.sending.pending || p.out.share <= makersShare && p.out.number() < x.all.askForKeys {
		return nil
	}
	x.saver.state++
	part := forwardKey(p.out.id + 1)
	if part.flags&keyPresent != 0 {
		p.sending.share = x.all.shareOf(x.all.owner)
	}
	return p.sending.offer(part)
}

func (x *Session) sealExisting(p *pair, b []byte, cloves []Clove, o Options, now time.Time) ([]byte, error) {
	current := p == x.pair
	at := len(b)
	b = append(b, zeros[:tagSize]...)
	question := ask{message: refer(p.out.id, p.out.number()), sent: now, token: o.Token}
	if ours := x.all.leaseSet.Load(); current && ours != nil && ours.version != x.told &&
		(o.LeaseSet || ours.version != x.sent || now.Sub(x.sentAt) > x.timeout(confirmTime, 2)) {
		question.leaseSet = ours.version
		b = appendLeaseSet(b, ours, now)
	}
	quiet := now.Sub(x.asked)
	asks := current && (question.leaseSet != 0 || question.token != 0 || quiet > askEvery ||
		quiet > askInDoubt && (x.doubt.count >= doubtful || x.doubt.resumed))
	if asks {
		b = append(appendBlock(b, blockAckRequest, 1), 0)
	}
	for i := range cloves {
		b = appendClove(b, &cloves[i], now)
	}
	if len(p.acks) > 0 {
		b = appendAcks(b, p.acks)
	}
	if p.hearing.pending {
		b = appendNextKey(b, &p.hearing.part)
	}
	if p.sending.pending {
		b = appendNextKey(b, &p.sending.part)
	}
	if o.End {
		b = append(appendBlock(b, blockTermination, 1), 0)
	}
	if size := int(o.Padding); size > 0 {
		b = append(appendBlock(b, blockPadding, size), make([]byte, size)...)
	} else {
		b = appendPadding(b, at+tagSize)
	}
	if err := checkSize(len(b) - at); err != nil {
		return nil, err
	}
	if asks {
		x.asked, x.asks = now, appendLast(x.asks, question, maxAsks)
	}
	if question.leaseSet != 0 {
		x.sent, x.sentAt = question.leaseSet, now
	}
	p.acks, p.keyRequested = p.acks[:0], false
	p.sent = now
	if current {
		x.doubt.sent(asks, now)
	}
	key := p.out.take()
	appendTag(b[:at], key.tag)
	b = noise.Seal(b[:at+tagSize], &key.key, uint64(key.number), b[at+tagSize:], b[at:at+tagSize])
	if o.End {
		x.end()
	}
	return b, nil
}

func (x *Session) sealNewSession(b []byte, cloves []Clove, o Options, now time.Time) ([]byte, error) {
	at := len(b)
	b = append(b, make([]byte, x.suite.newSize())...)
	question := ask{sent: now, token: o.Token}
	b = appendDateTime(b, now)
	if ours := x.all.leaseSet.Load(); ours != nil {
		question.leaseSet = ours.version
		b = appendLeaseSet(b, ours, now)
	}
	for i := range cloves {
		b = appendClove(b, &cloves[i], now)
	}
	b = appendPadding(b, at+x.suite.newSize())
	if err := checkSize(len(b) - at); err != nil {
		return nil, err
	}
	b, h, err := x.suite.sealNewSession(b, at, x.all.staticKey(x.suite), x.remote[:], false)
	if err != nil {
		return nil, err
	}
	h.question, x.renewed = question, now
	in := &inbound{session: x, initiator: h, heard: now}
	in.chain, in.root = replyChain(&h.state)
	x.all.index.enter(in)
	in.listen(&x.all.index, replyTags)
	x.initiators = append(x.initiators, in)
	if len(x.initiators) > maxInitiators {
		x.initiators[0].stop(&x.all.index)
		x.initiators = slices.Delete(x.initiators, 0, 1)
	}
	return b, nil
}

// SealOnce appends an anonymous garlic message to the Destination of a LeaseSet. It belongs to no
// session and cannot be answered. Java I2P drops such messages.
func (s *Sessions) SealOnce(b []byte, to *i2p.LeaseSet2, cloves []Clove) ([]byte, error) {
	static, suite := s.choose(to)
	if suite == nil {
		return nil, ErrNoKey
	}
	at, now := len(b), time.Now()
	if err := s.check(now); err != nil {
		return nil, err
	}
	b = append(b, make([]byte, suite.newSize())...)
	b = appendDateTime(b, now)
	for i := range cloves {
		b = appendClove(b, &cloves[i], now)
	}
	b = appendPadding(b, at+suite.newSize())
	if err := checkSize(len(b) - at); err != nil {
		return nil, err
	}
	b, _, err := suite.sealNewSession(b, at, s.key, static[:], true)
	return b, err
}

func appendLeaseSet(b []byte, ours *ownLeaseSet, now time.Time) []byte {
	return appendClove(b, &Clove{Type: TypeDatabaseStore, Body: ours.store}, now)
}

func checkSize(n int) error {
	if n+noise.TagSize > maxGarlic {
		return fmt.Errorf("%w: %d bytes, routers take %d", ErrTooLong, n, maxGarlic)
	}
	return nil
}

// appendLast appends to a list that keeps its last max elements.
func appendLast[T any](list []T, value T, max int) []T {
	if len(list) == max {
		list = list[:copy(list, list[1:])]
	}
	return append(list, value)
}
