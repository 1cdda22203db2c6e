package streaming

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/streaming/download"
	"github.com/onelease/onelease/i2p/streaming/streamrecord"
	"github.com/onelease/onelease/test/testkit"
)

// A cluster is a site with several backends, of which one gets the visitors' packets. It stands for the owner too,
// which has their records.
type cluster struct {
	t         testing.TB
	wire      *wire
	origin    datagram.Origin
	visitor   *end
	hasHeir   atomic.Bool
	isCutOff  atomic.Bool
	isDrained atomic.Bool
	saves     atomic.Int64

	mu      sync.Mutex
	current *member // nil while it is lost
	records map[uint32][]byte
	log     bytes.Buffer
}

// A member is a backend of a cluster.
type member struct {
	*end
	requests atomic.Int64 // that have reached its handler
}

func newCluster(t testing.TB, w *wire) *cluster {
	c := &cluster{t: t, wire: w, origin: newOrigin(t, i2p.SigEd25519), records: map[uint32][]byte{}}
	c.hasHeir.Store(true)
	c.visitor = w.add(t, Config{})
	w.drop = func(from *end, _ *Packet) bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.current == nil || (from.backend != nil && from != c.current.end)
	}
	return c
}

// newSimulatedCluster is newCluster for a test in virtual time.
func newSimulatedCluster(t *testing.T, w *wire) *cluster {
	t.Cleanup(func() { time.Sleep(time.Hour) }) // until all handlers and probes have ended
	return newCluster(t, w)
}

func (c *cluster) HasHeir() bool      { return c.hasHeir.Load() }
func (c *cluster) HasLeader() bool    { return !c.isCutOff.Load() }
func (c *cluster) Serves(uint16) bool { return !c.isDrained.Load() }

// Write collects the backends' log.
func (c *cluster) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.log.Write(b)
}

func (c *cluster) logged() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.log.String()
}

// start starts a backend, which gets all packets from then on. Without a handler it has no service.
func (c *cluster) start(cfg Config, h http.Handler) *member {
	m := new(member)
	cfg.Origin = c.origin
	cfg.Save = func(id uint32, record []byte) {
		c.saves.Add(1)
		c.mu.Lock()
		defer c.mu.Unlock()
		switch {
		case c.current != m:
		case record == nil:
			delete(c.records, id)
		default:
			c.records[id] = record
		}
	}
	m.end = c.wire.addBackend(c.t, cfg, download.NewBackend(c, slog.New(slog.NewTextHandler(c, nil))))
	if h != nil {
		go http.Serve(testkit.Must(m.Listen(80)), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			m.requests.Add(1)
			h.ServeHTTP(w, r)
		}))
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.current = m
	return m
}

// lose cuts the current backend off. Its packets that are on their way still arrive.
func (c *cluster) lose() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.current = nil
}

// takeOver starts the heir of the lost backend.
func (c *cluster) takeOver(cfg Config, h http.Handler) *member {
	orphans := c.saved()
	for id, encoded := range orphans {
		r := testkit.Must(streamrecord.Parse(encoded))
		r.Generation++
		r.Released = false
		orphans[id] = r.Bytes()
	}
	heir := c.start(cfg, h)
	heir.EndOrphans(orphans)
	return heir
}

func (c *cluster) saved() map[uint32][]byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.records)
}

// checkpoints returns the number of records with a download.
func (c *cluster) checkpoints() (n int) {
	for _, encoded := range c.saved() {
		if len(testkit.Must(streamrecord.Parse(encoded)).Download) > 0 {
			n++
		}
	}
	return n
}

// A connection is a visitor's stream.
type connection struct {
	net.Conn
	t  testing.TB
	in *bufio.Reader
}

func (c *cluster) connect() *connection {
	conn := testkit.Must(c.visitor.Dial(context.Background(), NewRemote(c.origin.Destination), 0, 80))
	return &connection{conn, c.t, bufio.NewReader(conn)}
}

// request sends a request that has the given first line and fields, and returns the body of its response.
func (c *connection) request(line string, fields ...string) io.Reader {
	c.t.Helper()
	lines := append([]string{line + " HTTP/1.1", "Host: site"}, fields...)
	io.WriteString(c, strings.Join(lines, "\r\n")+"\r\n\r\n")
	response, err := http.ReadResponse(c.in, nil)
	if err != nil {
		c.t.Fatalf("read the response to %s: %v", line, err)
	}
	return response.Body
}

func randomFile(seed uint64, size int) []byte {
	return testkit.Must(io.ReadAll(noise(byte(seed), size)))
}

// resumable holds the fields without which a response is no download. All files have that tag, so only their bytes
// can show that they differ.
const resumable = "Accept-Ranges: bytes\r\nETag: \"file\"\r\n"

func setResumable(w http.ResponseWriter) {
	w.Header().Set("Accept-Ranges", "bytes")
	w.Header().Set("ETag", `"file"`)
}

// A fileServer serves a page at /, and elsewhere a file in pieces of random sizes.
type fileServer struct {
	file    []byte
	seed    uint64
	perByte time.Duration // how slow it is
	stallAt int           // if not 0, it pauses for a minute at this offset
}

func (s fileServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/" {
		w.Write(s.file[:9000])
		return
	}
	w.Header().Set("X-Padding", strings.Repeat("x", int(s.seed%3000))) // machines' headers may differ
	w.Header().Set("Content-Length", fmt.Sprint(len(s.file)))
	setResumable(w)

	random := rand.New(rand.NewPCG(s.seed, 1))
	for at := 0; at < len(s.file); {
		piece := s.file[at:min(len(s.file), at+1+random.IntN(40_000))]
		if _, err := w.Write(piece); err != nil {
			return
		}
		w.(http.Flusher).Flush()
		time.Sleep(time.Duration(len(piece)) * s.perByte)
		if at < s.stallAt && s.stallAt <= at+len(piece) {
			time.Sleep(time.Minute)
		}
		at += len(piece)
	}
}

// A progress reads a body in the background.
type progress struct {
	received atomic.Int64
	done     chan struct{}

	// These are set once done is closed.
	data         []byte
	err          error
	longestPause time.Duration
}

func follow(body io.Reader) *progress {
	p := &progress{done: make(chan struct{})}
	go func() {
		defer close(p.done)
		buffer := make([]byte, 32<<10)
		for p.err == nil {
			began := time.Now()
			var n int
			n, p.err = body.Read(buffer)
			p.longestPause = max(p.longestPause, time.Since(began))
			p.data = append(p.data, buffer[:n]...)
			p.received.Add(int64(n))
		}
	}()
	return p
}

// reach returns once that many bytes have arrived, or reading has stopped.
func (p *progress) reach(size int) {
	for p.received.Load() < int64(size) {
		select {
		case <-p.done:
			return
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// outcome waits for the end of the body, and returns "intact", "reset" or a description of a fault.
func (p *progress) outcome(revisions ...[]byte) string {
	select {
	case <-p.done:
	case <-time.After(time.Hour):
		return "hung"
	}

	for _, file := range revisions {
		switch {
		case p.err == io.EOF && bytes.Equal(p.data, file):
			return "intact"
		case p.err == ErrReset && bytes.HasPrefix(file, p.data):
			return "reset"
		}
	}
	return fmt.Sprintf("%d bytes that no revision has, and %v", len(p.data), p.err)
}
