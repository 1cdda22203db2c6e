package simulated

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit/netsim"
)

// TestRepliesLeaveADeadTunnel stops a hop of an outbound tunnel. Requests still arrive, so only their
// repetition shows that the replies do not. Like a stream, the simulated service must then take another tunnel.
func TestRepliesLeaveADeadTunnel(t *testing.T) {
	const (
		visitors = 200
		limit    = 10 * time.Second
		// The router's own tests find a dead tunnel within limit in about half of the trials.
		trials = 4
		// The next tunnel is chosen at random, so it may be the dead one again.
		maxLate = visitors / 10
	)
	simulate(t, reliableNetwork, func(t *testing.T, n *netsim.Network) {
		_, site := startSite(t, n, n.NewMachineBehindEdge(false))
		var crowd []*netsim.Visitor
		for range visitors {
			crowd = append(crowd, site.NewVisitor())
		}

		for range trials {
			time.Sleep(time.Minute) // the pool is complete
			if late := countLatePages(crowd, rebuildLimit); late > 0 {
				t.Fatalf("%d visitors got no page before the hop stopped", late)
			}
			hop := awaitUnsharedHop(t, site)
			n.SetStopped(hop, true)
			if late := countLatePages(crowd, limit); late > maxLate {
				t.Errorf("%d of %d visitors had no page after %v, want at most %d", late, visitors, limit, maxLate)
			}
			n.SetStopped(hop, false)
		}
	})
}

// countLatePages has the visitors request a page concurrently, and returns how many got none within limit.
func countLatePages(visitors []*netsim.Visitor, limit time.Duration) int {
	var late atomic.Int32
	var visits sync.WaitGroup
	for _, v := range visitors {
		visits.Go(func() {
			if _, ok := v.Page(limit); !ok {
				late.Add(1)
			}
		})
	}
	visits.Wait()
	return int(late.Load())
}

// awaitUnsharedHop returns a hop of an outbound tunnel that is in no other tunnel of the site. It waits
// for new tunnels if there is none.
func awaitUnsharedHop(t *testing.T, site *netsim.Site) i2p.Hash {
	for deadline := time.Now().Add(2 * time.Hour); time.Now().Before(deadline); time.Sleep(time.Minute) {
		in, out := site.Tunnels(0)
		uses := map[i2p.Hash]int{}
		for _, tunnel := range slices.Concat(in, out) {
			for _, hop := range tunnel.GetHops() {
				uses[i2p.Hash(hop)]++
			}
		}
		for _, tunnel := range out {
			for _, hop := range tunnel.GetHops() {
				if uses[i2p.Hash(hop)] == 1 {
					return i2p.Hash(hop)
				}
			}
		}
	}
	t.Fatal("each hop of an outbound tunnel is also in another tunnel")
	return i2p.Hash{}
}
