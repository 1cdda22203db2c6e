package ssu2

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/internal/stagger"
	"github.com/onelease/onelease/i2p/router/transport"
)

const (
	// A handshake packet is sent every resendInterval until stepTimeout, as i2pd does.
	resendInterval = time.Second
	stepTimeout    = 5 * time.Second
	// routeDelay is the delay before the next address or introducer is tried concurrently.
	routeDelay = 1500 * time.Millisecond
	// maxRetries allows for a Retry token that expires in transit.
	maxRetries = 2
)

var (
	errBusy  = errors.New("too many SSU2 handshakes")
	errMoved = errors.New("the peer sees us at an address that we do not publish")
)

// An attempt is a connection attempt to one peer.
type attempt struct {
	// ready is done once there is a session in either direction, or the attempt has failed.
	ready     context.Context
	connected context.CancelFunc

	done     chan struct{}
	observed netip.AddrPort // our address as the peer reported it, even if the attempt failed
	err      error
}

// A dial is an outgoing handshake with one address.
type dial struct {
	t          *Transport
	to         *i2p.RouterInfo
	addr       *address
	remote     netip.AddrPort
	id, peerID uint64
	token      uint64
	packets    chan []byte
}

// routes returns the addresses at which we can dial a router: those with an open port or, if there
// are none, those with introducers.
func (t *Transport) routes(ri *i2p.RouterInfo) []*address {
	var direct, introduced []*address
	for _, f := range []Family{IPv4, IPv6} {
		if t.localAddress(f) == nil || ri.Hash() == t.hash {
			continue
		}
		switch a := addressOf(ri, f); {
		case a == nil:
		case t.usable(a.host):
			direct = append(direct, a)
		case len(a.introducers) > 0:
			introduced = append(introduced, a)
		}
	}
	if direct != nil {
		return direct
	}
	return introduced
}

// Connect returns nil once there is a session with the peer. The attempt outlives ctx.
func (t *Transport) Connect(ctx context.Context, to *i2p.RouterInfo) error {
	_, err := t.connect(ctx, to, t.routes(to))
	return err
}

func (t *Transport) connect(ctx context.Context, to *i2p.RouterInfo, routes []*address) (party, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p := t.peers[to.Hash()]; p != nil {
		return p.current.party(), nil
	}
	a, err := t.attemptLocked(to, routes)
	if err != nil {
		return party{}, err
	}
	ready := a.ready.Done()
	t.mu.Unlock()
	select {
	case <-ready:
	case <-ctx.Done():
	}
	t.mu.Lock()
	if p := t.peers[to.Hash()]; p != nil {
		return p.current.party(), nil
	}
	return party{}, cmp.Or(a.err, context.Cause(ctx), transport.ErrRefused)
}

// attemptLocked returns the running attempt, or starts one even if there is a session.
func (t *Transport) attemptLocked(to *i2p.RouterInfo, routes []*address) (*attempt, error) {
	switch a := t.attempts[to.Hash()]; {
	case t.ctx.Err() != nil:
		return nil, transport.ErrClosed
	case a != nil:
		if a.ready.Err() != nil { // a session that the peer opened in the meantime has closed again
			a.ready, a.connected = context.WithCancel(context.Background())
		}
		return a, nil
	case len(routes) == 0:
		return nil, transport.ErrNoAddress
	case len(t.attempts) >= maxHandshakes:
		return nil, errBusy
	}
	a := &attempt{done: make(chan struct{})}
	a.ready, a.connected = context.WithCancel(context.Background())
	t.attempts[to.Hash()] = a
	t.goLocked(func() {
		ctx, cancel := context.WithTimeoutCause(t.ctx, handshakeTimeout, errTimeout)
		defer cancel()
		_, err := stagger.First(ctx, routeDelay, routes, func(ctx context.Context, addr *address) (struct{}, error) {
			d := &dial{
				t:       t,
				to:      to,
				addr:    addr,
				remote:  addr.host,
				id:      randomID(),
				peerID:  randomID(),
				packets: make(chan []byte, 8),
			}
			return struct{}{}, d.run(ctx, a)
		})
		if err != nil {
			t.cfg.Logger.Debug("SSU2 connection failed", "peer", to.Hash(), "err", err)
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		a.err = err
		if err != nil {
			t.stats.FailedOut++
		}
		delete(t.attempts, to.Hash())
		a.connected()
		close(a.done)
	})
	return a, nil
}

func (t *Transport) saveTokenLocked(from netip.AddrPort, block []byte) {
	if len(block) >= 12 {
		t.tokens.Put(from, token{be.Uint64(block[4:]), parseTime(block)})
	}
}

// run performs the handshake, after an introduction if the address has no open port.
func (d *dial) run(ctx context.Context, a *attempt) error {
	t := d.t
	introduced := !t.usable(d.remote)
	if introduced {
		in, err := t.introduce(ctx, d.to, d.addr)
		if err != nil {
			return fmt.Errorf("introduction: %w", err)
		}
		d.remote = in.endpoint
		d.token = in.token
	}
	defer d.register()()
	hs, created, err := d.request(ctx)
	if err != nil {
		return err
	}

	skew, dated := created.skew()
	if dated {
		t.cfg.Skew(d.to.Hash(), skew)
	}
	if !dated || skew.Abs() > maxSkew {
		return errClock
	}
	observed := parseEndpoint(created.find(blockAddress, 0))
	// If the addresses differ, the peer would reject our RouterInfo, and Java I2P would ban us for
	// it. If the configured address belongs to a TCP proxy, we would also link our identity to
	// another address.
	expected := t.cfg.Fixed[d.addr.family]
	if local := t.localAddress(d.addr.family); local != nil {
		expected = cmp.Or(expected, local.host)
	}
	moved := expected.IsValid() && !sameSite(expected, observed)
	t.mu.Lock()
	a.observed = observed
	t.observedLocked(d.remote, observed)
	t.saveTokenLocked(d.remote, created.find(blockNewToken, 0))
	if moved {
		t.stats.Rejected++
	}
	t.mu.Unlock()
	if moved {
		return errMoved
	}
	return d.confirm(ctx, hs, created, introduced)
}

// register routes the peer's packets to d until unregister is called. It also consumes a saved
// token, if there is one.
func (d *dial) register() (unregister func()) {
	t := d.t
	t.mu.Lock()
	defer t.mu.Unlock()
	if saved, _ := t.tokens.Get(d.remote); d.token == 0 && time.Now().Before(saved.expires) {
		d.token = saved.value
		t.tokens.Put(d.remote, token{})
	}
	t.dials[d.remote] = append(t.dials[d.remote], d)
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.dials[d.remote] = slices.DeleteFunc(t.dials[d.remote], func(o *dial) bool { return o == d })
		if len(t.dials[d.remote]) == 0 {
			delete(t.dials, d.remote)
		}
	}
}

// await retransmits packets to an address until accept returns true for a reply.
func await[T any](ctx context.Context, t *Transport, to netip.AddrPort, packets [][]byte, replies <-chan T, accept func(T) bool) error {
	for range stepTimeout / resendInterval {
		t.post(to, packets...)
		if err := receiveWithin(ctx, resendInterval, replies, accept); err == nil || ctx.Err() != nil {
			return err
		}
	}
	return errTimeout
}

// receiveWithin reads replies until accept returns true.
func receiveWithin[T any](ctx context.Context, timeout time.Duration, replies <-chan T, accept func(T) bool) error {
	for expired := time.After(timeout); ; {
		select {
		case reply := <-replies:
			if accept(reply) {
				return nil
			}
		case <-expired:
			return errTimeout
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// request obtains a token if necessary, sends Session Request, and returns Session Created.
func (d *dial) request(ctx context.Context) (*handshake, blocks, error) {
	t := d.t
	intro := &d.addr.intro
	for range 1 + maxRetries {
		hs, packet, err := d.firstPacket()
		if err != nil {
			return nil, nil, err
		}
		var created, retry blocks
		err = await(ctx, t, d.remote, [][]byte{packet}, d.packets, func(p []byte) bool {
			if hs != nil {
				if h, plain := unprotectLong(p, d.id, hs.headerKey(labelCreated), t.cfg.Network); h.kind == typeCreated {
					created, _ = hs.openHello(plain, hs.ephemeral)
					return created != nil
				}
			}
			// A Retry with the token that we have used is a duplicate.
			if h, plain := unprotectLong(p, d.id, intro, t.cfg.Network); h.kind == typeRetry && (h.token != d.token || h.token == 0) {
				if retry, _ = openIntro(h, intro, plain); retry != nil {
					d.token = h.token
				}
			}
			return retry != nil
		})
		if err != nil || created != nil {
			return hs, created, err
		}
		if d.token == 0 {
			if skew, _ := retry.skew(); skew.Abs() > maxSkew {
				t.cfg.Skew(d.to.Hash(), skew)
				return nil, nil, errClock
			}
			break
		}
	}
	return nil, nil, transport.ErrRefused
}

// firstPacket returns Session Request, or Token Request and no handshake if we have no token.
func (d *dial) firstPacket() (*handshake, []byte, error) {
	const tokenRequestSize, requestSize = 25, 40 // i2pd's largest payloads
	intro := &d.addr.intro
	payload := dateTimeBlock()
	h := newLongHeader(typeRequest, d.t.cfg.Network, d.peerID, d.id, d.token)
	if d.token == 0 {
		h.kind = typeTokenRequest
		return nil, sealIntro(h, intro, pad(payload, tokenRequestSize)), nil
	}
	if d.addr.offersIntroductions && d.t.wantsIntroducers(d.addr.family) {
		payload = appendBlock(payload, blockTagRequest)
	}
	hs := newHandshake(d.addr.static[:])
	p, err := hs.sealHello(h, d.addr.static, pad(payload, requestSize))
	if err != nil {
		return nil, nil, err
	}
	return hs, protect(p, intro, intro), nil
}

// confirm sends Session Confirmed until the first data packet arrives.
func (d *dial) confirm(ctx context.Context, hs *handshake, created blocks, introduced bool) error {
	const room = maxPayload - sealedKeySize
	t := d.t
	packets, err := hs.sealConfirmed(d.peerID, t.cfg.Keys.Static, &d.addr.intro, pad(infoBlock(t.cfg.Info(), room), room))
	if err != nil {
		return err
	}
	t.mu.Lock()
	if t.sessions[d.id] != nil || t.listener.pending[d.id] != nil { // the peer knows the ID, and has dialed us with it
		t.mu.Unlock()
		return transport.ErrRefused
	}
	s := t.newSessionLocked(d.to, d.addr, d.remote, d.id, d.peerID, time.Now())
	s.tx, s.rx = hs.split()
	s.nextNumber = 1
	s.introduced = introduced
	s.observed = parseEndpoint(created.find(blockAddress, 0))
	if tag := created.find(blockTag, 4); tag != nil {
		s.tag = be.Uint32(tag)
	}
	t.mu.Unlock()

	var outcome error
	err = await(ctx, t, d.remote, packets, s.confirmResult, func(err error) bool {
		outcome = err
		return true
	})
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.state == established {
		return nil
	}
	s.close(reasonReplaced, err) // any other reason could make the peer close a parallel session too
	return cmp.Or(err, outcome)
}
