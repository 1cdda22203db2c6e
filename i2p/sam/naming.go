package sam

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/lru"
)

const (
	// maxLookups is how many lookups a client may have in progress.
	maxLookups = 32
	// lookupTimeout limits each lookup.
	lookupTimeout = time.Minute
)

// onNamingLookup replies immediately if no router is needed, and otherwise when the Router has
// returned a result. The connection keeps serving commands in the meantime, so replies may be out
// of order.
func (c *conn) onNamingLookup() error {
	name := c.Command.Value("NAME")
	host, ok := c.s.cfg.Router.(OptionsRouter)
	if c.Command.Flag("OPTIONS", false) && ok && name != "" {
		c.lookupOptions(host, name)
		return nil
	}
	d, err, known := c.lookupLocal(name)
	if known {
		c.namingReply(name, d, err)
		return nil
	}
	if !c.startLookup(name, func(d i2p.Destination, err error) { c.namingReply(name, d, err) }) {
		c.namingReply(name, d, errManyLookups)
	}
	return nil
}

var errManyLookups = Refusef(ResultI2PError, "%d lookups are in progress; wait for one to finish", maxLookups)

// An OptionsRouter is a Router that also looks up the options of a LeaseSet. They are nil if the router
// does not report them. An error may also be ResultLeaseSetNotFound, with the Destination if that
// is known.
type OptionsRouter interface {
	LookupOptions(ctx context.Context, name string) (i2p.Destination, i2p.Mapping, error)
}

// lookupOptions replies to a NAMING LOOKUP with OPTIONS=true (proposal 167). The reply repeats that
// option, so that a client can distinguish it from the reply to a plain lookup.
func (c *conn) lookupOptions(host OptionsRouter, name string) {
	query := name
	if d, err, known := c.lookupLocal(name); known {
		if err != nil {
			c.w.Append(func(b []byte) []byte { return AppendNamingReply(b, name, Named{}, err) })
			return
		}
		query = d.Base32()
	}
	started := c.goLookup(func(ctx context.Context) {
		d, options, err := host.LookupOptions(ctx, query)
		found := Named{Destination: d, Options: options, Asked: true}
		c.w.Append(func(b []byte) []byte { return AppendNamingReply(b, name, found, lookupError(err)) })
	})
	if !started {
		c.namingReply(name, i2p.Destination{}, errManyLookups)
	}
}

// lookupLocal resolves names that need no router: ME, base64, and cached names.
func (c *conn) lookupLocal(name string) (d i2p.Destination, err error, known bool) {
	switch {
	case name == "":
		return d, Refusef(ResultInvalidKey, "NAME is missing"), true
	case name == "ME":
		d, up := c.s.cfg.Router.Destination()
		if !up {
			err = errRouterDown
		}
		return d, err, true
	case isBase64([]byte(name)):
		d, err := c.decode([]byte(name))
		return d, err, true
	}
	d, known = c.dests.find([]byte(name))
	return d, nil, known
}

// startLookup queries the Router in a new goroutine and calls done with the result. It returns false
// if too many lookups are in progress.
func (c *conn) startLookup(name string, done func(i2p.Destination, error)) bool {
	return c.goLookup(func(ctx context.Context) {
		d, err := c.s.cfg.Router.Lookup(ctx, name)
		if _, e := i2p.ParseBase32(name); err == nil && e == nil {
			c.dests.put(name, d)
		}
		done(d, lookupError(err))
	})
}

// goLookup runs a lookup in the background. It returns false if no slot is free.
func (c *conn) goLookup(lookup func(ctx context.Context)) bool {
	select {
	case c.lookupSlots <- struct{}{}:
	default:
		return false
	}
	go func() {
		defer func() { <-c.lookupSlots }()
		ctx, cancel := context.WithTimeout(c.ctx, lookupTimeout)
		defer cancel()
		lookup(ctx)
	}()
	return true
}

// lookupError maps an error from the Router to a Result.
func lookupError(err error) error {
	switch {
	case errors.Is(err, ResultKeyNotFound):
		return Refusef(ResultKeyNotFound, "the router does not know that name")
	case errors.Is(err, context.DeadlineExceeded):
		return Refusef(ResultTimeout, "%v", err)
	case errors.Is(err, i2p.ErrInvalid), errors.Is(err, i2p.ErrUnsupported):
		return Refusef(ResultInvalidKey, "%v", err)
	}
	return err
}

func (c *conn) namingReply(name string, d i2p.Destination, err error) {
	c.w.Append(func(b []byte) []byte { return AppendNamingReply(b, name, Named{Destination: d}, err) })
}

// A Named is the result of a lookup.
type Named struct {
	Destination i2p.Destination
	// Options are the LeaseSet's options. Only as many as fit into a line are printed ("Name Lookup
	// Options").
	Options i2p.Mapping
	// Asked makes the reply include OPTIONS=true, an extension between frontends and backends.
	Asked bool
}

// maxName is the length in bytes of the longest name that a PacketClient looks up. A reply with such a name stays
// within MaxLine.
const maxName = 2 << 10

// AppendNamingReply appends the whole reply to a NAMING LOOKUP. If a failure would exceed MaxLine, which closes a
// client's connection, it repeats only the beginning of the name.
func AppendNamingReply(b []byte, name string, found Named, err error) []byte {
	reply := appendNamingReply(b, name, found, err)
	if err == nil || len(reply)-len(b) <= MaxLine {
		return reply
	}
	return appendNamingReply(b, name[:min(len(name), maxName)], found, err)
}

func appendNamingReply(b []byte, name string, found Named, err error) []byte {
	b = AppendOption(AppendCommand(b, KindNamingReply), "RESULT", string(ResultOf(err)))
	b = AppendOption(b, "NAME", name)
	if found.Asked {
		b = AppendOption(b, "OPTIONS", "true")
	}
	if err != nil {
		return append(AppendMessage(b, err), '\n')
	}
	b = AppendOption(b, "VALUE", found.Destination.Base64())
	return append(appendLeaseSetOptions(b, found.Options), '\n')
}

// optionPrefix precedes the key of each LeaseSet option in a reply.
const optionPrefix = "OPTION:"

// appendLeaseSetOptions appends the options of a LeaseSet, sorted by key. They come from an
// untrusted peer, so those that would break the line are skipped.
func appendLeaseSetOptions(b []byte, options i2p.Mapping) []byte {
	start := len(b)
	for _, key := range slices.Sorted(maps.Keys(options)) {
		value := options[key]
		if strings.ContainsAny(key, "= \t\r\n\"\\") || key == "" || strings.ContainsAny(value, "\r\n") || !utf8.ValidString(key+value) {
			continue
		}
		oldLen := len(b)
		if b = AppendOption(b, optionPrefix+key, value); len(b)-start > maxOptionsSize {
			return b[:oldLen]
		}
	}
	return b
}

// maxOptionsSize limits the size of the options in a reply, so that the line stays within MaxLine.
const maxOptionsSize = MaxLine - 2<<10

// isBase64 reports whether name is the base64 of a Destination: the shortest has 516
// characters, the longest host name 255.
func isBase64(name []byte) bool { return len(name) > 255 }

// decode parses a Destination in base64, using the cache.
func (c *conn) decode(name []byte) (i2p.Destination, error) {
	if d, ok := c.dests.find(name); ok {
		return d, nil
	}
	d, err := i2p.ParseDestinationBase64(string(name))
	if err != nil {
		return d, Refusef(ResultInvalidKey, "%v", err)
	}
	c.dests.put(string(name), d)
	return d, nil
}

// A destCache caches Destinations by their names in commands: base64 or b32. Router names are not
// cached, since their Destinations may change.
type destCache struct {
	mu    sync.Mutex
	names lru.Cache[string, i2p.Destination]
}

// find looks up a name without copying it out of the read buffer.
func (c *destCache) find(name []byte) (i2p.Destination, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return lru.GetBytes(&c.names, name)
}

func (c *destCache) put(name string, d i2p.Destination) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.names.Put(name, d)
}

// A NameCache caches the base64 of up to about 4,000 recently used Destinations. The zero value is
// empty. It is safe for concurrent use.
type NameCache struct {
	mu    sync.Mutex
	names lru.Cache[i2p.Destination, string]
}

// Base64 returns d in I2P's base64.
func (c *NameCache) Base64(d i2p.Destination) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	name, ok := c.names.Get(d)
	if !ok {
		name = d.Base64()
		c.names.Put(d, name)
	}
	return name
}
