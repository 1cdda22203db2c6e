package tunnel

import (
	"bytes"
	"crypto/rand"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p/router/i2np"
)

// TestThereAndBack checks that messages of all sizes travel from one Destination to another and
// back, through tunnels of one to three hops.
func TestThereAndBack(t *testing.T) {
	for length := 1; length <= 3; length++ {
		synctest.Test(t, func(t *testing.T) {
			net := newNetwork(t, 24, unlimited)
			a, b := net.order[0], net.order[1]
			var pa, pb *Pool
			returned := make(chan i2np.Message, 100)
			cfg := PoolConfig{InboundLength: length, OutboundLength: length}
			cfg.Receive = func(_ *Inbound, m i2np.Message) { m.Body = bytes.Clone(m.Body); returned <- m }
			a.tunnels.NewPool(PoolConfig{Exploratory: true, Inbound: 2, Outbound: 2})
			b.tunnels.NewPool(PoolConfig{Exploratory: true, Inbound: 2, Outbound: 2})
			pa = a.tunnels.NewPool(cfg)
			cfg.Receive = func(_ *Inbound, m i2np.Message) {
				lease := pa.Leases()[0]
				if err := pb.Outbound(1).SendToTunnel(lease.Gateway, lease.Tunnel, m); err != nil {
					t.Error(err)
				}
			}
			pb = b.tunnels.NewPool(cfg)
			for _, p := range []*Pool{pa, pb} {
				waitFor(t, "full pool", time.Minute, func() bool {
					in, out := p.Tunnels()
					return len(in) >= defaultQuantity && len(out) >= defaultQuantity
				})
			}
			for _, size := range []int{0, 10, 900, 943, 944, 945, 960, 1003, 2000, 30_000, MaxMessage - 16} {
				body := make([]byte, size)
				rand.Read(body)
				lease := pb.Leases()[0]
				if err := pa.Outbound(1).SendToTunnel(lease.Gateway, lease.Tunnel, i2np.New(i2np.TypeData, bytes.Clone(body))); err != nil {
					t.Fatal(err)
				}
				select {
				case m := <-returned:
					if !bytes.Equal(m.Body, body) {
						t.Fatalf("a message of %d bytes came back modified", size)
					}
				case <-time.After(5 * time.Second):
					t.Fatalf("a message of %d bytes did not come back through %d hops", size, length)
				}
			}
			for _, p := range []*Pool{pa, pb} {
				in, out := p.Tunnels()
				for _, path := range append(p.inbound.paths, p.outbound.paths...) {
					if len(path.hops) != length {
						t.Errorf("a tunnel has %d hops, want %d", len(path.hops), length)
					}
				}
				t.Log(len(in), len(out))
			}
			t.Log(a.buildResults(), b.buildResults())
		})
	}
}
