package link_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/link"
	"github.com/onelease/onelease/i2p/router/privatenet"
)

// client is a Destination at a router behind a link.
type client struct {
	*link.Session
	conn     *link.Conn
	received chan []byte
	leases   chan []i2p.Lease
}

func open(ctx context.Context, t *testing.T, socket string, key byte) *client {
	t.Helper()
	return openBy(ctx, t, socket, link.Config{Key: [32]byte{key}})
}

// openBy opens a session with the Key, Program and Fence of a configuration.
func openBy(ctx context.Context, t *testing.T, socket string, cfg link.Config) *client {
	t.Helper()
	conn, err := net.Dial("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	c := &client{received: make(chan []byte, 10), leases: make(chan []i2p.Lease, 100)}
	c.conn = link.NewConn(conn)
	t.Cleanup(func() { c.conn.Close() })
	cfg.Inbound, cfg.Outbound, cfg.Length = 1, 1, 2
	cfg.Receive = func(b []byte) { c.received <- bytes.Clone(b) }
	cfg.Changed = func(leases []i2p.Lease) { c.leases <- leases }
	if c.Session, err = c.conn.Open(ctx, cfg); err != nil {
		t.Fatal(err)
	}
	return c
}

// lease waits until there are tunnels both ways, and returns an inbound one.
func (c *client) lease(ctx context.Context, t *testing.T) i2p.Lease {
	t.Helper()
	for {
		select {
		case leases := <-c.leases:
			if len(leases) > 0 && c.Send(leases[0], 0, []byte("ready")) == nil {
				return leases[0]
			}
		case <-ctx.Done():
			t.Fatal("no tunnels")
		}
	}
}

func (c *client) expect(ctx context.Context, t *testing.T, want string) {
	t.Helper()
	for {
		select {
		case got := <-c.received:
			if string(got) == want {
				return
			}
		case <-ctx.Done():
			t.Fatalf("%q did not arrive", want)
		}
	}
}

// serveRouter starts a network with one more router, whose clients connect at a socket.
func serveRouter(ctx context.Context, t *testing.T) (socket string) {
	t.Helper()
	network, err := privatenet.Start(ctx, privatenet.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { network.Close() })
	r, err := network.Join(ctx, "mine", router.Config{})
	if err != nil {
		t.Fatal(err)
	}
	socket = filepath.Join(t.TempDir(), "router")
	ln, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	serving := make(chan error, 1)
	serveCtx, stop := context.WithCancel(ctx)
	go func() { serving <- link.Serve(serveCtx, ln, r, nil) }()
	t.Cleanup(func() {
		stop()
		if err := <-serving; err != nil {
			t.Error(err)
		}
	})
	return socket
}

// A client with a later fencing token cuts the one before off, which can't come back; neither
// can it send what it had begun to.
func TestTakenOver(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	socket := serveRouter(ctx, t)
	first := openBy(ctx, t, socket, link.Config{Key: [32]byte{1}, Fence: []byte{1, 9}})
	lease := first.lease(ctx, t)
	next := openBy(ctx, t, socket, link.Config{Key: [32]byte{1}, Fence: []byte{2, 1}})
	defer next.Close()
	if !next.Resumed() {
		t.Error("the successor has other tunnels")
	}
	_ = first.Send(lease, 1, []byte("from the grave"))
	select {
	case <-first.Done():
	case <-ctx.Done():
		t.Fatal("the predecessor was not cut off")
	}
	for _, fence := range [][]byte{{1, 9}, {1, 10}, nil} {
		conn, err := net.Dial("unix", socket)
		if err != nil {
			t.Fatal(err)
		}
		late := link.NewConn(conn)
		if _, err := late.Open(ctx, link.Config{Key: [32]byte{1}, Fence: fence}); !errors.Is(err, link.ErrTakenOver) {
			t.Errorf("fencing token %v: %v, want ErrTakenOver", fence, err)
		}
		late.Close()
	}
	next.lease(ctx, t)
	if err := next.Send(lease, 1, []byte("from the successor")); err != nil {
		t.Fatal(err)
	}
	for {
		select {
		case got := <-next.received:
			switch string(got) {
			case "from the grave":
				t.Error("the predecessor's message was sent")
			case "from the successor":
				return
			}
		case <-ctx.Done():
			t.Fatal("the successor's message did not arrive")
		}
	}
}

// All messages of proposal 140 work, and the tunnels outlive the client: it is reached by
// the same lease after a restart.
func TestLink(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	socket := serveRouter(ctx, t)
	c := open(ctx, t, socket, 1) // Create Session
	lease := c.lease(ctx, t)
	if err := c.Send(lease, 1, []byte("there and back")); err != nil { // Send Packet, Packet Received
		t.Fatal(err)
	}
	c.expect(ctx, t, "there and back")

	tier, err := c.FastTier(ctx) // Get Fast Tier
	if err != nil || len(tier) < 3 {
		t.Fatalf("fast tier %v, %v", tier, err)
	}
	if err := c.BuildTunnel(ctx, tier[:2], true); err != nil { // Create Tunnel
		t.Error(err)
	}
	in, out, err := c.Tunnels(ctx) // Get Tunnel Pool
	if err != nil || len(in) < 2 || len(out) < 1 {
		t.Errorf("%d inbound and %d outbound tunnels, %v", len(in), len(out), err)
	}
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	ls := i2p.LeaseSet2{Destination: keys.Destination, Published: time.Now(), Expires: lease.End,
		Keys: []i2p.EncryptionKey{{Type: i2p.CryptoX25519, Key: make([]byte, 32)}}, Leases: []i2p.Lease{lease}}
	signed, err := ls.Sign(keys)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.FindLeaseSet(ctx, keys.Destination.Hash()); !errors.Is(err, link.ErrNotFound) {
		t.Errorf("%v, want ErrNotFound", err)
	}
	if err := c.PublishLeaseSet(ctx, signed); err != nil { // Publish LeaseSet
		t.Error(err)
	}
	if found, err := c.FindLeaseSet(ctx, keys.Destination.Hash()); err != nil || len(found.Leases) != 1 {
		t.Errorf("found %v, %v", found, err)
	}

	other := openBy(ctx, t, socket, link.Config{Key: [32]byte{1}, Program: 1}) // replaces the first
	defer other.Close()
	other.lease(ctx, t)
	if other.Resumed() || c.Err() != nil {
		t.Errorf("a second program has the first one's tunnels (%v), which ended with %v", other.Resumed(), c.Err())
	}
	c.Close()
	for { // a message is lost if it comes just before the router notices that the client is gone
		if err := other.Send(lease, 1, []byte("after the restart")); err != nil {
			t.Fatal(err)
		}
		again := open(ctx, t, socket, 1)
		if !again.Resumed() {
			t.Fatal("the tunnels did not outlive the client")
		}
		select {
		case got := <-again.received:
			again.Close()
			if string(got) != "after the restart" {
				t.Errorf("%q came", got)
			}
			return
		case <-time.After(time.Second):
			again.Close()
		case <-ctx.Done():
			t.Fatal("nothing comes by the old tunnels")
		}
	}
}

// The client learns the router's capacity, and that a packet was refused.
func TestPushBack(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c := open(ctx, t, serveRouter(ctx, t), 1)
	lease := c.lease(ctx, t)
	for send, refused := 0, false; send == 0 || !refused; time.Sleep(20 * time.Millisecond) {
		if ctx.Err() != nil {
			t.Fatalf("capacity %d, refused: %v", send, refused)
		}
		send, _ = c.Capacity()
		refused = errors.Is(c.Send(lease, 7, make([]byte, 70_000)), link.ErrRefused) // no tunnel takes that
	}
	if err := c.Send(lease, 8, []byte("another flow")); err != nil {
		t.Error(err)
	}
}
