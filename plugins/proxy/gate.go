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
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/protocol/admission"
)

// refusalLogInterval is the minimum time between log entries about refused streams.
const refusalLogInterval = 10 * time.Minute

// A gate applies a Service's access lists and rate limits to new streams.
type gate struct {
	allow, block admission.List
	start        time.Time

	mu           sync.Mutex
	limiter      admission.Limiter
	refusedCount int // streams refused since the last log entry
	nextLog      time.Duration
}

// prepareGate sets p.gate, if the settings restrict visitors.
func (p *proxy) prepareGate() (err error) {
	g := &gate{start: time.Now()}
	g.limiter.Each = admission.Rates{p.StreamsPerMinute, p.StreamsPerHour, p.StreamsPerDay}
	g.limiter.Total = admission.Rates{p.TotalStreamsPerMinute, p.TotalStreamsPerHour, p.TotalStreamsPerDay}
	if g.allow, err = admission.ParseList(p.Allow); err != nil {
		return fmt.Errorf("setting allow: %w", err)
	}
	if g.block, err = admission.ParseList(p.Block); err != nil {
		return fmt.Errorf("setting block: %w", err)
	}
	rates := slices.Concat(g.limiter.Each[:], g.limiter.Total[:])
	switch {
	case slices.Min(rates) < 0:
		return errors.New("a limit of streams per minute, hour or day is negative: 0 is no limit")
	case len(g.allow) == 0 && len(g.block) == 0 && slices.Max(rates) == 0:
		return nil
	case p.target.network == "udp":
		return errors.New("access lists and rate limits cannot protect a UDP target: the senders of UDP tunnels are not authenticated")
	}
	p.gate = g
	return nil
}

// admit reports whether a visitor may open another stream. Streams that an access list refuses do
// not count towards the total rate limit.
func (g *gate) admit(visitor *i2p.Addr, log *slog.Logger) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Since(g.start)
	var reason string
	switch {
	case visitor == nil || g.block[visitor.Hash] || len(g.allow) > 0 && !g.allow[visitor.Hash]:
		reason = "access list"
	case !g.limiter.Allow(visitor.Hash, now):
		reason = "rate limit"
	default:
		return true
	}
	g.refusedCount++
	if now >= g.nextLog {
		log.Info("streams refused", "service", "proxy", "count", g.refusedCount, "last-reason", reason)
		g.refusedCount, g.nextLog = 0, now+refusalLogInterval
	}
	return false
}

// A gatedNode is a backend.Node whose listeners reset the streams that the gate refuses.
type gatedNode struct {
	backend.Node
	gate *gate
}

func (n gatedNode) Listen(port uint16) (net.Listener, error) {
	ln, err := n.Node.Listen(port)
	if err != nil {
		return nil, err
	}
	return gatedListener{ln, n}, nil
}

type gatedListener struct {
	net.Listener
	node gatedNode
}

func (l gatedListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		visitor, _ := conn.RemoteAddr().(*i2p.Addr)
		if l.node.gate.admit(visitor, l.node.Logger()) {
			return conn, nil
		}
		backend.Reset(conn)
	}
}
