package stock

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/streamservice"
)

// interopSize is the size of the transfer in each direction, in bytes.
const interopSize = 20 << 20

// TestStreamInterop tests streams between an Onelease Destination and stock i2pd's own streaming
// implementation, which the test uses through i2pd's SAM bridge.
func TestStreamInterop(t *testing.T) {
	i2pd.Require(t)
	t.Parallel() // this test mostly waits
	x := startInterop(t)
	t.Run("from i2pd", x.checkAccept)
	t.Run("to i2pd", x.checkDial)
	t.Run("closed after last byte", x.checkTail)
	t.Run("half closed", x.checkHalfClose)
	t.Run("refused", x.checkRefused)
	t.Run("reset", x.checkReset)
	t.Run("client gone", x.checkGone)
	t.Run("http from i2pd", x.checkHTTPServer)
	t.Run("http to i2pd", x.checkHTTPClient)
}

// An interopFixture is an Onelease Destination on three routers, and a Destination on a stock
// router that acts as both client and server.
type interopFixture struct {
	routers *i2pd.Network
	ours    *streamHost
	stock   *samclient.Streams
	// conns receives the incoming streams of ours, and stockConns those of stock.
	conns, stockConns chan net.Conn
}

func startInterop(t *testing.T) *interopFixture {
	t.Helper()
	x := &interopFixture{
		routers: i2pd.Start(t, i2pd.Config{Routers: 13, Floodfills: floodfills}),
		conns:   make(chan net.Conn), stockConns: make(chan net.Conn),
	}
	x.ours = startService(t, "ours", threeMembers(x.routers), func(ctx context.Context, node backend.Node) error {
		ln, err := node.Listen(0)
		if err != nil {
			return err
		}
		defer context.AfterFunc(ctx, func() { ln.Close() })()
		acceptInto(ctx, ln, x.conns)
		return nil
	})
	x.stock = openStreams(t, x.routers.Router(visitorRouters[0]), i2pd.StreamOptions{})
	ln, err := x.stock.Listen(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var accepting sync.WaitGroup
	accepting.Go(func() { acceptInto(t.Context(), ln, x.stockConns) })
	t.Cleanup(func() {
		ln.Close()
		accepting.Wait()
	})
	x.awaitFirst(t)
	return x
}

// acceptInto sends the connections that ln accepts to conns, until ctx is done or ln is closed.
func acceptInto(ctx context.Context, ln net.Listener, conns chan<- net.Conn) {
	for {
		conn, err := ln.Accept()
		if err != nil {
			return
		}
		select {
		case conns <- conn:
		case <-ctx.Done():
			conn.Close()
		}
	}
}

// awaitFirst waits for a first successful download, which shows that the LeaseSets have been
// published and found.
func (x *interopFixture) awaitFirst(t *testing.T) {
	t.Helper()
	server := x.ours.server
	ln := newChanListener(x.conns)
	go func() { _ = server.Serve(ln) }()
	defer ln.Close()
	streamHosts{x.ours}.await(t, x.stock)
}

// A chanListener is a net.Listener for streams that were accepted elsewhere, so that consecutive
// tests can serve the same Destination.
type chanListener struct {
	conns  <-chan net.Conn
	closed chan struct{}
	close  sync.Once
}

func newChanListener(conns <-chan net.Conn) *chanListener {
	return &chanListener{conns: conns, closed: make(chan struct{})}
}

func (l *chanListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *chanListener) Close() error {
	l.close.Do(func() { close(l.closed) })
	return nil
}

func (l *chanListener) Addr() net.Addr { return samclient.Addr("channel") }

// serve runs the stream service on a channel of streams until the test ends. Call it before
// dialing, so that the streams are closed before its cleanup waits for them.
func serve(t *testing.T, conns <-chan net.Conn) *streamservice.Server {
	server, ln := streamservice.NewServer(), newChanListener(conns)
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(ln) })
	t.Cleanup(func() {
		ln.Close()
		serving.Wait()
	})
	return server
}

// dialOurs opens a stream from the stock router to Onelease, and dialStock opens one in the other
// direction.
func (x *interopFixture) dialOurs(t *testing.T) net.Conn {
	t.Helper()
	return x.mustDial(t, func(ctx context.Context) (net.Conn, error) { return x.stock.Dial(ctx, x.ours.dest) })
}

func (x *interopFixture) dialStock(t *testing.T) net.Conn {
	t.Helper()
	return x.mustDial(t, func(ctx context.Context) (net.Conn, error) {
		return x.ours.site.Host().DialContext(ctx, "i2p", x.stock.Destination())
	})
}

// mustDial dials a stream, sets a two-minute deadline on it, and closes it when the test ends.
func (x *interopFixture) mustDial(t *testing.T, dial func(context.Context) (net.Conn, error)) net.Conn {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	conn, err := dial(ctx)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(2 * time.Minute))
	return conn
}

func (x *interopFixture) checkAccept(t *testing.T) {
	checkBothWays(t, serve(t, x.conns), x.dialOurs(t))
}
func (x *interopFixture) checkDial(t *testing.T) {
	checkBothWays(t, serve(t, x.stockConns), x.dialStock(t))
}

// checkBothWays downloads and then uploads on the same stream.
func checkBothWays(t *testing.T, server *streamservice.Server, conn net.Conn) {
	var down streamservice.Meter
	if err := streamservice.Get(conn, streamservice.Transfer{Size: interopSize, Seed: 1}, &down); err != nil {
		t.Fatalf("download: %v; %v", err, down.Report())
	}
	t.Logf("download: %v", down.Report())
	if err := streamservice.Put(conn, streamservice.Transfer{Size: interopSize, Seed: 2}); err != nil {
		t.Fatalf("upload: %v; %v", err, server.Put(2).Report())
	}
	t.Logf("upload: %v", server.Put(2).Report())
}
