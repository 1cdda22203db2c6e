package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
)

// expectTimeout is how long a target may take to say whether it wants a body, if the
// visitor asks. Then the body is sent: some servers do not know the question.
const expectTimeout = 2 * time.Second

// A handler passes HTTP requests on.
type handler struct {
	*proxy
	transport *http.Transport
	reverse   *httputil.ReverseProxy
}

func (p *proxy) handler() *handler {
	h := &handler{proxy: p}
	// A fresh Transport: the default one would ask a proxy of the environment.
	h.transport = &http.Transport{
		DialContext:            h.dialPool,
		DisableCompression:     true, // the browser's Accept-Encoding is passed on as it is
		MaxIdleConns:           256,
		MaxIdleConnsPerHost:    32,
		IdleConnTimeout:        time.Minute,
		ResponseHeaderTimeout:  time.Duration(p.ResponseTimeout),
		ExpectContinueTimeout:  expectTimeout,
		MaxResponseHeaderBytes: 256 << 10,
	}
	h.reverse = &httputil.ReverseProxy{
		Rewrite:        h.rewrite,
		ModifyResponse: h.modify,
		ErrorHandler:   h.failed,
		Transport:      h.transport,
		ErrorLog:       slog.NewLogLogger(p.health.log.Handler(), slog.LevelDebug),
	}
	return h
}

// pool is the URL host of a visitor's requests. The transport pools connections by host, so a visitor
// with its own source address never gets another's connection.
func (h *handler) pool(visitor *i2p.Addr) string {
	if source := h.source(visitor); source.IsValid() {
		return source.String()
	}
	return "target"
}

// dialPool opens a connection for a host that pool has returned.
func (h *handler) dialPool(ctx context.Context, _, pool string) (net.Conn, error) {
	source, _ := netip.ParseAddrPort(pool) // zero for "target"
	return h.dial(ctx, source.Addr())
}

func (h *handler) close() { h.transport.CloseIdleConnections() }

// ServeHTTP implements http.Handler.
func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w = cleaned{w, func(header http.Header) { h.hide(header, r.Host) }}
	if r.Method == http.MethodConnect {
		writeError(w, http.StatusMethodNotAllowed) // a target that is a proxy must not become an open one
		return
	}
	if h.RejectInproxy && fromInproxy(r.Header) {
		writeError(w, http.StatusForbidden)
		return
	}
	if r.ContentLength > int64(h.MaxBody) {
		writeError(w, http.StatusRequestEntityTooLarge)
		return
	}
	leave, ok := h.turns.take(backend.RemoteOf(r.Context()))
	if !ok {
		writeError(w, http.StatusTooManyRequests)
		return
	}
	defer leave()
	body := &body{ReadCloser: http.MaxBytesReader(w, r.Body, int64(h.MaxBody))}
	r = r.WithContext(context.WithValue(context.WithValue(r.Context(), bodyKey{}, body), hostKey{}, r.Host))
	r.Body = body
	h.reverse.ServeHTTP(w, r)
}

// A body remembers that it could not be read: that is not the target's fault.
type body struct {
	io.ReadCloser
	failed atomic.Bool
}

type (
	bodyKey struct{}
	hostKey struct{} // of the name by which the visitor came
)

func (b *body) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil && err != io.EOF {
		b.failed.Store(true)
	}
	return n, err
}

// rewrite makes of a request what the target gets. ReverseProxy has taken out by now
// what the visitor's Connection header names, so that cannot take out what is added.
func (h *handler) rewrite(r *httputil.ProxyRequest) {
	visitor := backend.RemoteOf(r.In.Context())
	r.Out.URL.Scheme, r.Out.URL.Host = "http", h.pool(visitor) // dial adds TLS
	r.Out.URL.RawQuery = r.In.URL.RawQuery                     // ReverseProxy drops what it cannot parse
	r.Out.Host = cmp.Or(h.SpoofHost, r.In.Host, "target")
	stripRequest(r.Out.Header)
	introduce(r.Out.Header, visitor)
}

// modify makes of the target's response what the visitor gets.
func (h *handler) modify(response *http.Response) error {
	h.health.works()
	host, _ := response.Request.Context().Value(hostKey{}).(string)
	h.hide(response.Header, host)
	expire(response.Header, time.Now())
	stripResponse(response.Header)
	return nil
}

// failed answers when there is no response.
func (h *handler) failed(w http.ResponseWriter, r *http.Request, err error) {
	var (
		tooLarge *http.MaxBytesError
		op       *net.OpError
		timeout  net.Error
	)
	sent, _ := r.Context().Value(bodyKey{}).(*body)
	switch {
	case errors.As(err, &tooLarge):
		writeError(w, http.StatusRequestEntityTooLarge)
		return
	case r.Context().Err() != nil, sent != nil && sent.failed.Load():
		writeError(w, http.StatusBadRequest) // the visitor has gone, or was too slow
		return
	}
	h.health.fails(err)
	switch {
	case errors.As(err, &op) && op.Op == "dial":
		writeError(w, http.StatusServiceUnavailable)
	case errors.As(err, &timeout) && timeout.Timeout():
		writeError(w, http.StatusGatewayTimeout)
	default:
		writeError(w, http.StatusBadGateway)
	}
}

// explained are the statuses that the proxy itself answers with.
var explained = map[int]string{
	http.StatusBadRequest:            "The request was incomplete.",
	http.StatusForbidden:             "This site is for I2P only: it is not served to proxies from the web.",
	http.StatusMethodNotAllowed:      "This method is not allowed.",
	http.StatusRequestEntityTooLarge: "The request is too large for this site.",
	http.StatusTooManyRequests:       "You have too many requests in progress. Please wait for some to finish.",
	http.StatusBadGateway:            "The site has an internal error. Please try again later.",
	http.StatusServiceUnavailable:    "The site is not running. Please try again later.",
	http.StatusGatewayTimeout:        "The site takes too long to answer. Please try again later.",
}

// writeError answers with a page that names no host, path or address.
func writeError(w http.ResponseWriter, status int) {
	clear(w.Header())
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "30")
	}
	w.WriteHeader(status)
	fmt.Fprintf(w, "<!doctype html><meta name=color-scheme content=\"light dark\"><title>%d %s</title>\n<h1>%[1]d %[2]s</h1>\n<p>%s\n",
		status, http.StatusText(status), explained[status])
}

var _ http.Handler = (*handler)(nil)

// turns counts the requests or streams that each remote has under way.
type turns struct {
	most int // a negative one is no limit

	mu    sync.Mutex
	taken map[i2p.Hash]int
}

// take reports whether a remote may have one more; leave ends it. A nil remote, which is
// not known, is not counted.
func (t *turns) take(remote *i2p.Addr) (leave func(), ok bool) {
	if t.most < 0 || remote == nil {
		return func() {}, true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.taken[remote.Hash] >= t.most {
		return nil, false
	}
	if t.taken == nil {
		t.taken = make(map[i2p.Hash]int)
	}
	t.taken[remote.Hash]++
	return func() { t.leave(remote.Hash) }, true
}

func (t *turns) leave(remote i2p.Hash) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.taken[remote]--; t.taken[remote] == 0 {
		delete(t.taken, remote)
	}
}
