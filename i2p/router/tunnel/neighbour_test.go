package tunnel

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
)

// unlimited raises the per-neighbour quota so that it does not affect a test.
func unlimited(_ int, c *Config) { c.PerNeighbour = 1000 }

// unlimitedHops leaves only the first router with its per-neighbour quota. In a small network, random hops
// otherwise refuse builds by chance, and each refusal delays a listed tunnel by 15 s.
func unlimitedHops(i int, c *Config) {
	if i > 0 {
		unlimited(i, c)
	}
}

func TestModifiedOwnRecordFailsBuild(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 10, unlimited)
		self := net.order[0]
		var modify atomic.Bool
		net.setIntercept(func(_, to *node, m i2np.Message) (int, time.Duration) {
			if r := records(m.Body); modify.Load() && to == self && m.Type == i2np.TypeShortBuild {
				r.at(r.find(self.Hash()))[100] ^= 1
			}
			return 1, 0
		})
		p := startPool(t, net, PoolConfig{})
		modify.Store(true)
		if _, _, err := p.Build(t.Context(), []Hop{net.order[1].hop, net.order[2].hop}, true); !errors.Is(err, i2p.ErrInvalid) {
			t.Errorf("Build = %v, want ErrInvalid", err)
		}
	})
}

// TestDrops checks that each drop is counted, and that a replay is detected whether the original
// arrived through one of the router's own tunnels or a transit tunnel.
func TestDrops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 10, func(i int, c *Config) {
			if unlimited(i, c); i == 0 {
				c.Transit.Bandwidth = 1 << 16
			}
		})
		in, us := startPool(t, net, PoolConfig{}).Inbound(), net.order[0].tunnels
		neighbour := in.neighbour().Router
		const transit, other, gateway, unknown = 1, 2, 3, 4
		for _, n := range []uint32{transit, other, gateway} {
			us.transits.join(neighbour, request{receiveID: n, nextID: n, gateway: n == gateway}, &hopKeys{})
		}
		send := func(tunnels ...uint32) {
			b := make([]byte, messageSize)
			rand.Read(b)
			for _, n := range tunnels {
				binary.BigEndian.PutUint32(b, n)
				us.Handle(neighbour, dataMessage(slices.Clone(b)))
			}
		}
		send(in.number, other)
		send(transit, other)
		send(unknown)
		us.Handle(neighbour, GatewayMessage(gateway, i2np.Message{Type: i2np.TypeData, ID: 1, Expires: time.Now().Add(-time.Hour)}))
		for range 1 << 16 / messageSize { // one message of the burst has already been used
			send(transit)
		}
		_ = in.assembler.put(fragment{id: 1})
		in.assembler.expire(time.Now().Add(time.Minute))
		want := Drops{Invalid: 1, Replayed: 2, UnknownTunnel: 1, Expired: 1, TransitLimit: 1, Incomplete: 1}
		if got := us.Stats().Drops; got != want {
			t.Errorf("drops = %+v, want %+v", got, want)
		}
	})
}

// TestNoClientBuildsThroughStartupTunnels checks that a Destination builds nothing while the router
// has only its one-hop startup tunnels.
func TestNoClientBuildsThroughStartupTunnels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t, 5, unlimited)
		tunnels := net.order[0].tunnels
		exploratory := tunnels.NewPool(PoolConfig{Exploratory: true, InboundLength: 5, OutboundLength: 5}) // longer than the network allows
		p := tunnels.NewPool(PoolConfig{})
		time.Sleep(time.Minute)
		if in, out := exploratory.Tunnels(); len(in)+len(out) == 0 {
			t.Fatal("the router built no startup tunnel within a minute")
		}
		if in, out := p.Tunnels(); len(in)+len(out) > 0 {
			t.Fatalf("%d tunnels were built through startup tunnels", len(in)+len(out))
		}
		hops := []Hop{net.order[1].hop, net.order[2].hop}
		for _, inbound := range []bool{true, false} {
			if _, _, err := p.Build(t.Context(), hops, inbound); !errors.Is(err, ErrNoTunnel) {
				t.Errorf("Build = %v, want ErrNoTunnel", err)
			}
		}
		if _, _, err := exploratory.Build(t.Context(), hops, exploratory.Inbound() == nil); err != nil {
			t.Fatal(err)
		}
		waitForFullPool(t, p, time.Minute)
	})
}
