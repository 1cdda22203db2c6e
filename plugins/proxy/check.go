package proxy

import (
	"cmp"
	"context"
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
	"github.com/onelease/onelease/backend/healthcheck"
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
		c.connectInterval = c.interval
		c.interval = failoverInterval
		c.dialTimeout = failoverInterval
	}
	c.interval = cmp.Or(time.Duration(p.CheckInterval), c.interval)
	for {
		duty := backend.DutyOf(node)
		err := c.check(ctx, duty)
		if ctx.Err() != nil {
			return
		}
		p.health.unhealthy.Store(err != nil)
		p.reportHealth(node, err)

		wait := p.health.Due(c.interval)
		if err != nil || duty.Candidate {
			wait = min(c.interval, downCheckInterval)
		}
		if !c.sleep(ctx, node, wait) {
			return
		}
	}
}

// sleep waits for the next check, and reports whether ctx is still live. A machine that has become a
// candidate checks soon, whatever its check-interval.
func (c *checker) sleep(ctx context.Context, node backend.Node, wait time.Duration) bool {
	for ; wait > 0; wait -= downCheckInterval {
		select {
		case <-ctx.Done():
			return false
		case <-c.health.Wakeups():
			return true
		case <-time.After(min(wait, downCheckInterval)):
		}
		if backend.DutyOf(node).Candidate {
			break
		}
	}
	return true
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
	conn, err := c.dialWith(ctx, net.Dialer{Control: delayAck, KeepAlive: -1})
	if err != nil {
		return err
	}
	_ = conn.(*net.TCPConn).SetLinger(0) // otherwise the server merely sees the connection
	conn.Close()
	return nil
}

// check returns the reason why visitors should go elsewhere, or nil. It connects, and also sends a request
// if the Monitor wants one. For a TCP target, that request is a probe.
func (c *checker) check(ctx context.Context, duty backend.Duty) error {
	check := healthcheck.Check{
		Request:     c.probe,
		Decisive:    c.CheckPath != "",
		Always:      duty.Candidate,
		FollowUp:    duty.OneAtATime,
		WorkTimeout: max(0, time.Duration(c.limits().ResponseTimeout)),
	}
	problem := "does not respond"
	if c.target.http {
		check.Request = c.request
		problem = "does not serve pages"
	}

	err := c.connect(ctx)
	congested := isTimeout(err) // a unix socket's full queue counts as one too
	c.health.congested.Store(congested)
	if err != nil {
		problem = "accepts no connections"
	}
	switch {
	case congested:
		err = c.health.Congested(check, err)
	case err == nil:
		err = c.health.Check(ctx, check)
	}

	switch {
	case ctx.Err() != nil:
		return nil
	case err != nil:
		c.health.recordFailure(err)
		return fmt.Errorf("the target %s %s: %s: %w", c.Target, problem, explainFailure(err), err)
	case !c.health.Suspected():
		c.health.recordSuccess()
	}
	return nil
}

// request requests CheckPath, which must succeed or redirect, or else /, which may also be refused or
// missing. The site itself appears as the visitor, since applications may require one.
func (c *checker) request(ctx context.Context) error {
	path, firstBadStatus := c.CheckPath, http.StatusBadRequest
	if path == "" {
		path, firstBadStatus = "/", http.StatusInternalServerError
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://target"+path, nil)
	if err != nil {
		return checkError{err}
	}
	self := i2p.NewAddr(c.site, 0)
	r.Host = c.checkHost()
	r.Header.Set("User-Agent", healthcheck.UserAgent)
	addIdentity(r.Header, self)
	c.addHeaders(r.Header, self)
	transport := &http.Transport{
		DisableKeepAlives: true,
		// The target must not see the check come from the address of this host if visitors do not.
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return c.dial(ctx, c.source(self)) },
	}
	response, err := transport.RoundTrip(r)
	if err != nil {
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
	host := backend.AddressOf(c.node)
	if i := slices.IndexFunc(c.Names, func(name string) bool { return name != onlyB32 }); i >= 0 {
		host = c.Names[i]
	}
	return cmp.Or(c.SpoofHost, host)
}
