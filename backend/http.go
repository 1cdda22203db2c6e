package backend

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onelease/onelease/i2p"
)

const (
	// headerTimeout is how long the header of a request may take. A stream's
	// first packets may be lost and sent again after 9 s and more.
	headerTimeout = time.Minute
	// keepAlive is how long a connection may be idle between two requests. Java
	// I2P's HTTP proxy keeps one for 120 s (I2PTunnelHTTPClient.java,
	// BROWSER_KEEPALIVE_TIMEOUT) and should be the first to close it, so its server
	// too waits for 10 s more.
	keepAlive = 130 * time.Second
	// maxHeader is the size of a request's header in bytes at most, as in Java I2P
	// (I2PTunnelHTTPServer.java, MAX_TOTAL_HEADER_SIZE).
	maxHeader = 32 << 10
)

// HTTP returns a Service that answers HTTP requests to a port with h. Browsers connect to
// port 80; 0 stands for all ports that are not open by themselves.
//
// A request's RemoteAddr is the remote's "b32:port", and RemoteOf has its whole
// address. Connections are kept alive. A connection ends if a header or a body takes too
// long. Responses have no limit, since they may be downloads: h can set one. An answer
// goes out at once, even if h has not read the body.
//
// There is no Date in responses, unless h sets one: I2P hides where a host is, and
// a clock that is off shows which services are on the same one.
//
// When ctx ends, no new connections are accepted, idle ones are closed, and
// requests in flight have TimeToEnd, 30 s mostly. Hijacked connections get their context
// cancelled then, and h must close them.
func HTTP(port uint16, h http.Handler) Service { return &httpService{port, h} }

type httpService struct {
	port    uint16
	handler http.Handler
}

// An httpServer is the server of one call of Serve.
type httpServer struct {
	http.Server
	first firstRequests
}

// Serve implements Service.
func (s *httpService) Serve(ctx context.Context, node Node) error {
	ln, err := node.Listen(s.port)
	if err != nil {
		return err
	}
	requests, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	server := s.server(requests, node.Logger())
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(ln) }()
	select {
	case err := <-ended:
		server.Close()
		return fmt.Errorf("HTTP on port %d: %w", s.port, err)
	case <-ctx.Done():
	}
	ln.Close()
	<-ended // server knows all connections that were accepted
	server.first.wait()
	limit := TimeToEnd(ctx)
	patience, stop := context.WithTimeout(requests, limit)
	defer stop()
	if err := server.Shutdown(patience); err != nil {
		cancel()
		server.Close()
		return fmt.Errorf("HTTP on port %d: some requests did not finish within %v and were cut off: %w", s.port, limit, err)
	}
	return nil
}

func (s *httpService) server(requests context.Context, log *slog.Logger) *httpServer {
	server := new(httpServer)
	server.Server = http.Server{
		Handler:           guard{s.handler, log, &server.first},
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       keepAlive,
		MaxHeaderBytes:    maxHeader,
		BaseContext:       func(net.Listener) context.Context { return requests },
		ConnContext:       server.first.await,
		ConnState:         server.first.note,
		// Its lines name remotes.
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
	return server
}

// A guard is the outermost handler: it prepares requests, and logs panics.
type guard struct {
	handler http.Handler
	log     *slog.Logger
	first   *firstRequests
}

// ServeHTTP implements http.Handler.
func (g guard) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	defer g.logPanic()
	g.first.arrived(r.Context())
	w.Header()["Date"] = nil
	if r.Body != http.NoBody {
		early := answerEarly(w, r)
		defer early.begin(http.StatusOK) // if the handler wrote nothing
		w = early
	}
	g.handler.ServeHTTP(w, r)
}

// logPanic logs a panic without the remote's name, which net/http would add.
func (g guard) logPanic() {
	switch v := recover(); v {
	case nil:
		return
	case http.ErrAbortHandler:
	default:
		g.log.Error("HTTP handler panicked, the connection is closed; this is a bug in the handler",
			"panic", v, "stack", string(debug.Stack()))
	}
	panic(http.ErrAbortHandler)
}

type remoteKey struct{}

func withRemote(ctx context.Context, conn net.Conn) context.Context {
	remote, ok := conn.RemoteAddr().(*i2p.Addr)
	if !ok {
		return ctx
	}
	return context.WithValue(ctx, remoteKey{}, remote)
}

// RemoteOf returns the sender of the request that has that context, or nil if the context
// is not of a request to HTTP.
func RemoteOf(ctx context.Context) *i2p.Addr {
	remote, _ := ctx.Value(remoteKey{}).(*i2p.Addr)
	return remote
}

var (
	_ Service      = (*httpService)(nil)
	_ http.Handler = guard{}
)

const (
	// bodyPause is how long a request's body may stand still: long enough for a stream
	// whose router is lost.
	bodyPause = 3 * time.Minute
	// smallBody is the size up to which a body is read to its end even if the handler does
	// not, so that the connection can take another request. It comes along with the header.
	smallBody = 4 << 10
	// refusedPause is how long a client that was told that the connection ends may go on
	// sending.
	refusedPause = 5 * time.Second
)

// A patientBody is a request's body without a limit for its whole time, but with one for
// each pause.
type patientBody struct {
	io.ReadCloser
	control *http.ResponseController
	begun   atomic.Bool
	ended   atomic.Bool
}

func (b *patientBody) wait(pause time.Duration) { _ = b.control.SetReadDeadline(time.Now().Add(pause)) }

func (b *patientBody) Read(p []byte) (int, error) {
	b.begun.Store(true)
	if !b.ended.Load() { // afterwards net/http waits for the connection's end
		b.wait(bodyPause)
	}
	n, err := b.ReadCloser.Read(p)
	if err != nil {
		b.ended.Store(true)
	}
	return n, err
}

// An earlyAnswer answers a request whose body may not have come yet. net/http reads up to
// 256 KB of the body before it sends an answer, and a client that has asked whether to send
// the body would wait for as long. It does not do so if the connection is to end. So the
// answer closes the connection if the rest of the body is not worth waiting for.
type earlyAnswer struct {
	http.ResponseWriter
	body    *patientBody
	size    int64 // of the body; negative if it is not known
	expects bool  // the client asks whether to send it
	began   bool
}

// answerEarly gives r a patientBody, and returns its ResponseWriter.
func answerEarly(w http.ResponseWriter, r *http.Request) *earlyAnswer {
	body := &patientBody{ReadCloser: r.Body, control: http.NewResponseController(w)}
	body.wait(bodyPause) // net/http reads what the handler does not
	r.Body = body
	return &earlyAnswer{
		ResponseWriter: w, body: body, size: r.ContentLength, expects: strings.EqualFold(r.Header.Get("Expect"), "100-continue"),
	}
}

func (w *earlyAnswer) begin(status int) {
	if w.began || status < 200 && status != http.StatusSwitchingProtocols {
		return
	}
	w.began = true
	unasked := w.expects && !w.body.begun.Load()
	refused := status >= 400 && w.size < 0
	if !w.body.ended.Load() && (unasked || refused || w.size > smallBody) {
		w.Header().Set("Connection", "close")
		w.body.wait(refusedPause)
	}
}

// WriteHeader implements http.ResponseWriter.
func (w *earlyAnswer) WriteHeader(status int) {
	if status == http.StatusContinue { // a proxy's target says it too: net/http does once the body is read
		return
	}
	w.begin(status)
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *earlyAnswer) Write(b []byte) (int, error) {
	w.begin(http.StatusOK)
	return w.ResponseWriter.Write(b)
}

// Flush implements http.Flusher.
func (w *earlyAnswer) Flush() { _ = w.FlushError() }

// FlushError is for http.ResponseController.
func (w *earlyAnswer) FlushError() error {
	w.begin(http.StatusOK)
	return w.body.control.Flush()
}

// Hijack implements http.Hijacker.
func (w *earlyAnswer) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	w.began = true // the caller has the connection now
	return w.body.control.Hijack()
}

// Unwrap is for http.ResponseController.
func (w *earlyAnswer) Unwrap() http.ResponseWriter { return w.ResponseWriter }

var (
	_ io.Reader     = (*patientBody)(nil)
	_ http.Flusher  = (*earlyAnswer)(nil)
	_ http.Hijacker = (*earlyAnswer)(nil)
)

// firstPatience is how long the first request on a connection may take that was accepted
// just before the end.
const firstPatience = 5 * time.Second

// firstRequests are the connections of an http.Server whose first request has not come
// to the handler yet. Shutdown would drop them without an answer, even after the request
// was read: net/http checks for the end once more then. So the Service waits for them first.
type firstRequests struct {
	mu      sync.Mutex
	awaited map[net.Conn]struct{}
	none    chan struct{} // made by wait, and closed when none is awaited any more
}

type connKey struct{}

// await is the server's ConnContext.
func (f *firstRequests) await(ctx context.Context, conn net.Conn) context.Context {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.awaited == nil {
		f.awaited = make(map[net.Conn]struct{})
	}
	f.awaited[conn] = struct{}{}
	return context.WithValue(withRemote(ctx, conn), connKey{}, conn)
}

// arrived is called by the handler for each request.
func (f *firstRequests) arrived(ctx context.Context) {
	if conn, ok := ctx.Value(connKey{}).(net.Conn); ok {
		f.forget(conn)
	}
}

// note is the server's ConnState.
func (f *firstRequests) note(conn net.Conn, state http.ConnState) {
	if state == http.StateClosed || state == http.StateHijacked {
		f.forget(conn)
	}
}

func (f *firstRequests) forget(conn net.Conn) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.awaited, conn)
	if len(f.awaited) == 0 && f.none != nil {
		close(f.none)
		f.none = nil
	}
}

// wait waits until no connection is awaited, or firstPatience has passed. The server must
// not accept new ones any more.
func (f *firstRequests) wait() {
	f.mu.Lock()
	if len(f.awaited) == 0 {
		f.mu.Unlock()
		return
	}
	none := make(chan struct{})
	f.none = none
	f.mu.Unlock()
	select {
	case <-none:
	case <-time.After(firstPatience):
	}
}
