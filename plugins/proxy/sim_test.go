package proxy

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// simLatency is the time that a packet takes in a simSite.
const simLatency = 100 * time.Millisecond

// A simSite is a proxy with real streams and a simulated target, for virtual time. Its visitors are
// cheap enough to have thousands.
type simSite struct {
	t       *testing.T
	log     logtest.Buffer
	proxy   *proxy
	site    *simPeer
	peers   sync.Map // *simPeer by hash
	backlog chan net.Conn
	tasks   sync.WaitGroup
	stop    func() error
}

type simPeer struct {
	*streaming.Stack
	sim    *simSite
	remote *streaming.Remote

	mu    sync.Mutex
	inbox []streaming.Inbound // packets on their way, oldest first
}

// newSimSite starts a proxy before a target with that many workers. Like a PHP or WSGI server, each
// takes one connection at a time, and is occupied while the request's body arrives.
func newSimSite(t *testing.T, s *Service, workers int, handle http.HandlerFunc) *simSite {
	return startSimSite(t, s, workers, func(conn net.Conn) { serveOnce(conn, handle) }, func(n simNode) backend.Node { return n })
}

// startSimSite is like newSimSite, for any protocol, and with the Node that wrap returns.
func startSimSite(t *testing.T, s *Service, workers int, serve func(net.Conn), wrap func(simNode) backend.Node) *simSite {
	s.Target = cmp.Or(s.Target, "http://127.0.0.1:1")
	sim := &simSite{t: t, proxy: testkit.Must(s.prepare()), backlog: make(chan net.Conn, 4096)}
	sim.site = sim.newPeer()
	sim.proxy.dialSocket = func(context.Context, string, string) (net.Conn, error) {
		client, server := memconn.Pair("target")
		sim.backlog <- server
		return client, nil
	}
	for range workers {
		go func() {
			for conn := range sim.backlog {
				serve(conn)
			}
		}()
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	node := wrap(simNode{sim: sim})
	go func() { done <- sim.proxy.serve(ctx, node) }()
	sim.stop = sync.OnceValue(func() error {
		cancel()
		return <-done
	})
	t.Cleanup(func() {
		for _, p := range sim.peers.Range {
			if p != sim.site {
				p.(*simPeer).Close()
			}
		}
		sim.stop()
		sim.site.Close()
		sim.tasks.Wait()
		time.Sleep(time.Minute)
		synctest.Wait() // orders the dials of health checks before the close
		close(sim.backlog)
	})
	return sim
}

type bufferedResponse struct {
	header http.Header
	status int
	bytes.Buffer
}

func (r *bufferedResponse) Header() http.Header    { return r.header }
func (r *bufferedResponse) WriteHeader(status int) { r.status = status }

func serveOnce(conn net.Conn, handle http.HandlerFunc) {
	defer conn.Close()
	r, err := http.ReadRequest(bufio.NewReader(conn))
	if err != nil {
		return
	}
	w := &bufferedResponse{header: http.Header{}, status: http.StatusOK}
	handle(w, r)
	fmt.Fprintf(conn, "HTTP/1.1 %d X\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s", w.status, w.Len(), w.Bytes())
}

// countBody responds with the size of the request's body.
func countBody(w http.ResponseWriter, r *http.Request) {
	n, _ := io.Copy(io.Discard, r.Body)
	fmt.Fprint(w, n)
}

type simNode struct {
	backend.Node
	sim *simSite
}

func (n simNode) Listen(port uint16) (net.Listener, error) { return n.sim.site.Listen(port) }
func (n simNode) Destination() i2p.Destination             { return n.sim.site.remote.Destination }
func (n simNode) Logger() *slog.Logger                     { return slog.New(slog.NewTextHandler(&n.sim.log, nil)) }

func (s *simSite) newPeer() *simPeer {
	keys := testkit.Keys(s.t)
	p := &simPeer{sim: s, remote: streaming.NewRemote(keys.Destination)}
	p.Stack = testkit.Must(streaming.New(streaming.Config{
		Origin: datagram.Origin{Destination: keys.Destination, Signer: keys}, Link: p, Logger: slog.New(slog.DiscardHandler),
	}))
	s.peers.Store(p.remote.Hash, p)
	return p
}

func (p *simPeer) Heard(*streaming.Remote, any) {}

func (p *simPeer) Send(to *streaming.Remote, fromPort, toPort uint16, packet []byte) error {
	found, _ := p.sim.peers.Load(to.Hash)
	receiver := found.(*simPeer)
	receiver.mu.Lock()
	defer receiver.mu.Unlock()
	receiver.inbox = append(receiver.inbox, streaming.Inbound{Data: bytes.Clone(packet), FromPort: fromPort, ToPort: toPort})
	time.AfterFunc(simLatency, func() {
		receiver.mu.Lock()
		in := receiver.inbox[0]
		receiver.inbox[0], receiver.inbox = streaming.Inbound{}, receiver.inbox[1:]
		receiver.mu.Unlock()
		receiver.Receive(in)
	})
	return nil
}

// send opens a stream and writes text to it.
func (p *simPeer) send(text string) (*streaming.Stream, error) {
	conn, err := p.Dial(context.Background(), p.sim.site.remote, 0, 80)
	if err == nil {
		_, err = io.WriteString(conn, text)
	}
	return conn, err
}

// do sends a request, and returns the status and body of the response. After an error the status is 0.
func (p *simPeer) do(method, path, body string) (status int, page string) {
	conn, err := p.send(requestHead(method, path, len(body)) + body)
	if err != nil {
		return 0, err.Error()
	}
	defer conn.Close()
	return readResponse(conn)
}

func requestHead(method, path string, length int, headers ...string) string {
	return fmt.Sprintf("%s %s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n%s\r\n", method, path, length, strings.Join(append(headers, ""), "\r\n"))
}

func readResponse(conn net.Conn) (status int, page string) {
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return 0, err.Error()
	}
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, err.Error()
	}
	return response.StatusCode, string(body)
}
