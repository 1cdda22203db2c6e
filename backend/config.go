package backend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/dispatch"
	"github.com/onelease/onelease/internal/pluginwire"
)

// Errors that callers of this package can tell apart. A service in a plugin gets
// the same ones: package pluginwire takes them across.
var (
	// ErrConfig says that a Config cannot work; the message names the field.
	ErrConfig = pluginwire.ErrConfig
	// ErrNoFrontend says that no frontend is connected, or that the remote's was
	// lost just now and no other is ready for it yet. It is worth trying again.
	ErrNoFrontend = pluginwire.ErrNoFrontend
	// ErrNoSigner says that there is no key to sign with: Config has neither Signer nor
	// Credentials, or the Credentials have no permission that is valid now. The latter
	// passes; it is datagram.ErrExpired too if there was one.
	ErrNoSigner = pluginwire.ErrNoSigner
	errUnset    = fmt.Errorf("set Config.Signer or Config.Credentials: %w", ErrNoSigner)
	// ErrPortInUse says that a port of that kind is open already, for streams or
	// datagrams.
	ErrPortInUse = streaming.ErrPortInUse
	// ErrTooLarge says that a datagram's payload does not fit; the message
	// says how much does.
	ErrTooLarge = datagram.ErrTooLarge
	// ErrMismatch says that a frontend serves another Destination.
	ErrMismatch = errors.New("another Destination")
)

// A Frontend says how to connect to a frontend.
type Frontend struct {
	// Name stands in the log and in Stats; Addr if it is empty.
	Name string
	// Addr is the host and port of its SAM listener.
	Addr string
	// Dial connects to it in place of plain TCP to Addr: with TLS, or within
	// the process.
	Dial func(ctx context.Context) (net.Conn, error)
}

// Config is what a Host is made of. Frontends must be set; for the others the
// zero value is a working default.
type Config struct {
	// Frontends all serve the same Destination.
	Frontends []Frontend
	// Endpoint, in place of Frontends, has the encrypted sessions of the Destination above
	// routers of our own. It needs Destination and Signer. The program that makes it
	// connects the routers and signs the LeaseSets, as package onelease does.
	Endpoint *endpoint.Endpoint
	// Owner, with Endpoint and Name, connects one of several backends to the one that has the sessions.
	// Package onelease sets it.
	Owner *dispatch.Port
	// Failover means that another backend can take the visitors although this one has no Name.
	Failover bool
	// Name tells the backends of a Destination apart, if there are several: 1 to 64
	// of a-z, 0-9, ".", "_" and "-", different for each. Frontends then give each packet
	// to one of them, and a remote keeps to one. All must serve the same ports.
	// Behind frontends of a cluster it is the name in the certificate. Without one
	// the Host gets all packets, as if it were alone.
	Name string
	// Weight is this backend's share of new streams and datagrams, 1 to 65535, in
	// proportion to the others' that are no Standby; 0 means 1. It counts from the first
	// Listen or ListenPacket on. See SetWeight and Drain.
	Weight int
	// Standby says that new streams come only while no other backend takes any.
	Standby bool
	// Destination is the one that the frontends must serve. If it is zero, the
	// first frontend to answer decides.
	Destination i2p.Destination
	// Signer signs what the Destination sends. Without one, and without
	// Credentials, only Raw and Datagram3 can be opened, there are no streams,
	// and remotes of a lost frontend are not moved to another.
	Signer i2p.Signer
	// Offline is the Destination's permission if Signer's key is a transient
	// one. Datagram cannot be opened then, since it has no place for it. When it
	// has expired nothing new is signed: Credentials get a newer one in time.
	Offline *i2p.OfflineSignature
	// Credentials, in place of Signer and Offline, sign with keys that change. The
	// newest key is used for all that is new; a stream keeps the one that it began
	// with. Until there is a first key, Listen works, and whatever needs a signature
	// fails with ErrNoSigner.
	Credentials Credentials
	// Neighbors, if set, are the other Hosts of this process, with which this one
	// exchanges packets directly. It needs Destination, and no Name.
	Neighbors *Neighbors
	// Logger is slog.Default() if nil. Remotes appear at debug level only.
	Logger *slog.Logger

	// Streams are the limits and timeouts of streams, each with a default. Its
	// Origin, Current, Link, NewID and Logger are the Host's: leave them unset.
	Streams streaming.Config

	// MaxRemotes is how many remotes are remembered: 65,536. The one that was
	// heard least recently goes first. Each takes about 1.5 KiB.
	MaxRemotes int
	// RemoteIdle is how long a remote is remembered that is not heard: 10 min,
	// the life of a lease.
	RemoteIdle time.Duration
	// StrandWindow is how recently a remote of a lost frontend must have been
	// heard to be pinged through another: 5 min. Those that were silent for longer
	// begin a new session by themselves.
	StrandWindow time.Duration
	// HelloRate is how many pings to remotes of lost frontends ("hellos") go out per
	// second and frontend: 50. For each, the router looks a LeaseSet up and encrypts
	// the first message of a session, which takes it about a millisecond.
	HelloRate int
	// HangTimeout is how long a frontend may leave pings without an answer until it
	// counts as lost: 2 s.
	// Eight measured round trips are added for TCP's retransmissions.
	HangTimeout time.Duration
	// ReceiveBuffer is how many bytes wait in each PacketConn: 1 MiB. Datagrams that
	// come while it is full are dropped and counted.
	ReceiveBuffer int
	// SenderTarget also takes a Datagram2 that is signed over its sender's hash in
	// place of ours, as i2pd up to 2.58 does. That gives up the protection of
	// Datagram2: such datagrams can be replayed by any of their receivers.
	SenderTarget bool
	// Resolve, if set, resolves host names before the routers are asked. Package onelease sets it from its
	// Config.Names.
	Resolve func(ctx context.Context, name string) (dest i2p.Destination, found bool)
}

// withDefaults checks c and returns it with defaults filled in.
func (c Config) withDefaults() (Config, error) {
	if err := c.check(); err != nil {
		return c, fmt.Errorf("%w: %w", ErrConfig, err)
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
	case c.Endpoint != nil && (len(c.Frontends) > 0 || c.Name != "" && c.Owner == nil || c.Destination.IsZero()):
		return errors.New("field Endpoint requires Destination, and excludes Frontends and Name")
	case c.Owner != nil && (c.Endpoint == nil || c.Name == ""):
		return errors.New("field Owner requires Endpoint and Name")
	case len(c.Frontends) == 0 && c.Endpoint == nil:
		return errors.New("field Frontends is empty: name one SAM address at least")
	case c.Neighbors != nil && (c.Destination.IsZero() || c.Name != ""):
		return errors.New("field Neighbors requires Destination, and excludes Name")
	case c.MaxRemotes < 0 || c.RemoteIdle < 0 || c.StrandWindow < 0 || c.HelloRate < 0 || c.HangTimeout < 0 || c.ReceiveBuffer < 0:
		return errors.New("a limit is negative: leave it 0 for its default")
	case c.Streams.Link != nil || c.Streams.Origin.Signer != nil || c.Streams.Current != nil || c.Streams.Logger != nil || c.Streams.NewID != nil || c.Streams.Save != nil:
		return errors.New("field Streams has an Origin, a Current, a Link, a NewID, a Save or a Logger: leave these unset")
	case c.Credentials != nil && (c.Signer != nil || c.Offline != nil):
		return errors.New("field Credentials is set with Signer or Offline: choose one way to sign")
	case c.Offline != nil && c.Signer == nil:
		return errors.New("field Offline is set without a Signer: set the Signer of its transient key")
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
			return fmt.Errorf("field Frontends[%d]: %q is there twice: give each a unique Name", i, f.name())
		}
		names[f.name()] = true
	}
	return nil
}

// signs reports whether there is, or will be, a key to sign with.
func (c *Config) signs() bool { return c.Signer != nil || c.Credentials != nil }

func (f Frontend) name() string { return cmp.Or(f.Name, f.Addr) }

// Credentials sign for the Destination with keys that change. Those of package
// delegate are transient keys, which the balancers permit for a day at a time. The
// methods are called by many goroutines.
type Credentials interface {
	// Origin returns the newest key, or nil while there is none. It is called for
	// each signature, also with locks held, and must not block. It returns the same
	// pointer until there is another key, and the Origin behind it must not change:
	// each pointer is checked once.
	Origin() *datagram.Origin
	// Changed is closed when Origin returns another than it did before the call.
	Changed() <-chan struct{}
}

// fixed are Credentials that never change: Config's Signer and Offline.
type fixed datagram.Origin

func (f *fixed) Origin() *datagram.Origin { return (*datagram.Origin)(f) }

// Changed is nil, which is never closed.
func (f *fixed) Changed() <-chan struct{} { return nil }

// errNoPermission says that Credentials have no key yet.
var errNoPermission = fmt.Errorf("%w: no delegation from the balancers yet", ErrNoSigner)

// origin returns the key for a new signature. The error is ErrNoSigner, and is counted.
func (s *self) origin() (*datagram.Origin, error) {
	o, err := s.newest()
	if err != nil {
		s.unsigned.Add(1)
	}
	return o, err
}

// newest is origin without the count.
func (s *self) newest() (*datagram.Origin, error) {
	if s.credentials == nil {
		return nil, errUnset
	}
	o := s.credentials.Origin()
	if o == nil {
		return nil, errNoPermission
	}
	if err := s.check(o); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoSigner, err)
	}
	if o.Expired(time.Now()) {
		return nil, fmt.Errorf("%w: the delegation expires at %s and there is no newer one: %w",
			ErrNoSigner, o.Offline.Expires.UTC().Format(time.RFC3339), datagram.ErrExpired)
	}
	return o, nil
}

// An originCheck is the result of checking a key.
type originCheck struct {
	origin *datagram.Origin
	err    error
}

// check checks each new Origin once, though it is called for each packet that is signed.
func (s *self) check(o *datagram.Origin) error {
	if checked := s.checked.Load(); checked != nil && checked.origin == o {
		return checked.err
	}
	err := checkOrigin(s.Destination, o)
	s.checked.Store(&originCheck{o, err})
	if err != nil {
		s.log.Error("the new signing key cannot be used", "error", err)
	}
	return err
}

// checkOrigin has o sign a text as dest. With a wrong key, the only other symptom would be
// that no remote ever answers.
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
			return fmt.Errorf("offline signature is not of %s: %w", dest.Base32(), err)
		}
		key = o.Offline.Key
	}
	probe := []byte("onelease backend: is this the right key?")
	signature, err := o.Signer.Sign(probe)
	if err != nil {
		return fmt.Errorf("signer of %s: %w", dest.Base32(), err)
	}
	if err := key.Verify(probe, signature); err != nil {
		return fmt.Errorf("signer is not of %s, give the key file of that Destination: %w", dest.Base32(), err)
	}
	return nil
}

// until returns when the permission of the newest key ends; zero if it needs none.
func (s *self) until() time.Time {
	if s.credentials == nil {
		return time.Time{}
	}
	if o := s.credentials.Origin(); o != nil && o.Offline != nil {
		return o.Offline.Expires
	}
	return time.Time{}
}

var _ Credentials = (*fixed)(nil)

// self is the Destination of a Host, with its keys and its streams.
type self struct {
	Destination i2p.Destination
	hash        i2p.Hash
	log         *slog.Logger
	credentials Credentials // nil if nothing is signed
	checked     atomic.Pointer[originCheck]
	unsigned    atomic.Uint64    // see Stats
	stack       *streaming.Stack // nil without credentials
}

// adopt makes dest the Destination of h, or checks that it is.
func (h *Host) adopt(dest i2p.Destination) error {
	if s := h.self.Load(); s != nil {
		return sameDestination(s.Destination, dest)
	}
	s := &self{Destination: dest, hash: dest.Hash(), log: h.log, credentials: h.cfg.Credentials}
	if h.cfg.Signer != nil {
		s.credentials = &fixed{Destination: dest, Signer: h.cfg.Signer, Offline: h.cfg.Offline}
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

// checkFixed refuses a key that can never work.
func (s *self) checkFixed() error {
	o := s.credentials.Origin()
	if err := checkOrigin(s.Destination, o); err != nil {
		return err
	}
	_, err := s.newest()
	return err
}

func sameDestination(want, got i2p.Destination) error {
	if want == got {
		return nil
	}
	return fmt.Errorf("%w: it serves %s, this backend is of %s; correct its keys or leave it out", ErrMismatch, got.Base32(), want.Base32())
}
