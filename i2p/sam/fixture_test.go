package sam

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

// A fakeRouter records sent packets, and resolves one name.
type fakeRouter struct {
	dest i2p.Destination
	keys string          // private keys of dest, in base64
	peer i2p.Destination // the result for peer.i2p and its b32 address
	down atomic.Bool
	sent chan Packet
	err  error         // returned by Send
	gate chan struct{} // if set, Lookup waits for it
}

func newFakeRouter(t testing.TB) *fakeRouter {
	t.Helper()
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	private := append(append(keys.Destination.Bytes(), keys.Encryption...), keys.Signing...)
	return &fakeRouter{
		dest: keys.Destination, keys: i2p.Base64.EncodeToString(private),
		peer: newDestination(t), sent: make(chan Packet, 100),
	}
}

func newDestination(t testing.TB) i2p.Destination {
	t.Helper()
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	return keys.Destination
}

func (h *fakeRouter) Destination() (i2p.Destination, bool) { return h.dest, !h.down.Load() }

func (h *fakeRouter) Send(p Packet) error {
	if h.err != nil {
		return h.err
	}
	p.Data = bytes.Clone(p.Data)
	h.sent <- p
	return nil
}

func (h *fakeRouter) Lookup(ctx context.Context, name string) (i2p.Destination, error) {
	if h.gate != nil {
		select {
		case <-h.gate:
		case <-ctx.Done():
			return i2p.Destination{}, ctx.Err()
		}
	}
	switch {
	case name == "peer.i2p", name == h.peer.Base32():
		return h.peer, nil
	case strings.HasSuffix(name, ".i2p"):
		return i2p.Destination{}, fmt.Errorf("no such name: %w", ResultKeyNotFound)
	}
	return i2p.Destination{}, fmt.Errorf("not a name: %w", i2p.ErrInvalid)
}

func newTestServer(t testing.TB, h Router) *Server {
	s := NewServer(ServerConfig{Router: h, Logger: slog.New(slog.DiscardHandler)})
	t.Cleanup(func() { s.Close() })
	return s
}

// dial returns an in-memory connection to s.
func dial(s *Server) net.Conn {
	clientConn, serverConn := net.Pipe()
	go s.ServeConn(serverConn)
	return clientConn
}

// A lineClient is a SAM client that sends and reads lines.
type lineClient struct {
	t  testing.TB
	nc net.Conn
	r  *Reader
}

func newLineClient(t testing.TB, nc net.Conn) *lineClient {
	t.Cleanup(func() { nc.Close() })
	return &lineClient{t: t, nc: nc, r: NewReader(nc)}
}

// attachLineClient sends HELLO and creates a session with id and options.
func attachLineClient(t testing.TB, nc net.Conn, id, options string) *lineClient {
	t.Helper()
	k := newLineClient(t, nc)
	k.send("HELLO VERSION\n")
	k.expect("HELLO REPLY RESULT=OK VERSION=3.3")
	k.send("SESSION CREATE STYLE=RAW ID=" + id + " DESTINATION=TRANSIENT " + options + "\n")
	k.expect("SESSION STATUS RESULT=OK DESTINATION=*")
	return k
}

func (k *lineClient) send(text string) {
	k.t.Helper()
	k.nc.SetWriteDeadline(time.Now().Add(testkit.WaitLimit()))
	if _, err := io.WriteString(k.nc, text); err != nil {
		k.t.Fatalf("write %.60q: %v", text, err)
	}
}

// expect reads a line and compares it with want, in which a star at the end matches any text.
func (k *lineClient) expect(want string) string {
	k.t.Helper()
	k.nc.SetReadDeadline(time.Now().Add(testkit.WaitLimit()))
	line, err := k.r.Line()
	if err != nil {
		k.t.Fatalf("read error while expecting %q: %v", want, err)
	}
	got := string(line)
	if start, open := strings.CutSuffix(want, "*"); got != want && !(open && strings.HasPrefix(got, start)) {
		k.t.Fatalf("got  %.300q\nwant %.300q", got, want)
	}
	return got
}

func (k *lineClient) expectPacket(header, data string) {
	k.t.Helper()
	k.expect(header)
	b, err := k.r.Payload(len(data))
	if err != nil || string(b) != data {
		k.t.Fatalf("payload = %q, %v; want %q", b, err, data)
	}
}

func (k *lineClient) expectClosed() {
	k.t.Helper()
	k.nc.SetReadDeadline(time.Now().Add(testkit.WaitLimit()))
	if line, err := k.r.Line(); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		k.t.Fatalf("read %q, %v; want the connection closed", line, err)
	}
}

func rawSend(p Packet) string {
	return string(appendRawSend(nil, p.Peer.Base64(), p))
}
