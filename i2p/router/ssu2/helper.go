package ssu2

import (
	"context"
	"crypto/ed25519"
	"net/netip"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/internal/lru"
	"github.com/onelease/onelease/internal/rate"
	"github.com/onelease/onelease/internal/retry"
)

// This file contains the code shared by introductions and peer tests.

const (
	// peerRequestRate limits the control blocks from one peer, and helpRate the requests that we serve
	// for all peers together, per second.
	peerRequestRate = 16
	helpRate        = 50
	// maxForwarded is how many RouterInfos of third parties are kept per peer.
	maxForwarded = 8
	// exchangeTimeout is how long Alice and Bob wait for Charlie's response.
	exchangeTimeout = 6 * time.Second
	// minPort prevents requests from directing our packets at system services.
	minPort = 1024
)

// A helperState holds the state for serving other routers as Bob or Charlie.
type helperState struct {
	tags   map[uint32]*session
	served lru.Cache[uint32, struct{}] // nonces of requests that were already served
	rate   rate.Bucket
}

// An exchange collects the responses of one introduction or peer test.
type exchange struct {
	kind      byte     // type of the expected blocks
	via       i2p.Hash // the only peer that may respond within a session
	responses chan exchangeResponse
}

// An exchangeResponse is a block that was received for an exchange.
type exchangeResponse struct {
	data []byte
	from netip.AddrPort // zero if it came within a session
}

// expect collects the responses with the given connection ID until cancel is called. If the ID is
// already in use, the channel receives nothing.
func (t *Transport) expect(id uint64, kind byte, via i2p.Hash) (responses <-chan exchangeResponse, cancel func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.exchanges[id] != nil {
		return nil, func() {}
	}
	e := &exchange{kind, via, make(chan exchangeResponse, 8)}
	t.exchanges[id] = e
	return e.responses, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.exchanges, id)
	}
}

// handleDirectLocked handles Hole Punch and Peer Test packets.
func (t *Transport) handleDirectLocked(h header, p []byte, from netip.AddrPort) bool {
	e := t.exchanges[h.dest]
	if e == nil {
		return false
	}
	payload, _ := openIntro(h, &t.cfg.Keys.Intro, p)
	data := payload.find(e.kind, 0)
	return data != nil && offer(e.responses, exchangeResponse{data, from})
}

// deliverResponse passes a block to the exchange that waits for it.
func (s *session) deliverResponse(kind byte, nonce uint32, data []byte) bool {
	e := s.t.exchanges[nonceID(nonce)]
	return e != nil && e.kind == kind && e.via == s.info.Hash() && offer(e.responses, exchangeResponse{data: data})
}

// serve handles a request in a goroutine, once per nonce. helpRate bounds the number of goroutines.
// If handle succeeds, it is counted in served, which may be nil.
func (s *session) serve(nonce uint32, served *uint64, handle func(from party) bool) bool {
	t := s.t
	from := s.party()
	if _, duplicate := t.helper.served.Get(nonce); duplicate || t.cfg.OutboundOnly || !t.helper.rate.Allow(time.Now(), perSecond(helpRate)) {
		return false
	}
	t.helper.served.Put(nonce, struct{}{})
	t.goLocked(func() {
		ok := handle(from)
		t.mu.Lock()
		defer t.mu.Unlock()
		if !ok {
			t.counters.Declined++
		} else if served != nil {
			*served++
		}
	})
	return true
}

// A party is a snapshot of a session, for use without the lock.
type party struct {
	t                *Transport
	hash             i2p.Hash
	info             *i2p.RouterInfo
	remote, observed netip.AddrPort
}

func (s *session) party() party { return party{s.t, s.info.Hash(), s.info, s.remote, s.observed} }

// send sends a block to the peer. If about is not nil, that RouterInfo is sent first.
func (p party) send(about *i2p.RouterInfo, block []byte) {
	p.t.mu.Lock()
	defer p.t.mu.Unlock()
	switch peer := p.t.peers[p.hash]; {
	case peer == nil:
		p.t.stats.Dropped++
	case about == nil:
		peer.sendControl(block)
	default:
		peer.forward(about, block)
	}
}

// forward sends a RouterInfo and then a block, in one packet if they fit.
func (p *peer) forward(ri *i2p.RouterInfo, block []byte) {
	switch info := infoBlock(ri, chunkSize-len(block)); {
	case len(info)+len(block) <= chunkSize:
		block = append(info, block...)
	case len(info) <= chunkSize:
		p.sendControl(info)
	default: // only messages can be fragmented
		m := i2np.New(i2np.TypeDatabaseStore, i2np.DatabaseStore{
			Key:  ri.Hash(),
			Type: i2p.StoreRouterInfo,
			Data: i2np.StoredRouterInfo(ri),
		}.Body())
		m.Urgent = true
		if p.queue.push(m) != nil {
			p.current.t.stats.Dropped++
		}
	}
	p.sendControl(block)
}

// handleControl handles a block that is unrelated to message delivery, and reports whether it was
// accepted.
func (s *session) handleControl(kind byte, data []byte) bool {
	data = slices.Clone(data)
	switch kind {
	case blockRouterInfo:
		return s.handleInfo(data)
	case blockTagRequest:
		return s.handleTagRequest()
	case blockPeerTest:
		return s.handleTest(data)
	}
	return s.handleRelay(kind, data)
}

// A forwardedInfo is the unverified RouterInfo of a third party, which Bob sends ahead of a request
// or a response. It never reaches the netDB, and the netDB is never consulted instead: a peer could
// plant entries or probe for them.
type forwardedInfo struct {
	router i2p.Hash
	parse  func() (*i2p.RouterInfo, error)
}

func (p *peer) addForwarded(f forwardedInfo) {
	if len(p.forwarded) == maxForwarded {
		p.forwarded = slices.Delete(p.forwarded, 0, 1)
	}
	p.forwarded = append(p.forwarded, f)
}

// noteStore keeps the RouterInfo in a DatabaseStore, which Bob uses if it does not fit into a block.
func (p *peer) noteStore(body []byte) {
	if s, err := i2np.ParseDatabaseStore(body); err == nil && s.Type == i2p.StoreRouterInfo && len(s.Data) <= i2p.MaxRouterInfo {
		s.Data = slices.Clone(s.Data)
		p.addForwarded(forwardedInfo{s.Key, s.RouterInfo})
	}
}

func (s *session) handleInfo(data []byte) bool {
	ri, err := parseInfo(data)
	switch {
	case err != nil:
		return false
	case ri.Hash() != s.info.Hash():
		s.peer.addForwarded(forwardedInfo{ri.Hash(), func() (*i2p.RouterInfo, error) { return parseInfo(data) }})
	case ri.Published.After(s.info.Published):
		if s.t.verify(ri) != nil {
			return false
		}
		s.info = ri
		if a := addressOf(ri, s.addr.family); a != nil && a.intro == s.addr.intro {
			s.addr = a
		}
		s.t.callLocked(func() { s.t.cfg.Learned(ri) })
	}
	return true
}

// takeInfo returns the verified RouterInfo that p has forwarded for a router, or nil. It waits
// briefly, since packets may be reordered. Each RouterInfo can be taken only once, so a request
// costs its sender more bytes than we send to the address in the request.
func (p party) takeInfo(ctx context.Context, router i2p.Hash) *i2p.RouterInfo {
	for range 10 {
		var found forwardedInfo
		p.t.mu.Lock()
		if peer := p.t.peers[p.hash]; peer != nil {
			if i := slices.IndexFunc(peer.forwarded, func(f forwardedInfo) bool { return f.router == router }); i >= 0 {
				found = peer.forwarded[i]
				peer.forwarded = slices.Delete(peer.forwarded, i, i+1)
			}
		}
		p.t.mu.Unlock()
		if found.parse != nil {
			if ri, err := found.parse(); err == nil && p.t.verify(ri) == nil {
				return ri
			}
		} else if !retry.Sleep(ctx, 100*time.Millisecond) {
			break
		}
	}
	return nil
}

// A statement is the signed part of a relay or peer test block: fixed fields and an endpoint.
type statement struct {
	fields   []byte // covered by the signature
	trailer  []byte // the signature, and a token in a relay response
	nonce    uint32
	time     time.Time
	endpoint netip.AddrPort
}

// A layout describes a kind of statement: its signature prologue and its field offsets.
type layout struct {
	prologue                       string
	nonce, time, version, endpoint int
}

var (
	relayRequest  = layout{"RelayRequestData", 0, 8, 12, 14} // the relay tag is at 4
	relayResponse = layout{"RelayAgreementOK", 0, 4, 8, 10}
	peerTest      = layout{"PeerTestValidate", 1, 5, 0, 10}
)

// parse reads the statement at an offset of a block.
func (l layout) parse(data []byte, offset int) (statement, bool) {
	if len(data) < offset+l.endpoint {
		return statement{}, false
	}
	b := data[offset:]
	end := l.endpoint + int(b[l.endpoint-1])
	if len(b) < end || b[l.version] != protocolVersion {
		return statement{}, false
	}
	return statement{b[:end:end], b[end:], be.Uint32(b[l.nonce:]), parseTime(b[l.time:]), parseEndpoint(b[l.endpoint:end])}, true
}

// fields returns the fields of a new statement.
func (l layout) fields(nonce uint32, endpoint netip.AddrPort) []byte {
	b := append(make([]byte, l.endpoint), endpointBytes(endpoint)...)
	be.PutUint32(b[l.nonce:], nonce)
	be.PutUint32(b[l.time:], uint32(time.Now().Unix()))
	b[l.version] = protocolVersion
	b[l.endpoint-1] = byte(len(b) - l.endpoint)
	return b
}

func (l layout) message(fields []byte, routers []i2p.Hash) []byte {
	b := []byte(l.prologue)
	for _, router := range routers {
		b = append(b, router[:]...)
	}
	return append(b, fields...)
}

// sign returns the fields and a signature that binds them to the routers.
func (l layout) sign(k *i2p.RouterKeys, fields []byte, routers ...i2p.Hash) []byte {
	return slices.Concat(fields, ed25519.Sign(k.Signing, l.message(fields, routers)))
}

// verify reports whether a statement is recent and signed.
func (l layout) verify(s statement, signer *i2p.RouterInfo, routers ...i2p.Hash) bool {
	k := signer.Identity.SigningKey()
	size := k.Type.SignatureSize()
	return time.Since(s.time).Abs() <= 2*maxSkew && len(s.trailer) >= size && k.Verify(l.message(s.fields, routers), s.trailer[:size]) == nil
}

// targetable reports whether we may send to an address that another router has supplied.
func (t *Transport) targetable(a netip.AddrPort) bool { return a.Port() >= minPort && t.usable(a) }
