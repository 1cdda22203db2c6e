package proxy

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/internal/relay"
)

// streamRules are a Service's access lists and rate limits for new streams.
type streamRules struct {
	allow, block admission.List
	each, total  admission.Rates
}

func (r *streamRules) lists(visitor i2p.Hash) bool {
	return !r.block[visitor] && (len(r.allow) == 0 || r.allow[visitor])
}

func (r *streamRules) empty() bool {
	return len(r.allow) == 0 && len(r.block) == 0 && r.each == admission.Rates{} && r.total == admission.Rates{}
}

// A gate applies streamRules.
type gate struct {
	site *i2p.Hash // set if its streams are checks: see healthcheck.WithHostChecks

	mu      sync.Mutex
	rules   streamRules
	start   time.Time
	limiter admission.Limiter
	open    map[*gatedConn]struct{}
}

// prepareGate parses the settings that restrict streams.
func (p *proxy) prepareGate() (err error) {
	r := streamRules{
		each:  admission.Rates{p.StreamsPerMinute, p.StreamsPerHour, p.StreamsPerDay},
		total: admission.Rates{p.TotalStreamsPerMinute, p.TotalStreamsPerHour, p.TotalStreamsPerDay},
	}
	r.allow, err = admission.ParseList(p.Allow)
	if err != nil {
		return fmt.Errorf("setting allow: %w", err)
	}
	r.block, err = admission.ParseList(p.Block)
	if err != nil {
		return fmt.Errorf("setting block: %w", err)
	}
	switch {
	case slices.Min(slices.Concat(r.each[:], r.total[:])) < 0:
		return errors.New("a limit of streams per minute, hour or day is negative: 0 is no limit")
	case p.target.network == "udp" && !r.empty():
		return errors.New("access lists and rate limits cannot protect a UDP target: the senders of UDP tunnels are not authenticated")
	}
	p.gate.start = time.Now()
	p.gate.open = map[*gatedConn]struct{}{}
	p.gate.setRules(r)
	return nil
}

// setRules replaces the rules, and resets the streams of the visitors that the lists no longer admit.
// The counts of the rate limits are kept.
func (g *gate) setRules(r streamRules) {
	var unlisted []*gatedConn
	g.mu.Lock()
	g.rules = r
	g.limiter.Each = r.each
	g.limiter.Total = r.total
	for conn := range g.open {
		if !r.lists(conn.visitor) {
			unlisted = append(unlisted, conn)
		}
	}
	g.mu.Unlock()
	for _, conn := range unlisted {
		backend.Reset(conn)
	}
}

// admit tracks a new stream, or returns the reason for refusing it. Streams that an access list refuses
// do not count towards the total rate limit.
func (g *gate) admit(conn net.Conn) (_ net.Conn, refusal string) {
	if _, isOwnCheck := conn.(healthcheck.Stream); isOwnCheck { // no visitor's stream has this type
		return conn, ""
	}
	visitor, _ := conn.RemoteAddr().(*i2p.Addr)
	if visitor != nil && g.site != nil && visitor.Hash == *g.site {
		return conn, ""
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case visitor == nil && g.rules.empty():
		return conn, ""
	case visitor == nil || !g.rules.lists(visitor.Hash):
		return nil, "access list"
	case !g.limiter.Allow(visitor.Hash, time.Since(g.start)):
		return nil, "rate limit"
	}
	gated := &gatedConn{Conn: conn, gate: g, visitor: visitor.Hash}
	g.open[gated] = struct{}{}
	return gated, ""
}

// A gatedConn is a stream that its gate can find until it is closed.
type gatedConn struct {
	net.Conn
	gate    *gate
	visitor i2p.Hash
}

func (c *gatedConn) Close() error {
	c.gate.mu.Lock()
	delete(c.gate.open, c)
	c.gate.mu.Unlock()
	return c.Conn.Close()
}

// Reset implements the method that backend.Reset calls.
func (c *gatedConn) Reset() error {
	backend.Reset(c.Conn)
	return nil
}

func (c *gatedConn) CloseWrite() error { return relay.CloseWrite(c.Conn) }

// IsClosed lets backend.HTTP track a hijacked connection, and reset it at a stop's limit.
func (c *gatedConn) IsClosed() bool {
	c.gate.mu.Lock()
	defer c.gate.mu.Unlock()
	_, isOpen := c.gate.open[c]
	return !isOpen
}

// A gatedNode is a backend.Node whose listeners reset the streams that the gate refuses.
type gatedNode struct {
	backend.Node
	proxy *proxy
}

func (n gatedNode) Listen(port uint16) (net.Listener, error) {
	ln, err := n.Node.Listen(port)
	if err != nil {
		return nil, err
	}
	return gatedListener{ln, n.proxy}, nil
}

// HasFailover implements the method that backend.HasFailover calls.
func (n gatedNode) HasFailover() bool { return backend.HasFailover(n.Node) }

// TagKey implements the method that backend.TagKeyOf calls.
func (n gatedNode) TagKey() []byte { return backend.TagKeyOf(n.Node) }

// Duty implements the method that backend.DutyOf calls.
func (n gatedNode) Duty() backend.Duty { return backend.DutyOf(n.Node) }

// BeginWork implements the method that backend.BeginWork calls.
func (n gatedNode) BeginWork() func() { return backend.BeginWork(n.Node) }

// CountRequest implements the method that backend.CountRequest calls.
func (n gatedNode) CountRequest(status int, latency time.Duration) {
	backend.CountRequest(n.Node, status, latency)
}

type gatedListener struct {
	net.Listener
	proxy *proxy
}

func (l gatedListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		admitted, refusal := l.proxy.gate.admit(conn)
		if admitted != nil {
			return admitted, nil
		}
		l.proxy.refusals.note(l.proxy.health.log, "streams refused", refusal)
		backend.Reset(conn)
	}
}

// refusalLogInterval is the minimum time between log entries about refusals for one reason.
const refusalLogInterval = 10 * time.Minute

// A refusalLog logs that visitors are being refused, without naming them.
type refusalLog struct {
	mu       sync.Mutex
	byReason map[string]refusals
}

type refusals struct {
	count   int // since the last log entry
	nextLog time.Time
}

func (l *refusalLog) note(log *slog.Logger, message, reason string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.byReason[reason]
	r.count++
	if now := time.Now(); !now.Before(r.nextLog) {
		log.Info(message, "count", r.count, "reason", reason)
		r = refusals{nextLog: now.Add(refusalLogInterval)}
	}
	if l.byReason == nil {
		l.byReason = map[string]refusals{}
	}
	l.byReason[reason] = r
}
