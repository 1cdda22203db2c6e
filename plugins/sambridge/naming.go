package sambridge

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/internal/lru"
)

// maxLookups limits a connection's concurrent lookups.
const maxLookups = 32

// onNamingLookup handles NAMING LOOKUP. It replies immediately if no router is needed. Otherwise
// the lookup runs in the background while the connection handles further commands, and replies may
// be sent out of order. A connection without a session may still become a stream, so it waits for
// the lookup before it handles the next command.
func (c *conn) onNamingLookup() error {
	name := c.Command.Value("NAME")
	options := c.Command.Flag("OPTIONS", false)
	found, err, known := c.lookupLocal(name, options)
	if known {
		return c.namingReply(name, found, err)
	}
	if c.session == nil {
		connected := c.whileConnected(func(ctx context.Context) { found, err = c.b.lookup(ctx, nil, name, options) })
		if !connected {
			return sam.ErrQuit
		}
		return c.namingReply(name, found, err)
	}
	return c.startLookup(c.session, name, options)
}

// startLookup looks up a name in the background.
func (c *conn) startLookup(s *session, name string, options bool) error {
	if c.lookups == nil {
		c.lookups = make(chan struct{}, maxLookups)
	}
	slots := c.lookups
	select {
	case slots <- struct{}{}:
	default:
		return c.namingReply(name, sam.Named{}, sam.Refusef(sam.ResultI2PError, "%d lookups are in progress; wait for one", maxLookups))
	}
	go func() {
		defer func() { <-slots }()
		found, err := c.b.lookup(s.ctx, s, name, options)
		if s.ctx.Err() == nil {
			c.namingReply(name, found, err)
		}
	}()
	return nil
}

// lookupLocal resolves the names that need no router: ME, the addresses of the bridge's other
// sessions (which may not be in the netDB), and base64 Destinations if no LeaseSet options are
// requested. It reports known as false if a router must be queried.
func (c *conn) lookupLocal(name string, options bool) (found sam.Named, err error, known bool) {
	switch {
	case name == "":
		return found, sam.Refusef(sam.ResultInvalidKey, "NAME is missing"), true
	case name == "ME" && c.session == nil:
		return found, sam.Refusef(sam.ResultKeyNotFound, "no session on this connection; begin with SESSION CREATE"), true
	case name == "ME":
		found.Destination = c.session.Hosted.Keys().Destination
		if options {
			found.Options = c.session.Hosted.LeaseSetOptions()
		}
		return found, nil, true
	case formOf(name) != inBase64:
		if hash, err := i2p.ParseBase32(name); err == nil && !options {
			found.Destination, known = c.b.sessions.destination(hash)
			return found, nil, known
		}
		err := checkName(name)
		return found, err, err != nil
	}
	found.Destination, err = i2p.ParseDestinationBase64(name)
	if err != nil {
		err = sam.Refusef(sam.ResultInvalidKey, "NAME: %v", err)
	}
	return found, err, err != nil || !options
}

// lookup queries the routers, through the session's Destination if s is not nil.
func (b *Bridge) lookup(ctx context.Context, s *session, name string, options bool) (found sam.Named, err error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	byHash := formOf(name) != byName
	if formOf(name) == inBase64 {
		dest, err := i2p.ParseDestinationBase64(name)
		if err != nil {
			return found, err
		}
		name = dest.Base32()
	}
	if r := b.resolverFor(s, name); options {
		found.Destination, found.Options, err = r.LookupOptions(ctx, name)
	} else {
		found.Destination, err = r.Lookup(ctx, name)
	}
	if err == nil {
		return found, nil
	}
	err = lookupError(err, byHash)
	if byHash && options && errors.Is(err, sam.ResultKeyNotFound) {
		err = errNoLeaseSet // the hash is known, so only the LeaseSet can be missing
	}
	return found, err
}

// A resolver is a Host or a Hosting.
type resolver interface {
	Lookup(ctx context.Context, name string) (i2p.Destination, error)
	LookupOptions(ctx context.Context, name string) (i2p.Destination, i2p.Mapping, error)
}

// resolverFor returns the resolver for a lookup by s, which may be nil.
func (b *Bridge) resolverFor(s *session, name string) resolver {
	site := b.cfg.Site
	switch {
	case s != nil:
		return s.Hosted.Host()
	case site == nil:
		return b.cfg.Hosting
	case formOf(name) == byName: // the site has the address book
		return site.Host
	}
	if hosting, err := site.Hosting(); err == nil {
		return hosting
	}
	return site.Host
}

const unknownHostName = "no address book has that host name; add names with the bridge's --hosts and --subscription"

var errNoLeaseSet = sam.Refusef(sam.ResultLeaseSetNotFound, "the netDB has no LeaseSet for the Destination")

// lookupError returns the reply to a failed lookup of a hash or a host name.
func lookupError(err error, byHash bool) error {
	switch result := lookupResult(err); {
	case result == sam.ResultLeaseSetNotFound:
		return errNoLeaseSet
	case result == sam.ResultTimeout:
		return sam.Refusef(result, "no router has answered in time")
	case result != sam.ResultKeyNotFound:
		return sam.Refusef(result, "%v", err)
	case byHash:
		return sam.Refusef(result, "the netDB has no LeaseSet for the Destination: it is not running, or publishes none")
	}
	return sam.Refusef(sam.ResultKeyNotFound, unknownHostName)
}

// lookupResult returns the Result for a lookup's error.
func lookupResult(err error) sam.Result {
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return sam.ResultTimeout
	case errors.Is(err, i2p.ErrInvalid), errors.Is(err, i2p.ErrUnsupported):
		return sam.ResultInvalidKey
	case errors.Is(err, i2cp.ErrNoLeaseSet): // from a lookup without a session
		return sam.ResultLeaseSetNotFound
	case errors.Is(err, i2cp.ErrNotFound):
		return sam.ResultKeyNotFound
	}
	return sam.ResultOf(err)
}

func (c *conn) namingReply(name string, found sam.Named, err error) error {
	return c.send(func(b []byte) []byte { return sam.AppendNamingReply(b, name, found, err) })
}

const (
	// nameTTL is how long the Destination of a host name is cached.
	nameTTL = 5 * time.Minute
	// noExpiry is the TTL of names that cannot change.
	noExpiry = time.Duration(0)
)

// A peerCache holds the Destinations that clients send to, keyed by the name that the client used:
// base64, a b32 address or a host name. Its zero value is an empty cache.
type peerCache struct {
	mu     sync.Mutex
	recent lru.Cache[string, peerEntry]
}

type peerEntry struct {
	peer    *i2p.Addr
	expires time.Time // zero if the entry never expires
}

// find returns the cached peer for a name, or nil. It takes bytes, so that a name in a read buffer
// need not be copied.
func (c *peerCache) find(name []byte) *i2p.Addr {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := lru.GetBytes(&c.recent, name)
	if !ok || (!e.expires.IsZero() && time.Now().After(e.expires)) {
		return nil
	}
	return e.peer
}

func (c *peerCache) put(name string, peer *i2p.Addr, ttl time.Duration) {
	e := peerEntry{peer: peer}
	if ttl != noExpiry {
		e.expires = time.Now().Add(ttl)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.recent.Put(name, e)
}

// ttlOf returns how long the Destination of a name is cached.
func ttlOf(name string) time.Duration {
	if strings.HasSuffix(name, ".b32.i2p") {
		return noExpiry
	}
	return nameTTL
}
