package assembly

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend/dispatch"
	"github.com/onelease/onelease/backend/ownership"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/revoke"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/internal/accept"
	"github.com/onelease/onelease/internal/hostport"
	"github.com/onelease/onelease/internal/longhaul"
	"github.com/onelease/onelease/internal/retry"
)

// A sharingState holds the state of a candidate that has Cluster.SAM set. While the candidate is
// the owner, it serves the other backends. Otherwise it attaches to the owner.
type sharingState struct {
	listener       net.Listener
	address        string // the address announced to other backends
	port           *dispatch.Port
	revoked        revoke.List
	hasRevocations atomic.Bool           // a leader has sent the revocation list
	attachErr      atomic.Pointer[error] // why the last connection to an owner failed
	hasShared      atomic.Bool           // this process has met another backend, so it is no single machine
}

const (
	// orphanTimeout is how long a backend has to attach to a new owner, or to reattach, before the
	// owner resets its streams. The visitors of a dead backend wait that long.
	orphanTimeout    = 5 * time.Second
	handshakeTimeout = 10 * time.Second
	// minRedialDelay and maxRedialDelay bound the delay between a backend's attempts to attach.
	minRedialDelay = 50 * time.Millisecond
	maxRedialDelay = time.Second
)

var errNoOwnerAddress = errors.New("the leader has no SAM address for that backend")

// CheckAdvertised returns an error unless other machines could connect to the address.
func CheckAdvertised(address string) error {
	host, _, err := net.SplitHostPort(address)
	if err == nil && (host == "" || net.ParseIP(host).IsUnspecified()) {
		return fmt.Errorf("other backends cannot connect to %q", address)
	}
	return cmp.Or(hostport.Check(address), err)
}

func listenForBackends(c *Cluster) (s *sharingState, err error) {
	s = &sharingState{address: cmp.Or(c.Advertise, c.SAM)}
	s.attachErr.Store(&dispatch.ErrDetached)
	if c.Listen != nil {
		s.listener, err = c.Listen(c.SAM)
	} else {
		s.listener, err = longhaul.Listen(c.SAM)
	}
	if err != nil {
		return nil, fmt.Errorf("listen for other backends: %w", err)
	}
	if host, port, _ := net.SplitHostPort(s.address); port == "0" {
		_, port, _ = net.SplitHostPort(s.listener.Addr().String())
		s.address = net.JoinHostPort(host, port)
	}
	return s, nil
}

// Close closes the listener. This matters only if the Site failed to start; otherwise serveBackends
// has closed it.
func (s *sharingState) Close() error {
	s.listener.Close()
	return nil
}

func (s *sharingState) setRevocations(r *controlpb.Revocations) {
	s.revoked.Set(r.GetNodes())
	s.hasRevocations.Store(true)
}

// beginSharing starts the Hub of a new owner.
func (c *candidate) beginSharing(o ownership.Ownership) error {
	key, err := o.Secret("stream IDs")
	if err != nil {
		return err
	}
	config := dispatch.Config{
		Destination:   c.site.Host().Destination(),
		IDKey:         key[:],
		BackendName:   backendName,
		OrphanTimeout: orphanTimeout,
	}
	config.RoundTrips = c.roundTrips
	config.InDoubt = c.mayBeReplaced
	began := time.Now()
	config.IsSoleOwner = func() bool { return c.isSoleOwner(began) }
	config.ContinuesDownloads = c.continuesDownloads
	if c.exclusive() {
		config.OrphanTimeout = 0 // no other backend will claim its streams
	}
	hub, err := c.startHub(config)
	if err != nil {
		return err
	}
	defer c.hub.Store(hub) // store it last, so that no other backend can take this backend's name first
	return hub.Attach(c.sharing.port)
}

// predecessorTime is how long visitors may still reach an owner that is cut off: the longest lease, and the minute for
// which Java I2P goes on using it.
const predecessorTime = 12 * time.Minute

// isSoleOwner implements dispatch.Config.IsSoleOwner for an ownership that began at that time.
func (c *candidate) isSoleOwner(began time.Time) bool {
	switch {
	case c.client.InDoubt():
		return false
	case c.exclusive(): // the permit of its predecessor has ended
		return true
	}
	return time.Since(began) >= predecessorTime || c.hasAllBackends()
}

// hasAllBackends reports whether each backend that the leader knows is attached to this one, and so is no owner.
func (c *candidate) hasAllBackends() bool {
	attached := map[string]bool{}
	for _, share := range c.shares() {
		attached[share.GetName()] = true
	}

	all := c.site.Leader().GetBackends()
	isMissing := func(b *controlpb.BackendStatus) bool { return !attached[b.GetName()] }
	return len(all) > 0 && !slices.ContainsFunc(all, isMissing)
}

// roundTrips implements dispatch.Config.RoundTrips.
func (c *candidate) roundTrips() map[string]time.Duration {
	own, _ := c.current()
	if own == nil {
		return nil
	}
	return own.RoundTrips()
}

func backendName(conn net.Conn) (string, error) {
	return pki.NameOf(conn.(*tls.Conn).ConnectionState().PeerCertificates[0])
}

// serveBackends accepts connections from other backends. It requires TLS even on the loopback,
// because the packets are decrypted.
func (c *candidate) serveBackends(ctx context.Context) error {
	ln, config := c.sharing.revoked.Guard(c.sharing.listener, pki.DemandTLS(c.site.member.Credentials, []pki.Role{pki.Backend}))
	return accept.Each(ctx, accept.WithRetry(ln, c.site.log), "accept backends", func(ctx context.Context, raw net.Conn) {
		defer raw.Close()
		defer context.AfterFunc(ctx, func() { raw.Close() })()
		c.serveBackend(tls.Server(raw, config))
	})
}

// serveBackend passes a connection to the Hub, or asks the other backend to try elsewhere.
func (c *candidate) serveBackend(conn *tls.Conn) {
	conn.SetDeadline(time.Now().Add(handshakeTimeout))
	if err := conn.Handshake(); err != nil {
		c.site.log.Debug("backend connection rejected", "err", err)
		return
	}
	if hub := c.openHub(); hub != nil {
		c.sharing.hasShared.Store(true)
		conn.SetDeadline(time.Time{})
		hub.ServeConn(conn)
		return
	}
	if _, err := sam.NewReader(conn).Line(); err == nil { // the refusal is the reply to HELLO
		conn.Write(sam.AppendReply(nil, sam.KindHelloReply, errors.New("this backend is not the owner: try the others")))
	}
}

// openHub returns the Hub if other backends may attach to it, or nil.
func (c *candidate) openHub() *dispatch.Hub {
	switch {
	case !c.sharing.hasRevocations.Load(): // the other backend may have been removed
		return nil
	case c.exclusive():
		return nil
	}
	return c.hub.Load() // nil unless this backend is the owner
}

// followOwners keeps the backend attached to the current owner, if that is another backend.
func (c *candidate) followOwners(ctx context.Context) {
	var connections sync.WaitGroup
	defer connections.Wait()
	for ctx.Err() == nil {
		owner := ownerToAttachTo(c.client.Status())
		current, cancel := context.WithCancel(ctx)
		if isOther := owner != "" && owner != c.site.member.info.Name; isOther {
			c.sharing.hasShared.Store(true)
			connections.Go(func() { c.stayAttached(current, owner) })
		}
		c.client.Await(ctx, func(s ownership.Status) bool { return ownerToAttachTo(s) != owner })
		cancel()
	}
}

// ownerToAttachTo returns the owner's name, or "" if there is no owner that serves other backends.
func ownerToAttachTo(s ownership.Status) string {
	if s.Exclusive {
		return ""
	}
	return s.Owner
}

// stayAttached attaches to an owner, and again whenever the connection fails, until ctx is canceled.
func (c *candidate) stayAttached(ctx context.Context, owner string) {
	c.site.awaitBlocks(ctx)

	address := ""
	delay := minRedialDelay
	for ctx.Err() == nil {
		start := time.Now()
		address = cmp.Or(c.addressOf(owner), address) // a new leader may not know the owner yet
		err := c.attachTo(ctx, owner, address)
		if ctx.Err() != nil {
			return
		}
		err = fmt.Errorf("attach to the owner, backend %s: %w", owner, err)
		c.sharing.attachErr.Store(&err)
		switch lasted := time.Since(start) > maxRedialDelay; {
		case lasted:
			c.site.log.Warn("lost connection to the owner; retrying", "err", err)
			delay = minRedialDelay
		case delay < maxRedialDelay:
			delay = min(2*delay, maxRedialDelay)
			if delay == maxRedialDelay { // warn once, when the quick attempts have all failed
				c.site.log.Warn("cannot attach to the owner, so this backend gets no visitors; retrying", "err", err)
			}
		}
		retry.Sleep(ctx, delay)
	}
}

// attachTo serves one connection to the owner, and returns why it failed or closed.
func (c *candidate) attachTo(ctx context.Context, owner, address string) error {
	if address == "" {
		return errNoOwnerAddress
	}
	m := c.site.member
	return c.sharing.port.Connect(ctx, func(ctx context.Context) (net.Conn, error) {
		return dialer.Member(ctx, address, m.Dial, m.Credentials, pki.Backend, owner)
	})
}

// addressOf returns the SAM address at which the named backend serves other backends, or "".
func (c *candidate) addressOf(name string) string {
	for _, b := range c.site.Leader().GetBackends() {
		if b.GetName() == name {
			return b.GetHealth().GetSam()
		}
	}
	return ""
}

// detachedErr returns OwnStatus.Detached.
func (c *candidate) detachedErr() error {
	if c.sharing == nil || c.sharing.port.Attached() || c.exclusive() {
		return nil
	}
	return *c.sharing.attachErr.Load()
}

// attaching reports whether the backend should be attached to the owner but is not attached yet.
func (c *candidate) attaching() bool {
	switch {
	case c.detachedErr() == nil:
		return false
	case c.site.Leader() == nil: // whether the owner serves other backends is not known yet
		return true
	}
	return c.addressOf(c.client.Status().Owner) != ""
}

// streamsSurvive reports whether the next owner will let this backend finish its streams.
func (c *candidate) streamsSurvive() bool {
	if c.sharing == nil || c.exclusive() {
		return false
	}
	return slices.ContainsFunc(c.site.Leader().GetBackends(), func(b *controlpb.BackendStatus) bool {
		isOther := b.GetName() != c.site.member.info.Name
		servesBackends := b.GetHealth().GetSam() != ""
		return isOther && servesBackends && !b.GetHealth().GetStopping()
	})
}

// shares describes the backends that are attached to this one.
func (c *candidate) shares() (all []*controlpb.Share) {
	hub := c.hub.Load()
	if hub == nil {
		return nil
	}
	for _, s := range hub.Sessions() {
		b := s.Backend
		if b == nil {
			continue
		}
		all = append(all, &controlpb.Share{
			Name:    b.Name,
			Weight:  uint32(b.Weight),
			Standby: b.Standby,
			Healthy: !b.Unhealthy && !b.Quiet,
			Serving: b.Weight > 0 && !b.Outranked,
			Partial: s.ListenProtocol != 0 || s.ListenPort != 0,
		})
	}
	return all
}
