package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
)

// Health checks are infrequent, because some servers, such as SSH, log every connection that sends
// no data.
const (
	httpCheckInterval = time.Minute
	tcpCheckInterval  = 10 * time.Minute
	downCheckInterval = 5 * time.Second
	// failoverInterval is both the interval and the connection timeout of health checks if another
	// backend can take over the visitors.
	failoverInterval = 2 * time.Second
)

// A check also sends a request if Service.CheckPath is set, or if a visitor's request has failed or
// stalled. For a TCP target, that request is a probe. The three durations add up to the time in which a
// hung target is found.
const (
	stallTimeout       = 3 * time.Second
	minRequestInterval = 4 * time.Second
	requestTimeout     = 7 * time.Second
)

// A checkError is the failure of a check's request.
type checkError struct{ error }

func (e checkError) Unwrap() error { return e.error }

// checkPath validates Service.CheckPath.
func (s *Service) checkPath() error {
	if s.CheckPath == "" {
		return nil
	}
	if _, err := url.ParseRequestURI(s.CheckPath); err != nil || !strings.HasPrefix(s.CheckPath, "/") {
		return fmt.Errorf("setting check-path: %q is not a path such as /health", s.CheckPath)
	}
	return nil
}

// A checker runs the health checks of one target.
type checker struct {
	*proxy
	interval, dialTimeout time.Duration
	connectInterval       time.Duration // between complete connections
	connectedAt           time.Time     // when the last one was made
	requestedAt           time.Time     // when the last request was sent
	requestErr            error         // its failure, while that holds
	servedAtRequest       uint64        // health.served at that time
	hasReacted            atomic.Bool   // whether a TCP target has ever reacted as a probe expects
}

// runHealthChecks checks the target immediately and then periodically until ctx is canceled, and
// reports the results to node. Without these checks, only visitors would notice a failure.
func (p *proxy) runHealthChecks(ctx context.Context, node backend.Node) {
	if !p.reportHealth(node, nil) {
		return // the node does not accept health reports
	}
	c := checker{proxy: p, interval: httpCheckInterval, dialTimeout: dialTimeout}
	if !p.target.http {
		c.interval = tcpCheckInterval
	}
	if backend.HasFailover(node) {
		c.connectInterval, c.interval, c.dialTimeout = c.interval, failoverInterval, failoverInterval
	}
	c.interval = cmp.Or(time.Duration(p.CheckInterval), c.interval)
	for {
		err := c.check(ctx)
		if ctx.Err() != nil {
			return
		}
		p.health.unhealthy.Store(err != nil)
		p.reportHealth(node, err)
		wait := c.interval
		if err != nil {
			wait = min(wait, downCheckInterval)
		} else if p.health.suspected.Load() {
			wait = min(wait, minRequestInterval-time.Since(c.requestedAt))
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		case <-p.health.failures:
		}
	}
}

// reportHealth reports the health of the proxy's ports, and whether node accepts reports.
func (p *proxy) reportHealth(node backend.Node, err error) bool {
	if p.DefaultPort {
		backend.ReportPortHealth(node, 0, err)
	}
	return backend.ReportPortHealth(node, p.Port, err)
}

// connect checks that the target accepts connections. While the target works, a connection is
// completed only as often as without failover, and the checks in between are unseen by the server.
func (c *checker) connect(ctx context.Context) error {
	dialCtx, cancel := context.WithTimeout(ctx, c.dialTimeout)
	defer cancel()
	canKnock := c.target.network == "tcp" && c.dialSocket == nil // it needs a kernel
	if canKnock && !c.health.failed.Load() && time.Since(c.connectedAt) < c.connectInterval {
		return c.knock(dialCtx)
	}
	conn, err := c.dial(dialCtx, netip.Addr{})
	if err != nil {
		return err
	}
	c.connectedAt = time.Now()
	if !c.target.http && !c.hasReacted.Load() {
		go c.learnReaction(ctx, conn)
		return nil
	}
	conn.Close()
	return nil
}

// knock begins a TCP handshake, and resets the connection instead of completing it, as HAProxy does.
// The target's kernel answers, but the server accepts nothing, and so logs nothing.
func (c *checker) knock(ctx context.Context) error {
	network := "tcp"
	if c.UniqueLocal {
		network = "tcp4" // as in dial
	}
	dialer := net.Dialer{Control: delayAck, KeepAlive: -1}
	conn, err := dialer.DialContext(ctx, network, c.target.address)
	if err != nil {
		return err
	}
	_ = conn.(*net.TCPConn).SetLinger(0) // otherwise the server merely sees the connection
	conn.Close()
	return nil
}

// check returns the reason why visitors should go elsewhere, or nil.
func (c *checker) check(ctx context.Context) error {
	err := c.connect(ctx)
	problem := "accepts no connections"
	if err == nil {
		err, problem = c.checkResponses(ctx), "does not respond"
		if c.target.http {
			problem = "does not serve pages"
		}
	}
	switch {
	case ctx.Err() != nil:
		return nil
	case err != nil:
		c.health.recordFailure(err)
		return fmt.Errorf("the target %s %s, so visitors see an error: %s: %w", c.Target, problem, explainFailure(err), err)
	case !c.health.suspected.Load():
		c.health.recordSuccess()
	}
	return nil
}

// checkResponses sends a request if one is due, and returns the failure of the last one. Without
// CheckPath, a page that a visitor has received since then outweighs that failure, because / may be
// the only page that fails.
func (c *checker) checkResponses(ctx context.Context) error {
	wanted := c.CheckPath != "" || c.requestErr != nil || c.health.suspected.Load()
	if wanted && time.Since(c.requestedAt) >= minRequestInterval {
		c.requestedAt, c.servedAtRequest = time.Now(), c.health.served.Load()
		c.health.suspected.Store(false)
		if c.target.http {
			c.requestErr = c.request(ctx)
		} else {
			c.requestErr = c.probe(ctx)
		}
	}
	if c.CheckPath == "" && c.health.served.Load() != c.servedAtRequest {
		c.requestErr = nil
	}
	return c.requestErr
}

// request requests CheckPath, which must succeed or redirect, or else /, which may also be refused or
// missing. The site itself appears as the visitor, since applications may require one.
func (c *checker) request(ctx context.Context) error {
	path, firstBadStatus := c.CheckPath, http.StatusBadRequest
	if path == "" {
		path, firstBadStatus = "/", http.StatusInternalServerError
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://target"+path, nil)
	if err != nil {
		return checkError{err}
	}
	self := i2p.NewAddr(c.site, 0)
	r.Host = c.checkHost()
	r.Header.Set("User-Agent", "onelease-check")
	addIdentity(r.Header, self)
	c.addHeaders(r.Header, self)
	transport := &http.Transport{
		DisableKeepAlives: true,
		// The target must not see the check come from the address of this host if visitors do not.
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return c.dial(ctx, c.source(self)) },
	}
	response, err := transport.RoundTrip(r)
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return checkError{fmt.Errorf("GET %s: no response within %v", r.URL.Path, requestTimeout)}
	case err != nil:
		return fmt.Errorf("GET %s: %w", r.URL.Path, err)
	}
	response.Body.Close()
	if response.StatusCode >= firstBadStatus {
		return checkError{fmt.Errorf("GET %s: status %d", r.URL.Path, response.StatusCode)}
	}
	return nil
}

// checkHost returns the Host header of a check.
func (c *checker) checkHost() string {
	host := c.b32
	if i := slices.IndexFunc(c.Names, func(name string) bool { return name != onlyB32 }); i >= 0 {
		host = c.Names[i]
	}
	return cmp.Or(c.SpoofHost, host)
}
