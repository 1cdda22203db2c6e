package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/dispatch"
	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/streaming"
)

// A Frontend describes how to connect to a frontend.
type Frontend struct {
	// Name appears in logs and Stats. It defaults to Addr.
	Name string
	// Addr is the host and port of its SAM listener.
	Addr string
	// Dial, if set, replaces plain TCP to Addr, for example with TLS or an in-process connection.
	Dial func(ctx context.Context) (net.Conn, error)
}

// Config configures a Host. Frontends or Endpoint must be set; other fields have working defaults.
type Config struct {
	// Frontends all serve the same Destination. A cluster's backend, which sets Destination and
	// Failover, may start without any, and add them with AddFrontend.
	Frontends []Frontend
	// Endpoint replaces Frontends on Onelease routers, and holds the Destination's encrypted
	// sessions. It requires Destination and Signer. Its creator connects the routers and signs the
	// LeaseSets, as package onelease does.
	Endpoint *endpoint.Endpoint
	// Owner connects this backend to the owner, which is the backend that holds the encrypted
	// sessions when several share a Destination. It requires Endpoint and Name. Package onelease
	// sets it.
	Owner *dispatch.Port
	// Fence keeps the Host from serving until a leader has announced that it may. Package onelease sets
	// it for a cluster's backend on Onelease routers.
	Fence *fence.Fence
	// Failover reports that another backend can take over the visitors, even though this backend
	// has no Name.
	Failover bool
	// Name identifies one of several backends of a Destination. It must be unique among them, and
	// consist of 1 to 64 characters from a-z, 0-9, ".", "_" and "-". Frontends then deliver each
	// packet to one backend, and a visitor stays with the same backend. All backends must serve the
	// same ports. In a cluster, Name is the name in the certificate. A Host without a Name receives
	// all packets.
	Name string
	// Weight is this backend's share of new streams and datagrams, relative to the other backends
	// that are not on standby: 1 to 65535, with 0 meaning 1. It applies from the first Listen or
	// ListenPacket. See SetWeight and Drain.
	Weight int
	// Standby makes the backend receive new streams only while no other backend accepts any.
	Standby bool
	// Destination is the Destination that the frontends must serve. If it is zero, the Host adopts
	// the Destination of the first frontend that responds.
	Destination i2p.Destination
	// Signer signs outgoing packets for the Destination. Without Signer or Credentials there are no
	// streams, only Raw and Datagram3 ports can be opened, and visitors are not migrated when their
	// frontend is lost.
	Signer i2p.Signer
	// Offline is the Destination's delegation, if Signer's key is transient. Ports of kind Datagram
	// then cannot be opened, since that format has no field for an offline signature. Nothing new
	// is signed after the delegation has expired; use Credentials if it needs to be renewed.
	Offline *i2p.OfflineSignature
	// Credentials replace Signer and Offline with keys that change. New traffic uses the newest
	// key, and a stream keeps the key that it started with. Until the first key arrives Listen
	// works, but anything that needs a signature fails with ErrNoSigner.
	Credentials Credentials
	// Neighbors, if set, holds the other Hosts in this process. This Host exchanges packets with
	// them directly. It requires Destination, and cannot be combined with Name.
	Neighbors *Neighbors
	// Logger defaults to slog.Default(). Visitors are logged only at debug level.
	Logger *slog.Logger

	// Streams holds the limits and timeouts of streams, each with a default. Leave its Origin,
	// Current, Link, NewID, Save, Blocked and Logger unset: the Host sets them.
	Streams streaming.Config

	// MaxRemotes limits the number of visitors that the Host tracks, at about 1.5 KiB each. The
	// least recently active one is evicted first. The default is 65,536.
	MaxRemotes int
	// RemoteIdle is how long an idle visitor is tracked. The default is 10 min, the lifetime of a
	// lease.
	RemoteIdle time.Duration
	// StrandWindow is how recently a visitor of a lost frontend must have been active to be pinged
	// through another frontend. Visitors that have been idle for longer start a new session by
	// themselves. The default is 5 min.
	StrandWindow time.Duration
	// HelloRate limits session pings ("hellos") per second and frontend. Each costs the router a
	// LeaseSet lookup and about a millisecond of encryption. The default is 50.
	HelloRate int
	// HangTimeout is how long a frontend may leave pings unanswered before it counts as lost. Eight
	// times the measured round-trip time is added to allow for TCP retransmissions. The default is
	// 2 s.
	HangTimeout time.Duration
	// ReceiveBuffer is the size in bytes of each PacketConn's queue. Datagrams that arrive while it
	// is full are dropped and counted. The default is 1 MiB.
	ReceiveBuffer int
	// SenderTarget makes the Host also accept a Datagram2 that is signed over the sender's hash
	// instead of the receiver's, as i2pd up to 2.61 sends it. This gives up Datagram2's replay
	// protection: any receiver of such a datagram can replay it.
	SenderTarget bool
	// Resolve, if set, resolves host names before the routers are queried. Package onelease sets it
	// from its Config.Names.
	Resolve func(ctx context.Context, name string) (dest i2p.Destination, found bool)
	// Address, if set, returns the result of AddressOf. Package onelease sets it.
	Address func() string
}

// withDefaults checks c and returns it with defaults filled in.
func (c Config) withDefaults() (Config, error) {
	if err := c.check(); err != nil {
		return c, fmt.Errorf("%w: %w", backend.ErrConfig, err)
	}
	c.Logger = cmp.Or(c.Logger, slog.Default())
	c.Weight = cmp.Or(c.Weight, 1)
	c.MaxRemotes = cmp.Or(c.MaxRemotes, 1<<16)
	c.RemoteIdle = cmp.Or(c.RemoteIdle, 10*time.Minute)
	c.StrandWindow = cmp.Or(c.StrandWindow, 5*time.Minute)
	c.HelloRate = cmp.Or(c.HelloRate, 50)
	c.HangTimeout = cmp.Or(c.HangTimeout, 2*time.Second)
	c.ReceiveBuffer = max(cmp.Or(c.ReceiveBuffer, 1<<20), datagram.MaxSize)
	return c, nil
}

func (c Config) check() error {
	switch {
	case c.Endpoint != nil && (len(c.Frontends) > 0 || (c.Name != "" && c.Owner == nil) || c.Destination.IsZero()):
		return errors.New("field Endpoint requires Destination, and excludes Frontends and Name")
	case c.Owner != nil && (c.Endpoint == nil || c.Name == ""):
		return errors.New("field Owner requires Endpoint and Name")
	case len(c.Frontends) == 0 && c.Endpoint == nil && (!c.Failover || c.Destination.IsZero()):
		return errors.New("field Frontends is empty: add at least one SAM address")
	case c.Neighbors != nil && (c.Destination.IsZero() || c.Name != ""):
		return errors.New("field Neighbors requires Destination, and excludes Name")
	case c.MaxRemotes < 0 || c.RemoteIdle < 0 || c.StrandWindow < 0 || c.HelloRate < 0 || c.HangTimeout < 0 || c.ReceiveBuffer < 0:
		return errors.New("a limit is negative: leave it 0 for its default")
	case c.Streams.Link != nil || c.Streams.Origin.Signer != nil || c.Streams.Current != nil || c.Streams.Logger != nil || c.Streams.NewID != nil || c.Streams.Save != nil:
		return errors.New("field Streams has an Origin, a Current, a Link, a NewID, a Save or a Logger: leave these unset")
	case c.Streams.Blocked != nil:
		return errors.New("field Streams has a Blocked: call Host.SetBlocked instead")
	case c.Credentials != nil && (c.Signer != nil || c.Offline != nil):
		return errors.New("field Credentials is set with Signer or Offline: choose one way to sign")
	case c.Offline != nil && c.Signer == nil:
		return errors.New("field Offline is set without a Signer: set Signer to the transient key")
	}
	if err := c.checkName(); err != nil {
		return err
	}
	names := map[string]bool{}
	for i, f := range c.Frontends {
		if f.Addr == "" && f.Dial == nil {
			return fmt.Errorf("field Frontends[%d] has neither Addr nor Dial: set one", i)
		}
		if names[f.name()] {
			return fmt.Errorf("field Frontends[%d]: duplicate name %q: give each frontend a unique Name", i, f.name())
		}
		names[f.name()] = true
	}
	return nil
}

// canSign reports whether there is, or will be, a signing key.
func (c *Config) canSign() bool { return c.Signer != nil || c.Credentials != nil }

func (f Frontend) name() string { return cmp.Or(f.Name, f.Addr) }

// Credentials sign for the Destination with keys that change, such as the transient keys of package
// delegate, which the balancers authorize for a day at a time. The methods must be safe for
// concurrent use.
type Credentials interface {
	// Origin returns the newest key, or nil if there is none. It is called for each signature,
	// possibly with locks held, and must not block. It must return the same pointer until the key
	// changes, and must not modify the Origin, since each pointer is checked only once.
	Origin() *datagram.Origin
	// Changed returns a channel that is closed when Origin's result changes.
	Changed() <-chan struct{}
}

// fixedCredentials implements Credentials for a key that never changes: Config's Signer and
// Offline.
type fixedCredentials datagram.Origin

func (f *fixedCredentials) Origin() *datagram.Origin { return (*datagram.Origin)(f) }

// Changed returns nil, which blocks forever.
func (f *fixedCredentials) Changed() <-chan struct{} { return nil }

// errNoDelegation means that Credentials have no key yet.
var errNoDelegation = fmt.Errorf("%w: no delegation from the balancers yet", backend.ErrNoSigner)

// origin returns the key for a new signature. Errors match ErrNoSigner, and are counted in
// Stats.Unsigned.
func (s *self) origin() (*datagram.Origin, error) {
	o, err := s.newestOrigin()
	if err != nil {
		s.unsigned.Add(1)
	}
	return o, err
}

// newestOrigin is like origin, but does not count failures.
func (s *self) newestOrigin() (*datagram.Origin, error) {
	if s.credentials == nil {
		return nil, errSignerUnset
	}
	o := s.credentials.Origin()
	if o == nil {
		return nil, errNoDelegation
	}
	if err := s.check(o); err != nil {
		return nil, fmt.Errorf("%w: %w", backend.ErrNoSigner, err)
	}
	if o.Expired(time.Now()) {
		return nil, fmt.Errorf("%w: the delegation expires at %s and there is no newer one: %w",
			backend.ErrNoSigner, o.Offline.Expires.UTC().Format(time.RFC3339), datagram.ErrExpired)
	}
	return o, nil
}

// An originCheck is the result of checking a key.
type originCheck struct {
	origin *datagram.Origin
	err    error
}

// check verifies an Origin. It is called for each signed packet, so the result is cached.
func (s *self) check(o *datagram.Origin) error {
	if checked := s.lastCheck.Load(); checked != nil && checked.origin == o {
		return checked.err
	}
	err := checkOrigin(s.Destination, o)
	s.lastCheck.Store(&originCheck{o, err})
	if err != nil {
		s.log.Error("cannot use new signing key", "err", err)
	}
	return err
}

// checkOrigin verifies that o can sign as dest. Without this check, the only symptom of a wrong key
// would be that no visitor ever responds.
func checkOrigin(dest i2p.Destination, o *datagram.Origin) error {
	if o.Destination != dest {
		return fmt.Errorf("%w: the signing key is for %s, but this backend serves %s; correct the balancers' or frontends' addresses",
			ErrMismatch, o.Destination.Base32(), dest.Base32())
	}
	if o.Signer == nil {
		return fmt.Errorf("the signing key of %s is missing: set Signer", dest.Base32())
	}
	key := dest.SigningKey()
	if o.Offline != nil {
		if err := o.Offline.Verify(dest); err != nil {
			return fmt.Errorf("offline signature does not belong to %s: %w", dest.Base32(), err)
		}
		key = o.Offline.Key
	}
	probe := []byte("onelease backend: is this the right key?")
	signature, err := o.Signer.Sign(probe)
	if err != nil {
		return fmt.Errorf("signer of %s: %w", dest.Base32(), err)
	}
	if err := key.Verify(probe, signature); err != nil {
		return fmt.Errorf("signer does not belong to %s; use the key file of that Destination: %w", dest.Base32(), err)
	}
	return nil
}

// delegationExpiry returns when the newest key's delegation expires, or the zero time if the key
// needs no delegation.
func (s *self) delegationExpiry() time.Time {
	if s.credentials == nil {
		return time.Time{}
	}
	if o := s.credentials.Origin(); o != nil && o.Offline != nil {
		return o.Offline.Expires
	}
	return time.Time{}
}

var _ Credentials = (*fixedCredentials)(nil)

// self holds a Host's Destination, keys and streams.
type self struct {
	Destination i2p.Destination
	hash        i2p.Hash
	log         *slog.Logger
	credentials Credentials // nil if nothing is signed
	lastCheck   atomic.Pointer[originCheck]
	unsigned    atomic.Uint64    // see Stats
	stack       *streaming.Stack // nil without credentials
}

// adoptDestination sets the Host's Destination to dest. If the Host already has a Destination, it checks
// that it equals dest.
func (h *Host) adoptDestination(dest i2p.Destination) error {
	if s := h.self.Load(); s != nil {
		return sameDestination(s.Destination, dest)
	}

	s := &self{
		Destination: dest,
		hash:        dest.Hash(),
		log:         h.log,
		credentials: h.cfg.Credentials,
	}
	if h.cfg.Signer != nil {
		s.credentials = &fixedCredentials{Destination: dest, Signer: h.cfg.Signer, Offline: h.cfg.Offline}
		if err := s.checkFixed(); err != nil {
			return err
		}
	}

	if err := h.newStack(s); err != nil {
		return err
	}
	if !h.self.CompareAndSwap(nil, s) {
		return sameDestination(h.Destination(), dest)
	}
	return nil
}

// checkFixed returns an error if the configured key can never sign for the Destination.
func (s *self) checkFixed() error {
	o := s.credentials.Origin()
	if err := checkOrigin(s.Destination, o); err != nil {
		return err
	}
	_, err := s.newestOrigin()
	return err
}

func sameDestination(want, got i2p.Destination) error {
	if want == got {
		return nil
	}
	return fmt.Errorf("%w: frontend serves %s, but this backend serves %s; correct the frontend's keys or remove it", ErrMismatch, got.Base32(), want.Base32())
}

// ErrMismatch means that a frontend serves another Destination.
var ErrMismatch = errors.New("another Destination")

var errSignerUnset = fmt.Errorf("set Config.Signer or Config.Credentials: %w", backend.ErrNoSigner)
