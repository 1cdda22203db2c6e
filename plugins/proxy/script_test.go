package proxy

import (
	"bufio"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/testkit"
)

// A script is a generated exchange. The client first fetches the resource, to learn its tag.
type script struct {
	method, proto, contentType, tag string
	condition                       string // the header that gets the learned tag
	ranged, acceptsGzip             bool
	hints, early                    bool // the target sends a 103; its header precedes the request's body
	uploadsFull                     bool // other visitors hold all places for uploads
	status                          int
	request, response               transfer
}

// A transfer describes how a message is sent. Its positions are fractions of the message, and none is at 0.
type transfer struct {
	size           int
	chunked        bool
	pauseAt, cutAt float64
}

func (s *script) String() string { return fmt.Sprintf("%+v", *s) }

func newScript(seed uint64) *script {
	r := rand.New(rand.NewPCG(seed, 0))
	oneOf := func(values ...string) string { return values[r.IntN(len(values))] }
	oneIn := func(n int) bool { return r.IntN(n) == 0 }
	newTransfer := func() transfer {
		t := transfer{size: []int{1, 1000, 4090, 65_500, 262_100, 400_000}[r.IntN(6)] + r.IntN(100), chunked: oneIn(2)}
		if oneIn(3) {
			t.pauseAt = r.Float64()
		}
		if oneIn(5) {
			t.cutAt = r.Float64()
		}
		return t
	}

	s := &script{
		method:      oneOf("GET", "GET", "HEAD", "DELETE", "POST", "PUT", "PATCH", "PROPFIND"),
		proto:       oneOf("HTTP/1.1", "HTTP/1.1", "HTTP/1.1", "HTTP/1.0"),
		contentType: oneOf("text/html", "application/json", "text/event-stream", "image/png"),
		tag:         oneOf(`"v1"`, `"v1-gzip"`, `W/"v1"`),
		condition:   oneOf("", "", "If-Match", "If-None-Match", "If"),
		status:      []int{200, 200, 201, 404, 500}[r.IntN(5)],
		ranged:      oneIn(6), acceptsGzip: !oneIn(3), hints: oneIn(4), response: newTransfer(),
	}
	if strings.HasPrefix(s.method, "P") {
		s.request = newTransfer()
		s.request.chunked = s.request.chunked && s.proto == "HTTP/1.1"
		s.early = oneIn(3) && s.request.cutAt == 0 && s.condition != "If-None-Match"
		s.uploadsFull = !s.early && oneIn(2)
	}
	return s
}

var numbers = sync.OnceValue(func() string {
	var b strings.Builder
	for i := 0; b.Len() < 500_000; i++ {
		fmt.Fprintln(&b, i)
	}
	return b.String()
})

// frame returns the end of a message's header, and its body.
func (t transfer) frame() (header, body string) {
	data := numbers()[:t.size]
	switch {
	case t.size == 0:
		return "\r\n", ""
	case !t.chunked:
		return fmt.Sprintf("Content-Length: %d\r\n\r\n", t.size), data
	}
	for len(data) > 0 {
		n := min(len(data), 50_000)
		body += fmt.Sprintf("%x\r\n%s\r\n", n, data[:n])
		data = data[n:]
	}
	return "Transfer-Encoding: chunked\r\n\r\n", body + "0\r\n\r\n"
}

func (t transfer) send(conn net.Conn, message string) {
	if t.cutAt != 0 {
		message = message[:int(t.cutAt*float64(len(message)))]
		defer conn.Close()
	}
	if at := int(t.pauseAt * float64(len(message))); at > 0 {
		io.WriteString(conn, message[:at])
		message = message[at:]
		time.Sleep(20 * time.Second)
	}
	io.WriteString(conn, message)
}

// An outcome is what the target and the client have seen.
type outcome struct {
	request, response message
	hints             int
	firstByte         time.Duration
}

type message struct {
	line   string
	header http.Header
	body   string
	whole  bool
}

func (o outcome) String() string {
	describe := func(m message) string {
		return fmt.Sprintf("%s %v with %d bytes, whole: %v", m.line, m.header, len(m.body), m.whole)
	}
	return fmt.Sprintf("%s => %d hints, %s", describe(o.request), o.hints, describe(o.response))
}

func readMessage(line string, header http.Header, body io.Reader) message {
	m := message{line: line, header: header}
	if header.Get("Content-Encoding") == "gzip" {
		var err error
		if body, err = gzip.NewReader(body); err != nil {
			return m
		}
	}
	data, err := io.ReadAll(body)
	m.body, m.whole = string(data), err == nil
	return m
}

// serve is the target.
func (s *script) serve(conn net.Conn, seen *message) {
	defer conn.Close()
	r, err := http.ReadRequest(bufio.NewReader(conn))
	if err != nil {
		return
	}
	status, response := s.status, s.response
	fields := "Connection: close\r\nETag: " + s.tag + "\r\nServer: x\r\nLast-Modified: Sat, 01 Jan 2000 00:00:00 GMT\r\n"
	switch {
	case r.URL.Path == "/first":
		status, response = http.StatusOK, transfer{size: 2000}
	case r.Header.Get("If-None-Match") == s.tag:
		status, response = http.StatusNotModified, transfer{}
	case r.Header.Get("Range") != "":
		status = http.StatusPartialContent
		fields += fmt.Sprintf("Content-Range: bytes 5-%d/*\r\n", 4+response.size)
	}
	if status != http.StatusNotModified {
		fields += "Accept-Ranges: bytes\r\nContent-Type: " + s.contentType + "\r\n"
	}
	framing, body := response.frame()
	head := fmt.Sprintf("HTTP/1.1 %d X\r\n%s%s", status, fields, framing)
	if r.URL.Path == "/first" {
		io.WriteString(conn, head+body)
		return
	}

	if s.hints {
		io.WriteString(conn, "HTTP/1.1 103 X\r\nLink: </a.css>\r\n\r\n")
	}
	if s.early {
		io.WriteString(conn, head)
		head = ""
	}
	*seen = readMessage(r.Method+" "+r.Host+r.RequestURI, r.Header, r.Body)
	if r.Method == http.MethodHead {
		body = ""
	}
	response.send(conn, head+body)
}

// run runs the script through a proxy with those keys, or directly if they are nil.
func (s *script) run(t *testing.T, keys *i2p.Keys) (o outcome) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	dial := func() net.Conn {
		client, server := memconn.Pair("target")
		tasks.Go(func() { s.serve(server, &o.request) })
		return client
	}
	if keys != nil {
		dial = s.startProxy(ctx, &tasks, keys, dial)
	}

	fields := " " + s.proto + "\r\nHost: site.i2p\r\nX-Forwarded-For: x\r\n"
	if s.acceptsGzip {
		fields += acceptGzip + "\r\n"
	}
	first := dial()
	io.WriteString(first, "GET /first"+fields+"\r\n")
	var raw strings.Builder
	tag := testkit.Must(http.ReadResponse(bufio.NewReader(io.TeeReader(first, &raw)), nil)).Header.Get("Etag")
	first.Close()
	if !strings.Contains(raw.String(), "\nETag: ") {
		t.Errorf("response %.200q lacks the spelling ETag", raw.String())
	}
	if s.condition != "" {
		fields += s.condition + ": " + tag + "\r\n"
	}
	if s.ranged {
		fields += "Range: bytes=5-\r\n"
	}

	conn, began := dial(), time.Now()
	framing, body := s.request.frame()
	tasks.Go(func() { s.request.send(conn, s.method+" /a%2Fb?c;d"+fields+framing+body) })
	if s.request.cutAt != 0 {
		io.Copy(io.Discard, conn) // a client that is cut off gets no response
	}
	for in := bufio.NewReader(conn); ; o.hints++ {
		r, err := http.ReadResponse(in, &http.Request{Method: s.method})
		if err != nil {
			break
		}
		if r.StatusCode == http.StatusNotModified && r.Header.Get("Etag") == tag {
			r.Header.Set("Etag", "as stored")
		}
		if r.StatusCode >= http.StatusOK {
			o.firstByte = time.Since(began)
			o.response = readMessage(fmt.Sprint(r.StatusCode), r.Header, r.Body)
			break
		}
	}
	conn.Close()
	time.Sleep(time.Minute)
	stop()
	tasks.Wait()
	return o
}

func (s *script) startProxy(ctx context.Context, tasks *sync.WaitGroup, keys *i2p.Keys, target func() net.Conn) (dial func() net.Conn) {
	n := memNode{ln: memconn.Listen("site"), addr: i2p.NewAddr(keys.Destination, 0)}
	p := testkit.Must((&Service{Target: "http://127.0.0.1:1", Names: []string{"site.i2p"}}).prepare())
	p.health.log = n.Logger()
	p.dialSocket = func(context.Context, string, string) (net.Conn, error) { return target(), nil }
	h := p.handler()
	if s.uploadsFull {
		h.uploads.active = defaultMaxUploads
	}
	tasks.Go(func() {
		defer h.close()
		backend.HTTP(0, h).Serve(ctx, n)
	})
	return func() net.Conn {
		client, server := memconn.Pair("site")
		n.ln.Hand(ctx, memStream{server, n.addr})
		return client
	}
}

// A memNode is a Node whose streams are in memory.
type memNode struct {
	backend.Node
	ln   *memconn.Listener
	addr *i2p.Addr
}

func (n memNode) Listen(uint16) (net.Listener, error) { return n.ln, nil }
func (n memNode) TagKey() []byte                      { return testTagKey() }
func (n memNode) Logger() *slog.Logger                { return slog.New(slog.DiscardHandler) }

type memStream struct {
	*memconn.Conn
	visitor *i2p.Addr
}

func (s memStream) RemoteAddr() net.Addr { return s.visitor }

func (s memStream) Reset() error {
	s.Conn.Reset()
	return nil
}
