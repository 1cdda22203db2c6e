package ntcp2

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/internal/memconn"
)

// TestFaults checks that, after connections are broken in many ways and orders, every pair of
// routers can communicate again and no state is left behind.
func TestFaults(t *testing.T) {
	for seed := range uint64(5) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 3))
			var mu sync.Mutex // guards conns and down
			var conns []*memconn.Conn
			down := map[*node]bool{}
			nodes := make([]*node, 4)
			for i := range nodes {
				nodes[i] = start(t, hidden)
			}
			for i, n := range nodes {
				at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, byte(1 + i)}), 1)
				n.info = n.sign(time.Now(), n.cfg.Keys.Address(at))
				n.connect = func(_ context.Context, _ netip.Addr, to netip.AddrPort) (net.Conn, error) {
					time.Sleep(rand.N(100 * time.Millisecond))
					mu.Lock()
					defer mu.Unlock()
					other := nodes[to.Addr().As4()[3]-1]
					if down[other] {
						return nil, net.ErrClosed
					}
					conn := other.dialled()
					conns = append(conns, conn)
					return conn, nil
				}
			}
			for range 300 {
				from, to := nodes[random.IntN(len(nodes))], nodes[random.IntN(len(nodes))]
				switch random.IntN(12) {
				case 0, 1:
					mu.Lock()
					if len(conns) > 0 {
						conn := conns[random.IntN(len(conns))]
						if random.IntN(2) == 0 {
							conn.Reset()
						}
						conn.Close()
					}
					mu.Unlock()
				case 2:
					mu.Lock()
					down[to] = !down[to]
					mu.Unlock()
				case 3:
					time.Sleep(time.Duration(random.IntN(200)) * time.Second)
				case 4, 5:
					time.Sleep(time.Duration(random.IntN(150)) * time.Millisecond)
				default:
					_ = from.Send(to.info, message("x"))
				}
			}
			mu.Lock()
			clear(down)
			mu.Unlock()
			time.Sleep(refusalBackoff + dialTimeout)
			for _, from := range nodes {
				for _, to := range nodes {
					if from == to {
						continue
					}
					for len(to.got) > 0 {
						<-to.got
					}
					if err := from.Send(to.info, message("after")); err != nil {
						t.Errorf("seed %d: Send after the faults: %v", seed, err)
						continue
					}
					for string(next(t, to.got).Body) != "after" {
					}
				}
			}
			time.Sleep(10 * time.Minute)
			synctest.Wait()
			for _, n := range nodes {
				if len(n.peers) > 0 || n.incoming.total > 0 {
					t.Errorf("seed %d: %d peers and %d connections are left, want none", seed, len(n.peers), n.incoming.total)
				}
			}
		})
	}
}
