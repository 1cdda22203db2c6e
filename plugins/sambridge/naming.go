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
	"github.com/onelease/onelease/internal/lib/lru"
)

// maxLookups is how many lookups a connection may have under way.
const maxLookups = 32

// onNamingLookup replies at once if no router is needed. Other replies come when they are
// known, in any order, while the connection goes on. On a connection without a session, which
// may become a stream, later commands wait.
func (c *conn) onNamingLookup() error {
	name := c.Command.Value("NAME")
	options := c.Command.Flag("OPTIONS", false)
	found, err, known := c.lookupLocal(name, options)
	if known {
		return c.namingReply(name, found, err)
	}
	if c.session == nil {
		here := c.whileConnected(func(ctx context.Context) { found, err = c.b.lookup(ctx, nil, name, options) })
		if !here {
			return sam.ErrQuit
		}
		return c.namingReply(name, found, err)
	}
	return c.startLookup(c.session, name, options)
}

// startLookup looks a name up while the connection goes on.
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

// lookupLocal resolves names that need no router: ME, other sessions of the bridge, which may
// not be in the netDB, and base64 without options.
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

// lookup asks the routers, by a session's Destination if there is one.
func (b *Bridge) lookup(ctx context.Context, s *session, name string, options bool) (found sam.Named, err error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTime)
	defer cancel()
	byHash := formOf(name) != byName
	if formOf(name) == inBase64 {
		dest, err := i2p.ParseDestinationBase64(name)
		if err != nil {
			return found, err
		}
		name = dest.Base32()
	}
	switch {
	case s == nil && options:
		found.Destination, found.Options, err = b.cfg.Hosting.LookupOptions(ctx, name)
	case s == nil:
		found.Destination, err = b.cfg.Hosting.Lookup(ctx, name)
	case options:
		found.Destination, found.Options, err = s.Hosted.Host().LookupOptions(ctx, name)
	default:
		found.Destination, err = s.Hosted.Host().Lookup(ctx, name)
	}
	if err == nil {
		return found, nil
	}
	err = lookupError(err, byHash)
	if byHash && options && errors.Is(err, sam.ResultKeyNotFound) {
		err = errNoLeaseSet // the hash is known, so only that can be missing
	}
	return found, err
}

const unknownHostName = "no address book has that host name; the bridge takes more names by --hosts and --subscription"

var errNoLeaseSet = sam.Refusef(sam.ResultLeaseSetNotFound, "the netDB has no LeaseSet for it")

// lookupError returns the reply to a failed lookup, of a hash or a host name.
func lookupError(err error, byHash bool) error {
	switch result := lookupResult(err); {
	case result == sam.ResultLeaseSetNotFound:
		return errNoLeaseSet
	case result == sam.ResultTimeout:
		return sam.Refusef(result, "no router has answered in time")
	case result != sam.ResultKeyNotFound:
		return sam.Refusef(result, "%v", err)
	case byHash:
		return sam.Refusef(result, "the netDB has no LeaseSet for it: it is not running, or publishes none")
	}
	return sam.Refusef(sam.ResultKeyNotFound, unknownHostName)
}

// lookupResult returns the Result of a lookup's error.
func lookupResult(err error) sam.Result {
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return sam.ResultTimeout
	case errors.Is(err, i2p.ErrInvalid), errors.Is(err, i2p.ErrUnsupported):
		return sam.ResultInvalidKey
	case errors.Is(err, i2cp.ErrNoLeaseSet): // of a lookup without a session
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
	// forGood is the time for names that cannot change.
	forGood = time.Duration(0)
)

// A peerCache has the Destinations that clients send to, by how they name them: base64, b32
// or host name. Its zero value is empty.
type peerCache struct {
	mu     sync.Mutex
	recent lru.Cache[string, peerEntry]
}

type peerEntry struct {
	peer  *i2p.Addr
	until time.Time // zero: for good
}

// find returns the peer of a name that is still in a read buffer, or nil.
func (c *peerCache) find(name []byte) *i2p.Addr {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := lru.GetBytes(&c.recent, name)
	if !ok || !e.until.IsZero() && time.Now().After(e.until) {
		return nil
	}
	return e.peer
}

func (c *peerCache) put(name string, peer *i2p.Addr, life time.Duration) {
	e := peerEntry{peer: peer}
	if life != forGood {
		e.until = time.Now().Add(life)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.recent.Put(name, e)
}

// ttlOf returns how long the Destination of a name is cached.
func ttlOf(name string) time.Duration {
	if strings.HasSuffix(name, ".b32.i2p") {
		return forGood
	}
	return nameTTL
}
