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
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// A client is a Destination that uses a router through a link.
type client struct {
	*link.Session
	conn     *link.Conn
	received chan []byte
	leases   chan []i2p.Lease
}

func open(ctx context.Context, t *testing.T, socket string, key byte) *client {
	t.Helper()
	return openWith(ctx, t, socket, link.Config{Key: [32]byte{key}})
}

var oneTunnel = i2p.TunnelSpec{Inbound: i2p.TunnelSide{Length: 2, Quantity: 1}, Outbound: i2p.TunnelSide{Length: 2, Quantity: 1}}

// openWith opens a session with the Key, Program and Fence of cfg.
func openWith(ctx context.Context, t *testing.T, socket string, cfg link.Config) *client {
	t.Helper()
	conn, err := net.Dial("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	c := &client{received: make(chan []byte, 10), leases: make(chan []i2p.Lease, 100)}
	c.conn = link.NewConn(conn)
	t.Cleanup(func() { c.conn.Close() })
	cfg.Tunnels = oneTunnel
	cfg.Receive = func(b []byte) { c.received <- bytes.Clone(b) }
	cfg.Changed = func(leases []i2p.Lease) { c.leases <- leases }
	c.Session, err = c.conn.Open(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// lease waits until there are tunnels in both directions, and returns an inbound one.
func (c *client) lease(ctx context.Context, t *testing.T) i2p.Lease {
	t.Helper()
	for {
		select {
		case leases := <-c.leases:
			if len(leases) > 0 && c.Send(leases[0], 0, []byte("ready")) == nil {
				return leases[0]
			}
		case <-ctx.Done():
			t.Fatal("timed out waiting for tunnels")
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
			t.Fatalf("timed out waiting for message %q", want)
		}
	}
}

// serveRouter starts a network with an additional router, and returns the socket on which that
// router serves clients.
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
	socket = filepath.Join(testkit.SocketDir(t), "router")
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

// TestTakenOver checks that a client with a later fencing token disconnects its predecessor, which
// can neither reconnect nor send any more.
func TestTakenOver(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), testkit.HangLimit)
	defer cancel()
	socket := serveRouter(ctx, t)
	first := openWith(ctx, t, socket, link.Config{Key: [32]byte{1}, Fence: []byte{1, 9}})
	lease := first.lease(ctx, t)
	next := openWith(ctx, t, socket, link.Config{Key: [32]byte{1}, Fence: []byte{2, 1}})
	defer next.Close()
	if !next.Resumed() {
		t.Error("Resumed = false for the successor, want true")
	}
	_ = first.Send(lease, 1, []byte("from the predecessor"))
	select {
	case <-first.Done():
	case <-ctx.Done():
		t.Fatal("the predecessor was not disconnected")
	}
	for _, fence := range [][]byte{{1, 9}, {1, 10}, nil} {
		conn, err := net.Dial("unix", socket)
		if err != nil {
			t.Fatal(err)
		}
		late := link.NewConn(conn)
		if _, err := late.Open(ctx, link.Config{Key: [32]byte{1}, Tunnels: oneTunnel, Fence: fence}); !errors.Is(err, link.ErrTakenOver) {
			t.Errorf("Open with fencing token %v = %v, want ErrTakenOver", fence, err)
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
			case "from the predecessor":
				t.Error("the predecessor's message was sent")
			case "from the successor":
				return
			}
		case <-ctx.Done():
			t.Fatal("the successor's message did not arrive")
		}
	}
}

// TestLink checks that all messages of proposal 140 work, and that tunnels outlive the client, so
// that the same lease reaches it after a restart.
func TestLink(t *testing.T) {
	switches.SkipUnlessSlow(t)
	ctx, cancel := context.WithTimeout(t.Context(), testkit.HangLimit)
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
		t.Fatalf("FastTier = %v, %v; want at least 3 peers", tier, err)
	}
	if err := c.BuildTunnel(ctx, tier[:2], true); err != nil { // Create Tunnel
		t.Error(err)
	}
	in, out, err := c.Tunnels(ctx) // Get Tunnel Pool
	if err != nil || len(in) < 2 || len(out) < 1 {
		t.Errorf("Tunnels = %d inbound, %d outbound, %v; want at least 2 and 1", len(in), len(out), err)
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
		t.Errorf("FindLeaseSet before publication = %v, want ErrNotFound", err)
	}
	if err := c.PublishLeaseSet(ctx, signed); err != nil { // Publish LeaseSet
		t.Error(err)
	}
	if found, err := c.FindLeaseSet(ctx, keys.Destination.Hash()); err != nil || len(found.Leases) != 1 {
		t.Errorf("FindLeaseSet = %v, %v; want the published LeaseSet", found, err)
	}

	other := openWith(ctx, t, socket, link.Config{Key: [32]byte{1}, Program: 1}) // a second program for the same Destination
	defer other.Close()
	other.lease(ctx, t)
	if other.Resumed() || c.Err() != nil {
		t.Errorf("second program: Resumed = %v, first program's Err = %v; want false and nil", other.Resumed(), c.Err())
	}
	c.Close()
	for { // a message is lost if it arrives just before the router notices that the client is gone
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
				t.Errorf("received %q, want %q", got, "after the restart")
			}
			return
		case <-time.After(time.Second):
			again.Close()
		case <-ctx.Done():
			t.Fatal("no message arrived through the old tunnels")
		}
	}
}

// TestPushBack checks that the client learns the router's capacity, and that a packet was refused.
func TestPushBack(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), testkit.HangLimit)
	defer cancel()
	c := open(ctx, t, serveRouter(ctx, t), 1)
	lease := c.lease(ctx, t)
	for send, refused := 0, false; send == 0 || !refused; time.Sleep(20 * time.Millisecond) {
		if ctx.Err() != nil {
			t.Fatalf("timed out with capacity %d, refused: %v; want a capacity and a refusal", send, refused)
		}
		send, _ = c.Capacity()
		refused = errors.Is(c.Send(lease, 7, make([]byte, 70_000)), link.ErrRefused) // too large for any tunnel
	}
	if err := c.Send(lease, 8, []byte("another flow")); err != nil {
		t.Error(err)
	}
}
