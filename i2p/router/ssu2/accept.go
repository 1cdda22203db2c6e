package ssu2

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/noise"
	"github.com/onelease/onelease/i2p/router/internal/traits"
	"github.com/onelease/onelease/i2p/router/transport"
	"github.com/onelease/onelease/internal/lru"
	"github.com/onelease/onelease/internal/rate"
)

const (
	// Limits on incoming sessions, including those in the handshake. A site is an IPv4 address or an
	// IPv6 /64, and a network a /16 or /32.
	maxIncoming   = 2000
	maxPerNetwork = 64
	maxPerSite    = 16
	// maxHandshakes applies to each direction. When it is reached, an incoming handshake that is
	// older than slowHandshakeTimeout is aborted to make room for a new one.
	maxHandshakes        = 200
	slowHandshakeTimeout = 2 * time.Second
	// Key exchanges per second, in total and per network.
	handshakeRate        = 200
	networkHandshakeRate = 8

	handshakeTimeout = 15 * time.Second
	maxSkew          = time.Minute
	maxInfoAge       = 90 * time.Minute
	maxInfoFuture    = 2 * time.Minute

	// A Retry token is valid in its own epoch and the next.
	tokenEpoch       = 9 * time.Second
	newTokenLifetime = 52 * time.Minute
)

// perSecond returns a limit that allows a burst of four seconds' worth of events.
func perSecond(events float64) rate.Limit { return rate.PerSecond(events, 4*time.Second) }

// A token proves that its holder receives packets at an address.
type token struct {
	value   uint64
	expires time.Time
}

// A listener holds the state for accepting sessions.
type listener struct {
	secret  key
	issued  lru.Cache[netip.AddrPort, token] // tokens sent in New Token blocks; each is valid once
	replays lru.Cache[uint64, struct{}]      // ephemeral keys
	pending map[uint64]*inbound
	total   int
	counts  map[netip.Prefix]int // by site and by network
	rate    rate.Bucket
	rates   lru.Cache[netip.Prefix, rate.Bucket]
}

// An inbound is a handshake that waits for Session Confirmed.
type inbound struct {
	*handshake
	id, peerID    uint64
	from          netip.AddrPort
	deadline      time.Time
	skew          time.Duration
	tag           uint32
	requestTag    [noise.TagSize]byte // recognizes a retransmitted Session Request
	createdPacket []byte
	retransmits   int
	confirmKey    *key
	fragments     [15][]byte
}

func newListener() listener {
	l := listener{pending: map[uint64]*inbound{}, counts: map[netip.Prefix]int{}}
	l.replays.Size = 1 << 13 // more than handshakeRate admits while a token is valid
	rand.Read(l.secret[:])
	return l
}

// retryToken returns the Retry token for an address. It is derived rather than stored, so that
// requests from forged addresses take no memory.
func (l *listener) retryToken(from netip.AddrPort, now time.Time) uint64 {
	mac, _ := noise.HKDF(l.secret[:], be.AppendUint64(endpointBytes(from), uint64(now.UnixNano()/int64(tokenEpoch))), "")
	return max(be.Uint64(mac[:]), 1)
}

func (l *listener) validToken(value uint64, from netip.AddrPort, now time.Time) bool {
	issued, _ := l.issued.Get(from)
	return (value == issued.value && now.Before(issued.expires)) ||
		value == l.retryToken(from, now) || value == l.retryToken(from, now.Add(-tokenEpoch))
}

func (l *listener) count(from netip.AddrPort, n int) {
	l.total += n
	for _, prefix := range []netip.Prefix{transport.Site(from.Addr()), traits.Network(from.Addr())} {
		l.counts[prefix] += n
		if l.counts[prefix] == 0 {
			delete(l.counts, prefix)
		}
	}
}

func (t *Transport) hasRoomLocked(from netip.AddrPort) bool {
	l := &t.listener
	ip := from.Addr()
	return l.total < maxIncoming && (t.cfg.Private || (l.counts[transport.Site(ip)] < maxPerSite && l.counts[traits.Network(ip)] < maxPerNetwork))
}

// allowExchangeLocked reports whether a validated address may cause another key exchange.
func (t *Transport) allowExchangeLocked(from netip.AddrPort, now time.Time) bool {
	l := &t.listener
	network := traits.Network(from.Addr())
	bucket, _ := l.rates.Get(network)
	ok := t.cfg.Private || bucket.Allow(now, perSecond(networkHandshakeRate))
	l.rates.Put(network, bucket)
	return ok && l.rate.Allow(now, perSecond(handshakeRate))
}

// admitLocked removes stale handshakes, and reports whether there is room for another.
func (t *Transport) admitLocked(from netip.AddrPort, now time.Time) bool {
	l := &t.listener
	for _, in := range l.pending {
		if left := in.deadline.Sub(now); left <= 0 || (len(l.pending) >= maxHandshakes && left < handshakeTimeout-slowHandshakeTimeout) {
			t.abortLocked(in)
		}
	}
	return len(l.pending) < maxHandshakes && t.hasRoomLocked(from)
}

func (t *Transport) abortLocked(in *inbound) {
	delete(t.listener.pending, in.id)
	t.listener.count(in.from, -1)
	t.stats.FailedIn++
}

// retryLocked replies to a request of the given size with a token, or with the reason for a
// refusal. Padding never makes the reply longer than the request.
func (t *Transport) retryLocked(request header, size int, to netip.AddrPort, refusal byte, now time.Time) {
	h := newLongHeader(typeRetry, t.cfg.Network, request.source, request.dest, 0)
	payload := timeAndAddress(to)
	if refusal == reasonNormal {
		h.token = t.listener.retryToken(to, now)
	} else {
		payload = appendTermination(payload, 0, refusal)
		t.stats.Refused++
	}
	t.postLocked(to, sealIntro(h, &t.cfg.Keys.Intro, pad(payload, size-longHeader-noise.TagSize)))
}

func (t *Transport) tokenRequestLocked(h header, p []byte, from netip.AddrPort, now time.Time) bool {
	payload, ok := openIntro(h, &t.cfg.Keys.Intro, p)
	if _, dated := payload.skew(); !ok || !dated {
		return false
	}
	t.retryLocked(h, len(p), from, reasonNormal, now) // a refusal is longer than the request, so it is sent only to a validated address
	return true
}

// requestLocked handles Session Request. The token is checked before any key exchange.
func (t *Transport) requestLocked(h header, p []byte, from netip.AddrPort, now time.Time) bool {
	l := &t.listener
	if !l.validToken(h.token, from, now) {
		t.retryLocked(h, len(p), from, reasonNormal, now)
		return true
	}
	ephemeral := be.Uint64(p[longHeader:])
	if _, replayed := l.replays.Get(ephemeral); replayed || h.source == h.dest {
		return false
	}
	if !t.allowExchangeLocked(from, now) {
		t.stats.Refused++
		return true
	}
	hs := newHandshake(t.cfg.Keys.Static.PublicKey().Bytes())
	payload, err := hs.openHello(p, t.cfg.Keys.Static)
	skew, dated := payload.skew()
	switch {
	case err != nil || !dated:
		return false
	case skew.Abs() > maxSkew:
		t.retryLocked(h, len(p), from, reasonClock, now)
		return true
	case !t.admitLocked(from, now):
		t.retryLocked(h, len(p), from, reasonLimits, now)
		return true
	}

	in := &inbound{
		handshake:  hs,
		id:         h.dest,
		peerID:     h.source,
		from:       from,
		deadline:   now.Add(handshakeTimeout),
		skew:       skew,
		requestTag: tagOf(p),
	}
	reply := timeAndAddress(from)
	if payload.find(blockTagRequest, 0) != nil {
		in.tag = t.newTagLocked(FamilyOf(from))
		if in.tag != 0 {
			reply = appendBlock(reply, blockTag, be.AppendUint32(nil, in.tag))
		}
	}
	next := token{randomID(), now.Add(newTokenLifetime)}
	reply = appendBlock(reply, blockNewToken, be.AppendUint64(appendTime(nil, next.expires), next.value))
	k2 := hs.headerKey(labelCreated)
	created, err := hs.sealHello(newLongHeader(typeCreated, t.cfg.Network, h.source, h.dest, 0), hs.remote, pad(reply, maxPayload))
	if err != nil {
		return false
	}
	in.createdPacket = protect(created, &t.cfg.Keys.Intro, k2)
	in.confirmKey = hs.headerKey(labelConfirmed)
	l.replays.Put(ephemeral, struct{}{})
	l.issued.Put(from, next)
	l.pending[in.id] = in
	l.count(from, 1)
	t.postLocked(from, in.createdPacket)
	return true
}

// confirmLocked handles a packet of a pending handshake. A forged packet cannot abort the
// handshake.
func (t *Transport) confirmLocked(in *inbound, p []byte, now time.Time) bool {
	if tagOf(p) == in.requestTag && in.retransmits < maxRetransmits {
		in.retransmits++
		t.postLocked(in.from, in.createdPacket)
		return true
	}
	h := unprotectShort(p, in.id, in.confirmKey)
	number, count := h.flags>>4, h.flags&15
	if h.kind != typeConfirmed || h.number != 0 || number >= count {
		return false
	}
	if number > 0 {
		p = p[shortHeader:]
	}
	in.fragments[number] = slices.Clone(p)
	if slices.ContainsFunc(in.fragments[:count], func(f []byte) bool { return f == nil }) {
		return true
	}
	if !t.allowExchangeLocked(in.from, now) {
		t.stats.Refused++
		return true
	}
	static, payload, err := in.openConfirmed(slices.Concat(in.fragments[:count]...))
	if err != nil {
		return false
	}
	ri, a, err := t.identify(payload, static, in.from)
	if err != nil {
		t.abortLocked(in)
		t.callLocked(func() { t.cfg.Logger.Debug("SSU2 handshake failed", "err", err) })
		return true
	}

	delete(t.listener.pending, in.id)
	s := t.newSessionLocked(ri, a, in.from, in.id, in.peerID, now)
	s.rx, s.tx = in.split()
	s.incoming = true
	s.confirmedTag = tagOf(p)
	s.history.add(0)
	s.establish()
	s.grantTag(in.tag)
	t.stats.Accepted++
	t.callLocked(func() {
		t.cfg.Learned(ri)
		t.cfg.Skew(ri.Hash(), in.skew)
	})
	// i2pd acknowledges packet 0 even if it was lost, so that packet carries only the ACK.
	s.transmit(s.remote, 0, pad(s.appendAck(nil, maxPayload), maxPayload))
	s.peer.forward(t.cfg.Info(), nil) // the peer may have dialed with an old RouterInfo
	s.handleBlocks(payload[blockHeader+int(be.Uint16(payload[1:])):], in.from, now)
	return true
}

// identify checks the RouterInfo that starts Session Confirmed against the handshake.
func (t *Transport) identify(payload blocks, static []byte, from netip.AddrPort) (*i2p.RouterInfo, *address, error) {
	if len(payload) == 0 || payload[0] != blockRouterInfo {
		return nil, nil, errInfoBlock
	}
	ri, err := parseInfo(payload.find(blockRouterInfo, 0))
	if err == nil {
		err = t.verify(ri)
	}
	if err != nil {
		return nil, nil, err
	}
	switch a, age := addressOf(ri, FamilyOf(from)), time.Since(ri.Published); {
	case age > maxInfoAge || age < -maxInfoFuture:
		return nil, nil, fmt.Errorf("the peer's RouterInfo is %v old", age)
	case a == nil || !bytes.Equal(a.static[:], static):
		return nil, nil, errors.New("the RouterInfo has a different static key")
	case a.host.IsValid() && !sameSite(a.host, from):
		return nil, nil, errors.New("the peer connects from an address that it does not publish")
	default:
		return ri, a, nil
	}
}

// verify checks that a RouterInfo is signed, and belongs to another router in our network.
func (t *Transport) verify(ri *i2p.RouterInfo) error {
	if ri.Options["netId"] != strconv.Itoa(int(t.cfg.Network)) || ri.Hash() == t.hash {
		return errors.New("the RouterInfo is ours, or belongs to another network")
	}
	return ri.Verify()
}

func sameSite(a, b netip.AddrPort) bool { return transport.Site(a.Addr()) == transport.Site(b.Addr()) }
