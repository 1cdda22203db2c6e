package ssu2

import (
	"math/rand/v2"
	"net/netip"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A peer test shows Alice whether an unsolicited packet, message 5, reaches her:
//
//	Alice       Bob       Charlie
//	  | --- 1 -> | --- 2 -> |
//	  | <- 4 --- | <- 3 --- |
//	  | <------- 5 -------- |
//	  | -------- 6 -------> |
//	  | <------- 7 -------- |

const (
	// unsolicitedTimeout is how long Alice waits for message 5 after message 4.
	unsolicitedTimeout = 4 * time.Second
	// pinholeLifetime is how long a firewall may admit packets from an address that we have sent to.
	pinholeLifetime = 3 * time.Minute
)

// A testMessage is a parsed Peer Test block.
type testMessage struct {
	number, code byte
	router       i2p.Hash // Alice in message 2, Charlie in message 4
	statement
}

// parseTest returns a message with number 0 if data is invalid.
func parseTest(data []byte) (m testMessage) {
	offset := 3
	if len(data) > 0 && (data[0] == 2 || data[0] == 4) {
		offset += i2p.HashSize
	}
	if s, ok := peerTest.parse(data, offset); ok {
		m = testMessage{number: data[0], code: data[1], statement: s}
		copy(m.router[:], data[3:offset])
	}
	return m
}

func testBlock(number, code byte, parts ...[]byte) []byte {
	return appendBlock(nil, blockPeerTest, append([][]byte{{number, code, 0}}, parts...)...)
}

// testPacket returns message 5, 6 or 7.
func (t *Transport) testPacket(number byte, nonce uint32, to netip.AddrPort, intro *key, signed []byte) []byte {
	id := nonceID(nonce)
	payload := timeAndAddress(to)
	switch number {
	case 5:
		payload = dateTimeBlock()
	case 6:
		id = ^id
	}
	payload = append(payload, testBlock(number, codeAccepted, signed)...)
	return sealIntro(newLongHeader(typePeerTest, t.cfg.Network, id, ^id, randomID()), intro, pad(payload, maxPayload))
}

// uncontacted reports whether we have sent nothing to ip recently, so that our firewall cannot have
// a pinhole open for it.
func (t *Transport) uncontacted(ip netip.Addr) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.sessions {
		if s.remote.Addr() == ip {
			return false
		}
	}
	last, _ := t.contacted.Get(ip)
	return time.Since(last) > pinholeLifetime
}

// test performs Alice's part of a peer test. It returns Untested if the test is inconclusive.
func (t *Transport) test(bob party, localAddr netip.AddrPort) State {
	nonce := uint32(randomID())
	responses, cancel := t.expect(nonceID(nonce), blockPeerTest, bob.hash)
	defer cancel()
	signed := peerTest.sign(t.cfg.Router, peerTest.fields(nonce, localAddr), bob.hash)
	bob.send(nil, testBlock(1, codeAccepted, signed))

	var (
		reply  testMessage    // message 4
		source netip.AddrPort // source of message 5, which may arrive before message 4
		result State
	)
	acceptMessage := func(number byte) func(exchangeResponse) bool {
		return func(a exchangeResponse) bool {
			m := parseTest(a.data)
			if m.nonce != nonce || a.from.IsValid() != (m.number > 4) {
				return false
			}
			if m.number == 4 {
				reply = m
			} else if m.number == 5 && !source.IsValid() && FamilyOf(a.from) == FamilyOf(localAddr) {
				if source = a.from; t.uncontacted(source.Addr()) {
					result = Reachable
				}
			}
			return m.number == number
		}
	}
	if receiveWithin(t.ctx, exchangeTimeout, responses, acceptMessage(4)) != nil || reply.code != codeAccepted {
		return Untested
	}
	charlie := bob.takeInfo(t.ctx, reply.router)
	if charlie == nil || !peerTest.verify(reply.statement, charlie, bob.hash, t.hash) {
		return Untested
	}
	a := addressOf(charlie, FamilyOf(localAddr))
	if a == nil {
		return Untested
	}
	if !source.IsValid() {
		_ = receiveWithin(t.ctx, unsolicitedTimeout, responses, acceptMessage(5))
	}
	if source.IsValid() {
		t.post(source, t.testPacket(6, nonce, source, &a.intro, signed))
		_ = receiveWithin(t.ctx, resendInterval, responses, acceptMessage(7))
		return result
	}
	// Silence means a firewall only if Charlie gets through once we have sent to him.
	for try := 0; try < 2 && t.targetable(a.host); try++ {
		t.post(a.host, t.testPacket(6, nonce, a.host, &a.intro, signed))
		if receiveWithin(t.ctx, 2*resendInterval, responses, acceptMessage(7)) == nil {
			return Firewalled
		}
	}
	return Untested
}

func (s *session) handleTest(data []byte) bool {
	switch t, m := s.t, parseTest(data); m.number {
	case 1:
		return s.serve(m.nonce, &t.counters.Tested, func(alice party) bool { return t.arrangeTest(alice, m.statement) })
	case 2:
		return s.serve(m.nonce, &t.counters.Tested, func(bob party) bool { return t.performTest(bob, m) })
	case 3, 4:
		return s.deliverResponse(blockPeerTest, m.nonce, data)
	}
	return false
}

// offersTests reports whether we publish that we test addresses like a.
func (t *Transport) offersTests(a netip.AddrPort) bool {
	own := t.localAddress(FamilyOf(a))
	return own != nil && own.offersTests && t.targetable(a)
}

// chooseTester returns a random peer that can test Alice.
func (t *Transport) chooseTester(alice party) (charlie party, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := 0
	for _, p := range t.peers {
		if s := p.current; s.addr.offersTests && s.addr.host.IsValid() && s.addr.family == FamilyOf(alice.remote) && !sameSite(s.remote, alice.remote) {
			if n++; rand.IntN(n) == 0 {
				charlie = s.party()
			}
		}
	}
	return charlie, n > 0
}

// arrangeTest performs Bob's part of a peer test.
func (t *Transport) arrangeTest(alice party, request statement) bool {
	refuse := func(code byte) bool {
		alice.send(nil, testBlock(4, code, make([]byte, i2p.HashSize), request.fields, request.trailer))
		return false
	}
	if !t.offersTests(request.endpoint) || !sameSite(request.endpoint, alice.remote) {
		return refuse(codeBobRefuses)
	}
	if !peerTest.verify(request, alice.info, t.hash) {
		return refuse(codeBobSignature)
	}
	charlie, ok := t.chooseTester(alice)
	if !ok {
		return refuse(codeNoCharlie)
	}
	responses, cancel := t.expect(nonceID(request.nonce), blockPeerTest, charlie.hash)
	defer cancel()
	charlie.send(alice.info, testBlock(2, codeAccepted, alice.hash[:], request.fields, request.trailer))
	return receiveWithin(t.ctx, exchangeTimeout, responses, func(a exchangeResponse) bool {
		m := parseTest(a.data)
		if m.number != 3 || a.from.IsValid() {
			return false
		}
		alice.send(charlie.info, testBlock(4, m.code, charlie.hash[:], m.fields, m.trailer))
		return true
	}) == nil
}

// performTest performs Charlie's part of a peer test.
func (t *Transport) performTest(bob party, m testMessage) bool {
	signed := peerTest.sign(t.cfg.Router, m.fields, bob.hash, m.router)
	refuse := func(code byte) bool {
		bob.send(nil, testBlock(3, code, signed))
		return false
	}
	if !t.offersTests(m.endpoint) {
		return refuse(codeBadAddress)
	}
	alice := bob.takeInfo(t.ctx, m.router)
	if alice == nil {
		return refuse(codeUnknownAlice)
	}
	if !peerTest.verify(m.statement, alice, bob.hash) {
		return refuse(codeCharlieSignature)
	}
	a := addressOf(alice, FamilyOf(m.endpoint))
	if a == nil {
		return refuse(codeBadAddress)
	}
	// The check uses Alice's identity, which she has proved. Using the address in her request would
	// let any router find out which addresses we are connected to.
	if _, connected := t.Remote(m.router); connected {
		return refuse(codeConnected)
	}
	responses, cancel := t.expect(^nonceID(m.nonce), blockPeerTest, i2p.Hash{})
	defer cancel()
	reply := func(message6 exchangeResponse) bool {
		if parseTest(message6.data).number != 6 || !sameSite(message6.from, m.endpoint) {
			return false
		}
		t.post(message6.from, t.testPacket(7, m.nonce, message6.from, &a.intro, signed))
		return true
	}
	t.post(m.endpoint, t.testPacket(5, m.nonce, m.endpoint, &a.intro, signed))
	bob.send(nil, testBlock(3, codeAccepted, signed))
	if receiveWithin(t.ctx, unsolicitedTimeout/3, responses, reply) == nil {
		return true
	}
	// Alice may have dialed us since message 4. An old i2pd would then conclude that it has no firewall.
	if _, connected := t.Remote(m.router); !connected {
		t.post(m.endpoint, t.testPacket(5, m.nonce, m.endpoint, &a.intro, signed))
	}
	_ = receiveWithin(t.ctx, handshakeTimeout, responses, reply)
	return true
}
