package router_test

import (
	"bytes"
	"context"
	"errors"
	"net/netip"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/netdb"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/i2p/router/tunnel"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

func startNetwork(t testing.TB) *privatenet.Network {
	network, err := privatenet.Start(context.Background(), privatenet.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := network.Close(); err != nil {
			t.Error(err)
		}
	})
	return network
}

func join(t testing.TB, n *privatenet.Network, name string, c router.Config) *router.Router {
	r, err := n.Join(context.Background(), name, c)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// TestNetwork checks that tunnels of two and three hops carry messages of every size, and that a
// LeaseSet published through them can be found in the netDB.
func TestNetwork(t *testing.T) {
	switches.SkipUnlessSlow(t)
	network := startNetwork(t)
	ctx, cancel := context.WithTimeout(t.Context(), testkit.HangLimit)
	defer cancel()
	for _, length := range []int{2, 3} {
		r := join(t, network, string(rune('a'+length)), router.Config{})
		received := make(chan []byte, 10)
		pool := r.NewPool(tunnel.PoolConfig{InboundLength: length, OutboundLength: length, Inbound: 2, Outbound: 2,
			Receive: func(_ *tunnel.Inbound, m i2np.Message) { received <- bytes.Clone(m.Body) }})
		if err := pool.Ready(ctx); err != nil {
			t.Fatal(err)
		}
		for _, size := range []int{1, 1000, 5000, 60_000} {
			lease := pool.Leases()[0]
			m := i2np.New(i2np.TypeData, bytes.Repeat([]byte{byte(size)}, size))
			if err := pool.Outbound(0).SendToTunnel(lease.Gateway, lease.Tunnel, m); err != nil {
				t.Fatal(err)
			}
			select {
			case got := <-received:
				if !bytes.Equal(got, m.Body) {
					t.Errorf("%d hops: a message of %d bytes came back modified", length, size)
				}
			case <-ctx.Done():
				t.Fatalf("%d hops: a message of %d bytes was lost", length, size)
			}
		}
		checkNetDB(ctx, t, pool)
	}
}

func checkNetDB(ctx context.Context, t *testing.T, pool *router.Pool) {
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := pool.FindLeaseSet(ctx, keys.Destination.Hash()); !errors.Is(err, netdb.ErrNotFound) {
		t.Errorf("FindLeaseSet before publication = %v, want ErrNotFound", err)
	}
	ls := i2p.LeaseSet2{Destination: keys.Destination, Published: time.Now(), Expires: time.Now().Add(10 * time.Minute),
		Keys: []i2p.EncryptionKey{{Type: i2p.CryptoX25519, Key: make([]byte, 32)}}, Leases: pool.Leases()}
	signed, err := ls.Sign(keys)
	if err != nil {
		t.Fatal(err)
	}
	if err := pool.PublishLeaseSet(ctx, signed); err != nil {
		t.Fatal(err)
	}
	found, err := pool.FindLeaseSet(ctx, keys.Destination.Hash())
	if err != nil || len(found.Leases) != len(ls.Leases) {
		t.Errorf("FindLeaseSet = %v, %v; want the published LeaseSet", found, err)
	}
}

// TestLookupAtStart checks that a lookup waits for the pool's first tunnels.
func TestLookupAtStart(t *testing.T) {
	network := startNetwork(t)
	r := join(t, network, "visitor", router.Config{})
	ctx, cancel := context.WithTimeout(t.Context(), testkit.HangLimit)
	defer cancel()
	pool := r.NewPool(tunnel.PoolConfig{InboundLength: 2, OutboundLength: 2})
	if _, err := pool.FindLeaseSet(ctx, i2p.Hash{1}); !errors.Is(err, netdb.ErrNotFound) {
		t.Errorf("FindLeaseSet = %v, want ErrNotFound", err)
	}
}

// TestRestart checks that a router keeps its identity across a restart, and can build tunnels
// without an open port.
func TestRestart(t *testing.T) {
	network := startNetwork(t)
	first := join(t, network, "mine", router.Config{})
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	again := join(t, network, "mine", router.Config{Addresses: []netip.AddrPort{}})
	if again.Hash() != first.Hash() {
		t.Error("router identity changed after a restart")
	}
	ctx, cancel := context.WithTimeout(t.Context(), testkit.HangLimit)
	defer cancel()
	if err := again.NewPool(tunnel.PoolConfig{InboundLength: 2, OutboundLength: 2}).Ready(ctx); err != nil {
		t.Error(err)
	}
}

func TestNoPublicNetworkInTests(t *testing.T) {
	if r, err := router.Start(t.Context(), router.Config{Dir: t.TempDir()}); err == nil {
		r.Close()
		t.Error("Start on the public network succeeded in a test, want an error")
	}
}
