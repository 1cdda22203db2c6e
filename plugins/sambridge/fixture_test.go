package sambridge

import (
	"bufio"
	"context"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// A world is a bridge on an embedded network.
type world struct {
	profile  simnet.Profile // of all routers
	maxDests int            // limit on the number of Destinations
	t        testing.TB
	network  *embedded.Network
	hosting  *onelease.Hosting
	bridge   *Bridge
	dial     func() (net.Conn, error)
	done     chan error // receives the result of Run

	log   logtest.Buffer // must not contain any Destination
	mu    sync.Mutex
	dests []i2p.Destination // the Destination of each session created
}

// newWorld returns a world whose clients connect over TCP, for tests that need real sockets.
func newWorld(t testing.TB, change func(*Config)) *world {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	w := &world{t: t, dial: func() (net.Conn, error) { return net.Dial("tcp", ln.Addr().String()) }}
	w.start(ln, change)
	t.Cleanup(w.run())
	return w
}

// inWorld runs test in a synctest bubble, with in-memory connections and virtual time. The test
// fails if a goroutine leaks.
func inWorld(t *testing.T, change func(*Config), test func(w *world)) {
	t.Helper()
	inWorldOf(t, simnet.Profile{}, change, test)
}

// inWorldOf is like inWorld, but the routers have the given profile.
func inWorldOf(t *testing.T, profile simnet.Profile, change func(*Config), test func(w *world)) {
	t.Helper()
	(&world{profile: profile}).inBubble(t, change, test)
}

func (w *world) inBubble(t *testing.T, change func(*Config), test func(w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ln := memconn.Listen("bridge")
		w.t, w.dial = t, func() (net.Conn, error) { return ln.Dial(t.Context()) }
		w.start(ln, change)
		stop := w.run()
		defer stop()
		test(w)
	})
}

// start creates the network and the bridge. If change is not nil, it may modify the bridge's
// Config.
func (w *world) start(ln net.Listener, change func(*Config)) {
	w.t.Helper()
	log := slog.New(slog.NewTextHandler(&w.log, nil))
	w.network = embedded.Start(embedded.Config{Profile: w.profile})
	var err error
	w.hosting, err = onelease.NewHosting(onelease.HostingConfig{Routers: w.network.Routers(), Max: w.maxDests, Logger: log})
	if err != nil {
		w.t.Fatal(err)
	}
	cfg := Config{Hosting: w.hosting, Listeners: []net.Listener{ln}, Logger: log}
	if change != nil {
		change(&cfg)
	}
	w.bridge, err = New(cfg)
	if err != nil {
		w.t.Fatal(err)
	}
}

// run runs the bridge until stop is called.
func (w *world) run() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	w.done = make(chan error, 1)
	go func() { w.done <- w.bridge.Run(ctx) }()
	return func() {
		cancel()
		if err := <-w.done; err != nil {
			w.t.Error(err)
		}
		w.hosting.Close()
		w.network.Close()
		w.log.KeepsQuiet(w.t, w.dests...)
	}
}

// A client is a connection to the bridge, or one that the bridge has forwarded.
type client struct {
	t testing.TB
	net.Conn
	r *bufio.Reader
}

func newClient(t testing.TB, nc net.Conn) *client {
	return &client{t: t, Conn: nc, r: bufio.NewReader(nc)}
}

// connect connects without sending HELLO.
func (w *world) connect() *client {
	w.t.Helper()
	nc, err := w.dial()
	if err != nil {
		w.t.Fatal(err)
	}
	nc.SetDeadline(time.Now().Add(time.Hour))
	c := newClient(w.t, nc)
	w.t.Cleanup(func() { nc.Close() })
	return c
}

// hello connects and negotiates SAM 3.3.
func (w *world) hello() *client {
	w.t.Helper()
	c := w.connect()
	c.roundTrip("HELLO VERSION MIN=3.0 MAX=3.3", "HELLO REPLY RESULT=OK VERSION=3.3")
	return c
}

// session creates a session with the given options, such as "STYLE=STREAM ID=a".
func (w *world) session(words string) *client {
	w.t.Helper()
	c := w.hello()
	keys, err := i2p.Base64.DecodeString(strings.TrimSpace(c.session(words)))
	if err == nil {
		var d i2p.Destination
		if d, _, err = i2p.ParseDestination(keys); err == nil {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.dests = append(w.dests, d)
		}
	}
	if err != nil {
		w.t.Fatalf("cannot parse the session's keys: %v", err)
	}
	return c
}

// session creates a session on c and returns its private key.
func (c *client) session(words string) string {
	c.t.Helper()
	if !strings.Contains(words, "DESTINATION=") {
		words += " DESTINATION=TRANSIENT"
	}
	const ok = "SESSION STATUS RESULT=OK DESTINATION="
	return strings.TrimPrefix(c.roundTrip("SESSION CREATE "+words, ok+"*"), ok)
}

// accept sends STREAM ACCEPT for session id on a new connection.
func (w *world) accept(id string) *client {
	w.t.Helper()
	c := w.hello()
	c.roundTrip("STREAM ACCEPT ID="+id, "STREAM STATUS RESULT=OK")
	return c
}

// stream opens a stream from session id.
func (w *world) stream(id, to string) *client {
	w.t.Helper()
	c := w.hello()
	c.roundTrip("STREAM CONNECT ID="+id+" DESTINATION="+to, "STREAM STATUS RESULT=OK")
	return c
}

func (c *client) send(line string) {
	c.t.Helper()
	if _, err := io.WriteString(c, line+"\n"); err != nil {
		c.t.Fatalf("sending %.60q: %v", line, err)
	}
}

func (c *client) line() string {
	c.t.Helper()
	line, err := c.r.ReadString('\n')
	if err != nil {
		c.t.Fatalf("reading a line: got %q, %v", line, err)
	}
	return strings.TrimSuffix(line, "\n")
}

// roundTrip sends a line, checks the reply and returns it. A "*" at the end of want matches any
// text.
func (c *client) roundTrip(request, want string) string {
	c.t.Helper()
	c.send(request)
	got := c.line()
	if !matches(got, want) {
		c.t.Fatalf("sent %.100q\ngot  %.200q\nwant %q", request, got, want)
	}
	return got
}

func matches(got, want string) bool {
	if head, open := strings.CutSuffix(want, "*"); open {
		return strings.HasPrefix(got, head)
	}
	return got == want
}

// expect checks that the next bytes received are want.
func (c *client) expect(want string) {
	c.t.Helper()
	got := make([]byte, len(want))
	if _, err := io.ReadFull(c.r, got); err != nil || string(got) != want {
		c.t.Fatalf("got %q, %v, want %q", got, err, want)
	}
}

// expectEOF checks that the bridge closes its side without sending more data.
func (c *client) expectEOF() {
	c.t.Helper()
	if rest, err := io.ReadAll(c.r); err != nil || len(rest) > 0 {
		c.t.Fatalf("read %.100q, %v; want EOF", rest, err)
	}
}

// expectReset checks that the connection fails with an error.
func (c *client) expectReset() {
	c.t.Helper()
	if rest, err := io.ReadAll(c.r); err == nil {
		c.t.Fatalf("read %.100q and EOF, want a reset", rest)
	}
}

// CloseWrite closes the client's side of the connection for writing.
func (c *client) CloseWrite() { c.Conn.(interface{ CloseWrite() error }).CloseWrite() }

// transfer sends text on c and checks that other receives it.
func (c *client) transfer(other *client, text string) {
	c.t.Helper()
	if _, err := io.WriteString(c, text); err != nil {
		c.t.Fatal(err)
	}
	other.expect(text)
}

// destOf returns a session's Destination in base64.
func (w *world) destOf(id string) string {
	w.t.Helper()
	s := w.bridge.sessions.find("", id)
	if s == nil {
		w.t.Fatalf("session %s does not exist", id)
	}
	return s.Hosted.Keys().Destination.Base64()
}

type backlogState struct {
	closed  bool
	accepts int // pending ACCEPTs
}

func (w *world) backlogOf(id string) backlogState {
	w.t.Helper()
	s := w.bridge.sessions.find("", id)
	if s == nil {
		w.t.Fatalf("session %s does not exist", id)
	}
	s.backlog.mu.Lock()
	defer s.backlog.mu.Unlock()
	return backlogState{closed: s.backlog.ln == nil, accepts: len(s.backlog.accepts)}
}

// until polls cond for up to a minute. It is for conditions that no event signals.
func (w *world) until(what string, cond func() bool) {
	w.t.Helper()
	for range 6000 {
		if cond() {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	w.t.Fatalf("timed out after a minute waiting for: %s", what)
}
