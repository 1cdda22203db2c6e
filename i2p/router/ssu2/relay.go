package ssu2

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/internal/stagger"
)

// An introduction connects Alice to Charlie, who is firewalled and keeps a session with Bob:
//
//	Alice                 Bob                  Charlie
//	  | -- Relay Request -> | -- Relay Intro ---> |
//	  | <- Relay Response - | <- Relay Response - |
//	  | <--------------- Hole Punch ------------- |
//	  | ------------- Session Request ----------> |

// Result codes of introductions and peer tests. Codes of 64 and above are sent by Charlie.
const (
	codeAccepted         = 0
	codeBobRefuses       = 1
	codeNoCharlie        = 2 // peer tests only
	codeBobSignature     = 4
	codeUnknownTag       = 5 // introductions only
	codeBadAddress       = 65
	codeCharlieSignature = 67
	codeConnected        = 68
	codeUnknownAlice     = 70
)

const (
	// maxTags bounds the routers that we are an introducer for.
	maxTags = 200
	// punchDelay is how long Alice waits for the Hole Punch after the response. Only the punch shows
	// Charlie's port behind a symmetric NAT, but her own firewall may drop it.
	punchDelay = 200 * time.Millisecond
)

var errNoExternal = errors.New("our external address is not known")

// An invitation holds the address and token with which to dial Charlie.
type invitation struct {
	endpoint netip.AddrPort
	token    uint64
}

// introduce asks Charlie's introducers in turn, starting with those that we are connected to.
func (t *Transport) introduce(ctx context.Context, charlie *i2p.RouterInfo, a *address) (invitation, error) {
	var order []Introducer
	for _, i := range rand.Perm(len(a.introducers)) {
		if _, connected := t.Remote(a.introducers[i].Router); connected {
			order = slices.Insert(order, 0, a.introducers[i])
		} else {
			order = append(order, a.introducers[i])
		}
	}
	return stagger.First(ctx, routeDelay, order, func(ctx context.Context, in Introducer) (invitation, error) {
		bob, err := t.connectIntroducer(ctx, in.Router)
		if err != nil {
			return invitation{}, err
		}
		return t.requestRelay(ctx, bob, in.Tag, charlie, a.family)
	})
}

// partyOf returns the current session with a router, if there is one.
func (t *Transport) partyOf(router i2p.Hash) (party, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p := t.peers[router]; p != nil {
		return p.current.party(), true
	}
	return party{}, false
}

func (t *Transport) connectIntroducer(ctx context.Context, router i2p.Hash) (party, error) {
	if bob, connected := t.partyOf(router); connected {
		return bob, nil
	}
	ri, err := t.cfg.Find(ctx, router)
	if err != nil {
		return party{}, err
	}
	// An introducer must have an open port, or introductions could nest indefinitely.
	return t.connect(ctx, ri, slices.DeleteFunc(t.routes(ri), func(a *address) bool { return !t.usable(a.host) }))
}

// requestRelay performs Alice's part of an introduction.
func (t *Transport) requestRelay(ctx context.Context, bob party, tag uint32, charlie *i2p.RouterInfo, f Family) (in invitation, err error) {
	localAddr := t.endpoint(f, bob)
	if !localAddr.IsValid() {
		return in, errNoExternal
	}
	nonce := uint32(randomID())
	responses, cancel := t.expect(nonceID(nonce), blockRelayResponse, bob.hash)
	defer cancel()
	fields := relayRequest.fields(nonce, localAddr)
	be.PutUint32(fields[4:], tag)
	bob.send(nil, appendBlock(nil, blockRelayRequest, []byte{0}, relayRequest.sign(t.cfg.Router, fields, bob.hash, charlie.Hash())))

	var refusal error
	punched := false
	accept := func(a exchangeResponse) bool {
		if !a.from.IsValid() && a.data[1] != codeAccepted {
			refusal = fmt.Errorf("refused with code %d", a.data[1])
			return true
		}
		s, ok := relayResponse.parse(a.data, 2)
		if !ok || s.nonce != nonce || !t.targetable(s.endpoint) || FamilyOf(s.endpoint) != f || !relayResponse.verify(s, charlie, bob.hash) {
			return false
		}
		in = invitation{s.endpoint, be.Uint64(s.trailer[len(s.trailer)-8:])}
		if punched = a.from.Addr() == s.endpoint.Addr(); punched {
			in.endpoint = a.from
		}
		return true
	}
	if err := receiveWithin(ctx, exchangeTimeout, responses, accept); err != nil || refusal != nil {
		return in, errors.Join(err, refusal)
	}
	if !punched {
		_ = receiveWithin(ctx, punchDelay, responses, func(a exchangeResponse) bool { return accept(a) && punched })
	}
	return in, nil
}

func (s *session) handleRelay(kind byte, data []byte) bool {
	t := s.t
	switch kind {
	case blockRelayRequest:
		request, ok := relayRequest.parse(data, 1)
		return ok && s.serve(request.nonce, &t.counters.Relayed, func(alice party) bool { return t.relay(alice, request) })
	case blockRelayIntro:
		// The response reveals our address, so only an introducer that we chose may send the
		// request.
		request, ok := relayRequest.parse(data, 1+i2p.HashSize)
		chosen := time.Now().Before(s.introducerUntil) || (s.peer.previous != nil && time.Now().Before(s.peer.previous.introducerUntil))
		return ok && chosen && s.serve(request.nonce, nil, func(bob party) bool { return t.invite(bob, i2p.Hash(data[1:]), request) })
	}
	return len(data) >= 6 && s.deliverResponse(kind, be.Uint32(data[2:]), data)
}

// responseBlock returns a Relay Response. A refusal has no invitation.
func (t *Transport) responseBlock(code byte, nonce uint32, bob i2p.Hash, in invitation) []byte {
	signed := relayResponse.sign(t.cfg.Router, relayResponse.fields(nonce, in.endpoint), bob)
	if code == codeAccepted {
		signed = be.AppendUint64(signed, in.token)
	}
	return appendBlock(nil, blockRelayResponse, []byte{0, code}, signed)
}

// relay performs Bob's part of an introduction.
func (t *Transport) relay(alice party, request statement) bool {
	refuse := func(code byte) bool {
		alice.send(nil, t.responseBlock(code, request.nonce, t.hash, invitation{}))
		return false
	}
	var charlie party
	t.mu.Lock()
	if s := t.helper.tags[be.Uint32(request.fields[4:])]; s != nil {
		charlie = s.party()
	}
	t.mu.Unlock()
	switch {
	case charlie.info == nil:
		return refuse(codeUnknownTag)
	case !request.endpoint.IsValid(), FamilyOf(request.endpoint) == FamilyOf(alice.remote) && !sameSite(request.endpoint, alice.remote):
		return refuse(codeBobRefuses)
	case !relayRequest.verify(request, alice.info, t.hash, charlie.hash):
		return refuse(codeBobSignature)
	}
	responses, cancel := t.expect(nonceID(request.nonce), blockRelayResponse, charlie.hash)
	defer cancel()
	charlie.send(alice.info, appendBlock(nil, blockRelayIntro, []byte{0}, alice.hash[:], request.fields, request.trailer))
	return receiveWithin(t.ctx, exchangeTimeout, responses, func(a exchangeResponse) bool {
		if a.from.IsValid() {
			return false
		}
		alice.send(nil, appendBlock(nil, blockRelayResponse, a.data))
		return true
	}) == nil
}

// invite performs Charlie's part of an introduction.
func (t *Transport) invite(bob party, router i2p.Hash, request statement) bool {
	refuse := func(code byte) bool {
		bob.send(nil, t.responseBlock(code, request.nonce, bob.hash, invitation{}))
		return false
	}
	alice := bob.takeInfo(t.ctx, router)
	if alice == nil {
		return refuse(codeUnknownAlice)
	}
	if !relayRequest.verify(request, alice, bob.hash, t.hash) {
		return refuse(codeCharlieSignature)
	}
	to := request.endpoint
	f := FamilyOf(request.endpoint)
	a := addressOf(alice, f)
	localAddr := t.endpoint(f, bob)
	if a == nil || !localAddr.IsValid() || !t.targetable(to) {
		return refuse(codeBadAddress)
	}
	// Bob sees this token, so unlike a Retry token it does not prove Alice's address. It is valid
	// once.
	invited := token{randomID(), time.Now().Add(handshakeTimeout)}
	t.mu.Lock()
	t.listener.issued.Put(to, invited)
	t.mu.Unlock()
	response := t.responseBlock(codeAccepted, request.nonce, bob.hash, invitation{localAddr, invited.value})
	id := nonceID(request.nonce)
	t.post(to, sealIntro(newLongHeader(typeHolePunch, t.cfg.Network, id, ^id, randomID()), &a.intro, pad(append(timeAndAddress(to), response...), maxPayload)))
	bob.send(nil, response)
	return true
}

// newTagLocked returns a relay tag, or 0 if we cannot be an introducer.
func (t *Transport) newTagLocked(f Family) uint32 {
	if own := t.localAddress(f); own == nil || !own.offersIntroductions || len(t.helper.tags) >= maxTags {
		return 0
	}
	return uint32(randomID())
}

func (s *session) grantTag(tag uint32) {
	if tag != 0 && s.t.helper.tags[tag] == nil {
		s.tag = tag
		s.t.helper.tags[tag] = s
	}
}

func (s *session) handleTagRequest() bool {
	if s.incoming && s.tag == 0 {
		s.grantTag(s.t.newTagLocked(s.addr.family))
	}
	if !s.incoming || s.tag == 0 {
		return false
	}
	s.peer.sendControl(appendBlock(nil, blockTag, be.AppendUint32(nil, s.tag)))
	return true
}
