package proxy

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/conceal"
	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/internal/relay"
	"github.com/onelease/onelease/internal/retry"
)

// expectTimeout is how long a target may take to respond to a visitor's "Expect: 100-continue".
// After that the body is sent anyway, because some servers do not support the header.
const expectTimeout = 2 * time.Second

const (
	// flushInterval is how long a part of a response of known length may wait for more.
	flushInterval = 200 * time.Millisecond
	// leftoverTimeout is how long a target may take to read the rest of a body whose visitor is gone.
	leftoverTimeout = 10 * time.Second
)

// A handler forwards HTTP requests to the target.
type handler struct {
	*proxy
	reverse http.Handler
	bodies  *admission.Pool // bytes of memory
	uploads counter

	mu        sync.Mutex
	transport *http.Transport // see currentTransport
}

func (p *proxy) handler() *handler {
	h := &handler{proxy: p, bodies: admission.NewPool(bodyMemory, &p.history)}
	h.reverse = relay.GuardUpgrades(&httputil.ReverseProxy{
		Rewrite:        h.rewrite,
		ModifyResponse: h.modifyResponse,
		ErrorHandler:   h.handleError,
		Transport:      h,
		FlushInterval:  flushInterval,
		ErrorLog:       slog.NewLogLogger(p.health.log.Handler(), slog.LevelDebug),
	})
	return h
}

// RoundTrip implements http.RoundTripper.
func (h *handler) RoundTrip(r *http.Request) (*http.Response, error) {
	return h.currentTransport().RoundTrip(r)
}

// currentTransport returns a transport with the response timeout that applies now. A transport's timeout
// cannot change, so a new one replaces it. Requests in progress finish on the old one.
func (h *handler) currentTransport() *http.Transport {
	timeout := max(0, time.Duration(h.limits().ResponseTimeout))
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.transport != nil {
		if h.transport.ResponseHeaderTimeout == timeout {
			return h.transport
		}
		h.transport.CloseIdleConnections()
	}
	// The default transport would use a proxy from the environment.
	h.transport = &http.Transport{
		DialContext:            h.dialPool,
		DisableCompression:     true, // forward the browser's Accept-Encoding unchanged
		MaxIdleConns:           256,
		MaxIdleConnsPerHost:    32,
		IdleConnTimeout:        time.Minute,
		ResponseHeaderTimeout:  timeout,
		ExpectContinueTimeout:  expectTimeout,
		MaxResponseHeaderBytes: 256 << 10,
	}
	return h.transport
}

// poolKey returns the URL host for a visitor's requests. The transport pools connections by host, so a
// visitor with its own source address never reuses another visitor's connection.
func (h *handler) poolKey(visitor *i2p.Addr) string {
	if source := h.source(visitor); source.IsValid() {
		return source.String()
	}
	return "target"
}

// dialPool opens a connection to the target. The argument pool is a URL host that the poolKey method
// has returned.
func (h *handler) dialPool(ctx context.Context, _, pool string) (net.Conn, error) {
	source, _ := netip.ParseAddrPort(pool) // zero for "target"
	conn, err := h.dial(ctx, source.Addr())
	if err != nil {
		return nil, err
	}
	return relay.Wrap(conn), nil
}

func (h *handler) close() { h.currentTransport().CloseIdleConnections() }

// ConcealOptions implements conceal.Handler.
func (h *handler) ConcealOptions() conceal.Options {
	return conceal.Options{FileDates: h.FileDates, NoDefaultMux: true}
}

// ServeHTTP implements http.Handler.
func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if status := h.refusal(r); status != 0 {
		writeError(w, status)
		return
	}
	e := &exchange{visit: h.newVisit(r)}
	e.url, _ = targetURL(r)
	e.trailers = e.requestTrailers(r.Trailer)
	if visitor := backend.RemoteOf(r.Context()); visitor != nil {
		e.visitor = visitor.Hash
	}
	release, ok := h.limiter.acquire(backend.RemoteOf(r.Context()))
	if !ok {
		h.refuse(w, refusedVisitor)
		return
	}
	defer release()
	r = r.WithContext(context.WithValue(r.Context(), exchangeKey{}, e))
	r.Trailer = nil // ReverseProxy would copy the map while the body's reader writes to it
	refused := h.checkLimits(r, e.visitor)
	if refused == nil {
		e.answered, refused = h.awaitTurn(w, r, e.visitor)
	}
	if refused != nil {
		h.refuse(w, refused)
		return
	}
	defer e.answered()

	ctx, cancel := h.outlastVisitor(r, &e.body)
	defer cancel()
	r = r.WithContext(ctx)
	work := h.health.Begin()
	defer work.Abandon() // a response that is cut off panics
	e.stallTimer = time.AfterFunc(healthcheck.StallTimeout, h.health.Suspect)
	defer e.stallTimer.Stop()
	e.body.source = e.withTrailers(r.Body, e.trailers)
	r.Body = &e.body
	_ = http.NewResponseController(w).EnableFullDuplex() // the transport reads the body, so nothing else need buffer it
	h.limitUpgrade(r.Header)
	e.serveCompressed(h.reverse, forwardingWriter{w, &h.health}, r)
	if !e.abandoned {
		work.End()
	}
}

// outlastVisitor returns a context that is canceled with r's, but later in two cases. The target still gets
// the part of a body that has arrived, so that an upload can resume. And if the site is moving to another
// machine, the proxy waits for the target's response, so that the move waits for it too.
func (h *handler) outlastVisitor(r *http.Request, b *body) (context.Context, context.CancelFunc) {
	hasBody := r.ContentLength != 0
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	stop := context.AfterFunc(r.Context(), func() {
		switch {
		case !backend.DutyOf(h.node).Chosen:
			retry.Sleep(ctx, fence.StopTimeout)
		case hasBody && !b.ended.Load():
			retry.Sleep(ctx, leftoverTimeout)
		}
		cancel()
	})
	return ctx, func() {
		stop()
		cancel()
	}
}

// An exchange is the state of one request. The ReverseProxy hooks get it from the request's
// context.
type exchange struct {
	*visit
	url      *url.URL // the URL to request from the target, without a host
	body     body
	trailers http.Header // for the target; the values arrive with the end of body
	visitor  i2p.Hash
	answered func() // see awaitTurn
	// stallTimer makes the target suspect unless it responds in time.
	stallTimer *time.Timer
	// abandoned means that the target may still be working on the request.
	abandoned bool
}

type exchangeKey struct{}

func exchangeOf(r *http.Request) *exchange { return r.Context().Value(exchangeKey{}).(*exchange) }

// A body is a request body that records read errors, so that they are not counted as failures of
// the target.
type body struct {
	source                    io.Reader
	ended, readFailed, closed atomic.Bool
}

func (b *body) Read(p []byte) (int, error) {
	if b.closed.Load() {
		return 0, http.ErrBodyReadAfterClose
	}
	n, err := b.source.Read(p)
	b.ended.Store(err != nil)
	if err != nil && err != io.EOF {
		b.readFailed.Store(true)
	}
	return n, err
}

// Close leaves the source to the server. Closing it would wait for the rest of the body, and so
// delay the response to a visitor who has paused.
func (b *body) Close() error {
	b.closed.Store(true)
	return nil
}

// rewrite prepares a request for the target. ReverseProxy has already removed the headers that the
// visitor's Connection header names, so a visitor cannot use that header to remove the headers that
// rewrite adds.
func (h *handler) rewrite(r *httputil.ProxyRequest) {
	e := exchangeOf(r.In)
	visitor := backend.RemoteOf(r.In.Context())
	r.Out.URL = e.url
	r.Out.Host = e.targetHost
	r.Out.Trailer = e.trailers
	r.Out.URL.Host = h.poolKey(visitor) // dial adds TLS
	e.filterRequest(r.Out.Header, visitor)
}

// modifyResponse prepares the target's response for the visitor.
func (h *handler) modifyResponse(response *http.Response) error {
	e := exchangeOf(response.Request)
	e.stallTimer.Stop()
	e.answered()
	if response.StatusCode < http.StatusBadRequest {
		h.history.Served(e.visitor)
	}
	e.abandoned = response.StatusCode == http.StatusGatewayTimeout // from a server in front of the application
	h.health.recordResponse(response.StatusCode)
	e.filterResponse(response.StatusCode, response.Header)
	if response.StatusCode == http.StatusSwitchingProtocols {
		response.Status = ""                                                            // ReverseProxy forwards the target's reason phrase only for this status
		conceal.FromContext(response.Request.Context()).FilterResponse(response.Header) // it hijacks the connection to write them
	} else {
		replaceServerPage(response)
		e.passResponseTrailers(response)
	}
	return nil
}

// handleError responds to the visitor when the request to the target has failed.
func (h *handler) handleError(w http.ResponseWriter, r *http.Request, err error) {
	exchangeOf(r).abandoned = r.Context().Err() != nil || exchangeOf(r).body.readFailed.Load() || (isTimeout(err) && !isDialError(err))
	var tooLarge *http.MaxBytesError
	switch {
	case errors.As(err, &tooLarge):
		h.refuse(w, refusedSize)
		return
	case r.Context().Err() != nil, exchangeOf(r).body.readFailed.Load():
		writeError(w, http.StatusBadRequest) // the visitor disconnected, or was too slow
		return
	}
	h.health.Suspect()
	h.health.recordFailure(err)
	switch {
	case isDialError(err):
		writeError(w, http.StatusServiceUnavailable)
	case isTimeout(err):
		writeError(w, http.StatusGatewayTimeout)
	default:
		writeError(w, http.StatusBadGateway)
	}
}

var (
	_ conceal.Handler   = (*handler)(nil)
	_ http.RoundTripper = (*handler)(nil)
)

// A visitorLimiter limits the requests or streams that each visitor has in progress.
type visitorLimiter struct {
	mu     sync.Mutex
	limit  int // negative means no limit
	active map[i2p.Hash]int
}

func (t *visitorLimiter) setLimit(limit int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.limit = limit
}

// acquire reserves a slot for a visitor, and reports whether a slot was free. The release function
// frees the slot. A nil visitor is unknown, and is not counted.
func (t *visitorLimiter) acquire(visitor *i2p.Addr) (release func(), ok bool) {
	if visitor == nil {
		return func() {}, true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.limit >= 0 && t.active[visitor.Hash] >= t.limit {
		return nil, false
	}
	if t.active == nil {
		t.active = make(map[i2p.Hash]int)
	}
	t.active[visitor.Hash]++
	return func() { t.release(visitor.Hash) }, true
}

func (t *visitorLimiter) release(visitor i2p.Hash) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.active[visitor]--
	if t.active[visitor] == 0 {
		delete(t.active, visitor)
	}
}
