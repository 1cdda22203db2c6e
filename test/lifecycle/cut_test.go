package lifecycle

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// An event happens while all kinds of transfer are in progress.
type event struct {
	name      string
	needs     feature
	exclusive bool          // see world.newScene
	limit     time.Duration // the drain limit, if the subject has to be started
	harmless  bool          // the transfers must complete
	cause     func(*testing.T, *scene)
	undo      func(*testing.T, *scene) // if set, runs once the application has noticed the cut
	stops     bool                     // the next event needs a new subject
}

var events = []event{
	{
		name:  "block", // a private site would send the visitor nothing, not even a reset
		limit: longLimit,
		cause: func(t *testing.T, s *scene) {
			await(t, "the block", func() error { return s.other.Block(t.Context(), s.visitor.Destination().Hash(), time.Hour) })
		},
		undo: func(t *testing.T, s *scene) {
			await(t, "the end of the block", func() error { return s.other.Unblock(t.Context(), s.visitor.Destination().Hash()) })
		},
	},
	{name: "stop in time", limit: longLimit, harmless: true, stops: true, cause: func(t *testing.T, s *scene) {
		s.stop()
		s.awaitStream(t, other)
	}},
	{name: "stop at the limit", limit: shortLimit, stops: true, cause: func(_ *testing.T, s *scene) { s.stop() }},
	{
		name:  "timeout",
		limit: longLimit,
		stops: true,
		cause: func(_ *testing.T, s *scene) {
			s.silent.Store(true)
			s.stop() // shortens the timeout from five minutes to 40 s
		},
		undo: func(_ *testing.T, s *scene) { s.silent.Store(false) },
	},

	{name: "move", exclusive: true, limit: shortLimit, cause: func(t *testing.T, s *scene) { s.choose(t, other) }},
	// A linked program is released by a stop.
	{name: "release", needs: reloads, exclusive: true, limit: shortLimit, stops: true, cause: func(t *testing.T, s *scene) { s.release(t) }},
	{name: "stop of the live copy", exclusive: true, limit: longLimit, stops: true, cause: func(_ *testing.T, s *scene) { s.stop() }},
}

// A kind is a direction and a protocol.
type kind struct {
	name    string
	verb    string
	request string // the beginning of an HTTP header, or empty for a plain stream
	size    int64  // of an upload
}

const (
	upgrade = "GET / HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: websocket"
	chunked = "POST / HTTP/1.1\r\nTransfer-Encoding: chunked"
)

var kinds = []kind{
	{"download", send, "", 0},
	{"HTTP/1.0 response", send, "GET / HTTP/1.0", 0},
	{"HTTP/1.1 response", send, "GET / HTTP/1.1", 0},
	{"WebSocket download", send, upgrade, 0},
	{"upload", receive, "", 10_000},
	{"unread upload", receiveLate, "", 400_000}, // it exceeds the buffer of a plugin's socket, but not of a stream
	{"HTTP upload", receive, chunked, 10_000},
	{"WebSocket upload", receive, upgrade, 10_000},
}

// TestCuts checks that a stream ends normally only if its reader has received all of it, for each way, event
// and kind of transfer.
func TestCuts(t *testing.T) {
	switches.SkipUnlessLong(t) // runs a network
	runScenes(t, func(t *testing.T, s *scene, exclusive bool) {
		for _, e := range events {
			if e.exclusive != exclusive || s.has&e.needs != e.needs {
				continue
			}
			if !t.Run(e.name, func(t *testing.T) { e.check(t, s) }) {
				return
			}
		}
	})
}

func (e event) check(t *testing.T, s *scene) {
	if !s.runs() {
		s.start(t, s, e.limit)
	}
	if e.exclusive {
		s.choose(t, subject)
	}
	s.awaitStream(t, subject).Close()
	transfers := s.startTransfers(t)

	e.cause(t, s)
	if e.harmless {
		for _, tr := range transfers {
			tr.wantComplete(t)
		}
	} else {
		transfers[0].awaitReport(t) // a write of the application has failed
		if e.undo != nil {
			e.undo(t, s)
		}
		for _, tr := range transfers {
			tr.wantCut(t)
		}
	}

	for _, tr := range transfers {
		tr.stream.Reset()
		tr.witness.Close()
	}
	if e.stops {
		s.stop()
		testkit.Within(t, timeout, "the subject has stopped", func() bool { return !s.runs() })
	}
}

// A transfer is the test's side of an order.
type transfer struct {
	kind
	stream   *streaming.Stream
	download io.Reader
	witness  net.Conn
}

// An end is how many bytes one side has transferred, and whether they ended normally.
type end struct {
	bytes  int64
	normal bool
}

func (s *scene) startTransfers(t *testing.T) (transfers []*transfer) {
	for _, k := range kinds {
		tr := &transfer{kind: k}
		tr.start(t, s)
		transfers = append(transfers, tr)
	}
	time.Sleep(time.Second) // the test finds more faults if the uploads have arrived
	return transfers
}

// start returns when the application is working on the transfer.
func (tr *transfer) start(t *testing.T, s *scene) {
	ln := testkit.Must(net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}))
	defer ln.Close()
	tr.order(t, s, ln.Addr())

	data := strings.Repeat("x", int(tr.size))
	if tr.request == chunked {
		data = fmt.Sprintf("%x\r\n%s\r\n", len(data), data)
	}
	io.WriteString(tr.stream, data)
	if tr.verb == receiveLate {
		tr.stream.CloseWrite()
	}

	ln.SetDeadline(time.Now().Add(timeout))
	witness, err := ln.Accept()
	if err != nil {
		t.Fatalf("%s: waiting for the application: %v", tr.name, err)
	}
	t.Cleanup(func() { witness.Close() })
	tr.witness = witness
}

// order opens the stream, sends the order, and reads the header of a response that precedes the data.
func (tr *transfer) order(t *testing.T, s *scene, witness net.Addr) {
	port := uint16(transferPort)
	text := fmt.Sprintf("%s %s\r\n", tr.verb, witness)
	if tr.request != "" {
		port = httpTransferPort
		text = fmt.Sprintf("%s\r\nHost: site.i2p\r\n%s: %s\r\n", tr.request, orderHeader, text)
	}
	await(t, "a stream for the "+tr.name, func() (err error) {
		tr.stream, err = s.visitor.DialPorts(t.Context(), s.other.Address(), 0, port)
		return err
	})
	t.Cleanup(func() { tr.stream.Reset() })
	tr.stream.SetDeadline(time.Now().Add(timeout))
	io.WriteString(tr.stream, text)

	in := bufio.NewReader(tr.stream)
	tr.download = in
	if tr.request == "" || tr.request == chunked {
		return
	}
	response, err := http.ReadResponse(in, nil)
	if err != nil || response.StatusCode > http.StatusOK {
		t.Fatalf("%s: response = %v, %v; want success", tr.name, response, err)
	}
	if tr.request != upgrade {
		tr.download = response.Body
	}
}

func (tr *transfer) signal() { tr.witness.Write([]byte{0}) }

// awaitReport returns the application's end. A plugin that has been stopped before it could report has seen no normal one.
func (tr *transfer) awaitReport(t *testing.T) (e end) {
	tr.witness.SetDeadline(time.Now().Add(timeout))
	_, err := fmt.Fscan(tr.witness, &e.bytes, &e.normal)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("%s: the application still waits", tr.name)
	}
	if err != nil {
		t.Logf("%s: no report: %v", tr.name, err)
	}
	return e
}

// awaitReader returns the end that the reader has seen.
func (tr *transfer) awaitReader(t *testing.T) end {
	if tr.verb == receiveLate {
		tr.signal()
	}
	if tr.verb != send {
		return tr.awaitReport(t)
	}

	tr.stream.SetDeadline(time.Now().Add(timeout))
	n, err := io.Copy(io.Discard, tr.download)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("%s: the visitor still waits", tr.name)
	}
	return end{n, err == nil}
}

// wantComplete lets the writer finish.
func (tr *transfer) wantComplete(t *testing.T) {
	want := end{tr.size, true}
	switch {
	case tr.verb == send:
		tr.signal()
		want.bytes = tr.awaitReport(t).bytes
	case tr.request == chunked:
		io.WriteString(tr.stream, "0\r\n\r\n")
	default:
		tr.stream.CloseWrite()
	}

	if got := tr.awaitReader(t); got != want {
		t.Errorf("%s: the reader saw %+v, want %+v", tr.name, got, want)
	}
}

// wantCut checks that the reader gets an error. Only the unread upload was finished, and may still arrive whole.
func (tr *transfer) wantCut(t *testing.T) {
	got := tr.awaitReader(t)
	isWhole := tr.verb == receiveLate && got.bytes == tr.size
	if got.normal && !isWhole {
		t.Errorf("%s: ended normally after %d bytes, want an error", tr.name, got.bytes)
	}
}
