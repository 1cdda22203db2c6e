package doctor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/mimic"
	"github.com/onelease/onelease/i2p/router/edgedir"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/ntcp2"
	"github.com/onelease/onelease/internal/retry"
)

const (
	// edgePendingTimeout exceeds the 33 s for which i2pd turns away an address whose previous
	// handshake was not completed.
	edgePendingTimeout = 40 * time.Second
	edgeRetryDelay     = 200 * time.Millisecond
	edgeReplyTimeout   = 15 * time.Second
	// i2pd refuses a handshake at a clock offset of edgeClockFail. The status warns from edgeClockWarn.
	edgeClockFail = time.Minute
	edgeClockWarn = 20 * time.Second
)

var (
	errSessionClosed = errors.New("the session was closed")
	errNoReply       = errors.New("no reply")
)

// connectEdge opens a session with the edge, and names the cause if that fails. It reports success
// only if flawless is true.
func (r *run) connectEdge(ctx context.Context, edge *edgedir.Edge, at netip.AddrPort, local []netip.Addr, flawless bool) []Result {
	target, err := edge.Target(at, local)
	if err != nil {
		return edgeFault(edge.Dir, err)
	}
	p := &edgeProbe{
		edge:   edge,
		target: target,
		addr:   edgedir.Endpoint(target).String(),
		from:   edge.Source(target, local),
		dial:   r.dialFrom,
	}
	err = r.cfg.greetEdge(p, ctx)
	for start := time.Now(); p.mayBePending(err) && time.Since(start) < edgePendingTimeout; {
		if !retry.Sleep(ctx, edgeRetryDelay) {
			break
		}
		err = r.cfg.greetEdge(p, ctx)
	}
	if fault, found := p.diagnose(err); fault != "" {
		return faultResult(fault, edge.Dir, found)
	}
	if !flawless {
		return nil
	}
	found := "i2pd is suitable, and completed a handshake at " + p.addr
	if limit := edge.BandwidthLimit(); limit > 0 {
		found += fmt.Sprintf("; it refuses tunnels, also the site's, as its traffic nears %d KB/s", limit)
	}
	return passed(checkEdge, edge.Dir, found)
}

// dialFrom is like Config.Dial, with a source address unless from is zero.
func (r *run) dialFrom(ctx context.Context, from netip.Addr, to netip.AddrPort) (net.Conn, error) {
	if !from.IsValid() {
		return r.cfg.Dial(ctx, to.String())
	}
	dialer := net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(from, 0))}
	return dialer.DialContext(ctx, "tcp", to.String())
}

// An edgeProbe connects to an edge as the router behind it does.
type edgeProbe struct {
	edge   *edgedir.Edge
	target *i2p.RouterInfo
	addr   string
	from   []netip.Addr // the link address, if it is needed
	dial   func(ctx context.Context, from netip.Addr, to netip.AddrPort) (net.Conn, error)

	mu          sync.Mutex
	source      netip.Addr    // of the latest connection
	clockOffset time.Duration // how far the edge's time is ahead of ours
}

// greet completes an NTCP2 handshake with a throwaway identity, and waits for the edge's first
// message. Only that message shows that i2pd has accepted the identity.
func (p *edgeProbe) greet(ctx context.Context) error {
	keys, self, err := newHiddenRouter(p.edge.Network())
	if err != nil {
		return err
	}
	outcome := make(chan error, 1)
	transport, err := ntcp2.New(ntcp2.Config{
		Network: byte(p.edge.Network()),
		Private: true,
		Local:   true,
		Router:  self.Hash(),
		Keys:    keys,
		Source:  p.from,
		Sockets: p,
		Info:    func() *i2p.RouterInfo { return self },
		Receive: func(i2p.Hash, i2np.Message) { offer(outcome, nil) },
		Closed:  func(i2p.Hash, error) { offer(outcome, errSessionClosed) },
		Skew:    p.setClockOffset,
		Logger:  slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return err
	}
	defer transport.Close()
	if err := transport.Connect(ctx, p.target); err != nil {
		return err
	}
	// This is the router's echo request: the edge acknowledges its own RouterInfo.
	echo := i2np.DatabaseStore{
		Key:     p.target.Hash(),
		Type:    i2p.StoreRouterInfo,
		Token:   1,
		Gateway: self.Hash(),
		Data:    i2np.StoredRouterInfo(p.edge.Info),
	}
	if transport.SendConnected(p.target.Hash(), i2np.New(i2np.TypeDatabaseStore, echo.Body())) != nil {
		return errSessionClosed
	}
	select {
	case err := <-outcome:
		return err
	case <-time.After(edgeReplyTimeout):
	case <-ctx.Done():
	}
	return errNoReply
}

// newHiddenRouter returns a new identity like that of a router behind an edge. It has no published
// address, so i2pd soon deletes its RouterInfo.
func newHiddenRouter(network int) (keys ntcp2.Keys, info *i2p.RouterInfo, err error) {
	identity, err := i2p.GenerateRouterKeys()
	if err != nil {
		return keys, nil, err
	}
	keys, err = ntcp2.GenerateKeys()
	if err != nil {
		return keys, nil, err
	}
	info, err = i2p.SignRouterInfo(i2p.RouterInfo{
		Published: time.Now(),
		Addresses: []i2p.RouterAddress{keys.HiddenAddress(true, false)},
		Options:   i2p.Mapping{"caps": edgedir.HiddenCaps, "netId": strconv.Itoa(network), "router.version": mimic.RouterVersion},
	}, identity)
	return keys, info, err
}

func (p *edgeProbe) setClockOffset(_ i2p.Hash, offset time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.clockOffset = offset
}

func (p *edgeProbe) observed() (source netip.Addr, clockOffset time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.source, p.clockOffset
}

// sourceIsRefused reports whether the edge's settings reject the address that the probe dialed from.
func (p *edgeProbe) sourceIsRefused() bool {
	source, _ := p.observed()
	return source.IsValid() && !p.edge.AcceptsSource(source)
}

// mayBePending reports whether another program's unfinished handshake can have caused err.
func (p *edgeProbe) mayBePending(err error) bool { return isHangUp(err) && !p.sourceIsRefused() }

func isHangUp(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrClosedPipe) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// diagnose returns the fault and its description for the result of greet, or "" if all is well.
func (p *edgeProbe) diagnose(err error) (fault, found string) {
	source, offset := p.observed()
	clock := "i2pd's time is " + describeOffset(offset)
	refused := errors.Is(err, syscall.ECONNREFUSED)
	switch {
	case err != nil && offset.Abs() >= edgeClockFail:
		return "edge-clock", clock + ", so it refuses the handshake"
	case err == nil && offset.Abs() >= edgeClockWarn:
		return "edge-drift", clock
	case err == nil:
		return "", ""
	case refused && p.edge.Running && p.edge.MayBeReseeding():
		return "edge-rejects", "i2pd is running, but nothing listens at " + p.addr + "; " + edgedir.ReseedHint + "; in a container, publish the port"
	case refused && p.edge.Running:
		return "edge-rejects", "i2pd is running, but nothing listens at " + p.addr + ": restart it if you have changed its port; in a container, publish the port"
	case refused && p.edge.MayBeReseeding():
		return "edge-down", "nothing listens at " + p.addr + "; " + edgedir.ReseedHint
	case refused:
		return "edge-down", "nothing listens at " + p.addr
	case isHangUp(err) && p.sourceIsRefused():
		return "edge-rejects", fmt.Sprintf("i2pd at %s refuses connections from %v, as from every private address: connect to an address of this machine, and behind a NAT start onelease-edge-address; in a container, publish the port",
			p.addr, source)
	case isHangUp(err):
		return "edge-rejects", "the program at " + p.addr + " closes the connection during the handshake: it is not the i2pd of this directory, or a proxy or NAT shows it a private address"
	case errors.Is(err, errSessionClosed):
		return "edge-rejects", "i2pd at " + p.addr + " closes the session after the handshake, as it does with trust.routers or trust.family"
	case errors.Is(err, errNoReply):
		return "edge-rejects", "i2pd at " + p.addr + " completes the handshake, but does not reply"
	}
	if stall := p.edge.Stall(edgedir.Endpoint(p.target).Port()); stall != "" {
		return "edge-rejects", stall
	}
	return "edge-rejects", fmt.Sprintf("no handshake with %s: %v", p.addr, err)
}

// Dial implements ntcp2.Sockets.
func (p *edgeProbe) Dial(ctx context.Context, from netip.Addr, to netip.AddrPort) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, edgeReplyTimeout)
	defer cancel()
	conn, err := p.dial(ctx, from, to)
	if err != nil {
		return nil, err
	}
	if local, ok := conn.LocalAddr().(*net.TCPAddr); ok {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.source = local.AddrPort().Addr().Unmap()
	}
	return conn, nil
}

// Listen implements ntcp2.Sockets. The probe never listens.
func (p *edgeProbe) Listen(netip.AddrPort) (net.Listener, error) { return nil, errors.ErrUnsupported }

var _ ntcp2.Sockets = (*edgeProbe)(nil)
