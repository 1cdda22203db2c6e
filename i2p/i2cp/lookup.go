package i2cp

import (
	"context"
	"encoding/binary"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
)

// lookupTimeout limits a lookup whose context has no deadline. i2pd gives up after 12 s.
const lookupTimeout = 15 * time.Second

// maxLookups is how many lookups may wait for a reply.
const maxLookups = 1000

// LookupHash asks the router for the Destination of a hash. i2pd needs tunnels for that, and fails
// immediately without them. The error is ErrNotFound if the router does not find it, and otherwise
// ErrNoSession, ErrQueueFull or ctx's error. If ctx has no deadline, the lookup times out after 15
// s. The Handler must not call LookupHash.
func (c *Client) LookupHash(ctx context.Context, hash i2p.Hash) (i2p.Destination, error) {
	dest, err := c.lookup(ctx, HostLookup{Kind: LookupByHash, Hash: hash})
	if err == nil && dest.Hash() != hash {
		err = fmt.Errorf("the router answered with another Destination: %w", ErrNotFound)
	}
	if err != nil {
		return i2p.Destination{}, fmt.Errorf("look up %s: %w", hash.Base32(), err)
	}
	return dest, nil
}

// LookupName asks the router for the Destination of a host name in its address book. A b32
// address is looked up by its hash, as in LookupHash.
func (c *Client) LookupName(ctx context.Context, name string) (i2p.Destination, error) {
	name = i2p.HostName(name)
	if strings.HasSuffix(name, ".b32.i2p") {
		if hash, err := i2p.ParseBase32(name); err == nil {
			return c.LookupHash(ctx, hash)
		}
	}
	dest, err := c.lookup(ctx, HostLookup{Kind: LookupByName, Name: name})
	if err != nil {
		return i2p.Destination{}, fmt.Errorf("look up %.60q: %w", name, err)
	}
	return dest, nil
}

// LookupOptions is like LookupName but also returns the options of the LeaseSet. They are nil, as
// opposed to empty, if the router does not report them. That applies to i2pd, and to Java I2P
// before 2.10, which is not asked for them. The error may also be ErrNoLeaseSet, with the
// Destination if the router knows it.
func (c *Client) LookupOptions(ctx context.Context, name string) (i2p.Destination, i2p.Mapping, error) {
	name = i2p.HostName(name)
	if router, ok := c.Router(); ok && !router.LooksUpOptions() {
		dest, err := c.LookupName(ctx, name)
		return dest, nil, err
	}
	m := HostLookup{Kind: LookupOptionsByName, Name: name}
	if hash, err := i2p.ParseBase32(name); err == nil {
		m = HostLookup{Kind: LookupOptionsByHash, Hash: hash}
	}
	reply, err := c.query(ctx, m)
	switch {
	case err != nil:
	case reply.Result == HostFound && (m.Kind.byName() || reply.Destination.Hash() == m.Hash):
		return reply.Destination, reply.Options, nil
	case reply.Result == HostNoLeaseSet:
		err = ErrNoLeaseSet
	default: // i2pd's answer to unknown kinds
		dest, err := c.LookupName(ctx, name)
		return dest, nil, err
	}
	return reply.Destination, nil, fmt.Errorf("look up %.60q with its options: %w", name, err)
}

// Router returns the router of the current session, or of Visit's connection; false if there is
// none.
func (c *Client) Router() (Router, bool) {
	if s := c.current.Load(); s != nil {
		return s.router, true
	}
	return Router{}, false
}

func (c *Client) lookup(ctx context.Context, m HostLookup) (i2p.Destination, error) {
	reply, err := c.query(ctx, m)
	if err == nil && reply.Result != HostFound {
		err = fmt.Errorf("%w: the router's answer is %q", ErrNotFound, reply.Result)
	}
	return reply.Destination, err
}

func (c *Client) query(ctx context.Context, m HostLookup) (HostReply, error) {
	s := c.current.Load()
	if s == nil {
		return HostReply{}, ErrNoSession
	}
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, lookupTimeout)
		defer cancel()
	}
	deadline, _ := ctx.Deadline()
	m.Session = s.id
	m.Timeout = time.Until(deadline)
	return s.lookup(ctx, m)
}

// lookup sends m with a new request number and waits for the reply.
func (s *session) lookup(ctx context.Context, m HostLookup) (HostReply, error) {
	request, reply, err := s.lookups.add()
	if err != nil {
		return HostReply{}, err
	}
	defer s.lookups.remove(request)
	m.Request = request
	if err := s.sendFrame(m); err != nil {
		return HostReply{}, err
	}
	select {
	case r := <-reply:
		return r, nil
	case <-s.done:
		return HostReply{}, ErrNoSession
	case <-ctx.Done():
		return HostReply{}, ctx.Err()
	}
}

// lookups are the lookups that wait for a reply, by request number.
type lookups struct {
	mu      sync.Mutex
	next    uint32
	waiting map[uint32]chan HostReply
}

func newLookups() lookups { return lookups{waiting: make(map[uint32]chan HostReply)} }

func (l *lookups) add() (uint32, <-chan HostReply, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.waiting) >= maxLookups {
		return 0, nil, fmt.Errorf("%d lookups are pending: %w", maxLookups, ErrQueueFull)
	}
	l.next++
	reply := make(chan HostReply, 1)
	l.waiting[l.next] = reply
	return l.next, reply, nil
}

func (l *lookups) remove(request uint32) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.waiting, request)
}

// deliver passes a reply to the lookup that waits for it, if there is one.
func (l *lookups) deliver(m HostReply) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if reply, ok := l.waiting[m.Request]; ok {
		delete(l.waiting, m.Request)
		reply <- m
	}
}

// A LookupKind selects the value by which a HostLookup searches ("HostLookupMessage").
type LookupKind uint8

// Kinds of lookup. i2pd supports the first two. The others also request the LeaseSet's options
// (proposal 167), and may be sent only if Router.LooksUpOptions returns true. The specification's
// fifth kind, a lookup by full Destination, is not needed here, since the hash is enough.
const (
	LookupByHash        LookupKind = 0
	LookupByName        LookupKind = 1
	LookupOptionsByHash LookupKind = 2
	LookupOptionsByName LookupKind = 3
)

func (k LookupKind) byHash() bool { return k == LookupByHash || k == LookupOptionsByHash }
func (k LookupKind) byName() bool { return k == LookupByName || k == LookupOptionsByName }

// Options reports whether the kind asks for the LeaseSet's options.
func (k LookupKind) Options() bool { return k == LookupOptionsByHash || k == LookupOptionsByName }

// HostLookup asks for the Destination of a hash or a name.
type HostLookup struct {
	// Session is NoSession on a connection without one.
	Session uint16
	// Request is repeated in the HostReply.
	Request uint32
	// Timeout has a resolution of 1 ms. i2pd ignores it.
	Timeout time.Duration
	Kind    LookupKind
	Hash    i2p.Hash // for lookups by hash
	Name    string   // for lookups by name
}

// AppendFrame appends m as a frame. It fails on names over 255 bytes.
func (m HostLookup) AppendFrame(b []byte) ([]byte, error) {
	start := len(b)
	b = binary.BigEndian.AppendUint16(beginFrame(b, TypeHostLookup), m.Session)
	b = binary.BigEndian.AppendUint32(b, m.Request)
	b = binary.BigEndian.AppendUint32(b, uint32(m.Timeout.Milliseconds()))
	b = append(b, byte(m.Kind))
	if m.Kind.byHash() {
		return endFrame(append(b, m.Hash[:]...), start, nil)
	}
	b, err := appendText(b, m.Name)
	return endFrame(b, start, err)
}

// ParseHostLookup reads the body of a HostLookup. For an unknown kind it reads the other
// fields, so that a server can answer HostUnsupported.
func ParseHostLookup(body []byte) (HostLookup, error) {
	c := cursor{rest: body}
	m := HostLookup{Session: c.uint16(), Request: c.uint32()}
	m.Timeout = time.Duration(c.uint32()) * time.Millisecond
	m.Kind = LookupKind(c.uint8())
	switch {
	case m.Kind.byHash():
		m.Hash = c.hash()
	case m.Kind.byName():
		m.Name = c.text()
	}
	return m, c.done(TypeHostLookup)
}

// A HostResult is the result of a lookup ("HostReplyMessage").
type HostResult uint8

// The results of lookups. i2pd sends only the first two.
const (
	HostFound             HostResult = 0
	HostFailure           HostResult = 1
	HostPasswordRequired  HostResult = 2
	HostKeyRequired       HostResult = 3
	HostBothRequired      HostResult = 4
	HostDecryptionFailure HostResult = 5
	HostNoLeaseSet        HostResult = 6
	HostUnsupported       HostResult = 7
)

// HostReply answers a HostLookup.
type HostReply struct {
	Session uint16
	Request uint32
	Result  HostResult
	// Destination is set with HostFound, and may be with HostNoLeaseSet.
	Destination i2p.Destination
	// Options are the LeaseSet's options, or nil if they were not requested. They are set only with
	// HostFound.
	Options i2p.Mapping
}

// AppendFrame appends m as a frame.
func (m HostReply) AppendFrame(b []byte) ([]byte, error) {
	start := len(b)
	b = binary.BigEndian.AppendUint16(beginFrame(b, TypeHostReply), m.Session)
	b = binary.BigEndian.AppendUint32(b, m.Request)
	b = append(b, byte(m.Result))
	if m.Result == HostFound || !m.Destination.IsZero() {
		b = m.Destination.AppendTo(b)
	}
	var err error
	if m.Result == HostFound && m.Options != nil {
		b, err = m.Options.AppendTo(b)
	}
	return endFrame(b, start, err)
}

// ParseHostReply reads the body of a HostReply.
func ParseHostReply(body []byte) (HostReply, error) {
	c := cursor{rest: body}
	m := HostReply{Session: c.uint16(), Request: c.uint32(), Result: HostResult(c.uint8())}
	if m.Result == HostFound || (m.Result == HostNoLeaseSet && len(c.rest) > 0) {
		m.Destination = c.destination()
	}
	if m.Result == HostFound && len(c.rest) > 0 {
		m.Options = c.mapping()
		if m.Options == nil {
			m.Options = i2p.Mapping{}
		}
	}
	return m, c.done(TypeHostReply)
}
