package node_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p/simnet"
)

// TestLastRouterKeepsItsSession pauses the last serving router. The status must report that, and its
// streams must continue as soon as it wakes. It is given up once another router can take over.
func TestLastRouterKeepsItsSession(t *testing.T) {
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD258, func(w *testNetwork) {
		s, stop := w.startStreams(1, true)
		defer stop()
		last, other := w.network.Router(memberA), w.network.Router(memberB)
		status := func() frontend.Status {
			all := w.site.Status().Frontends
			return all[slices.IndexFunc(all, func(f frontend.Status) bool { return f.Name == memberA })]
		}
		other.Freeze()
		w.until(time.Minute, "the other router is unlisted", func() bool { return w.listedTunnels(memberB) == 0 })
		s.add(w.remotes[0], false, 0, 100, 200*time.Millisecond)
		time.Sleep(10 * time.Second)

		const pause = 20 * time.Second
		paused := time.Now()
		last.Freeze()
		time.Sleep(pause)
		if got := status(); got.RouterUp || len(got.Pool) == 0 || !strings.Contains(got.RouterError, "no other router") {
			t.Errorf("status during the pause = %+v, want a silent router that has its tunnels", got)
		}
		last.Thaw()
		s.finish(time.Minute)
		if stall := s.longestStalls(paused)[0]; stall > pause+10*time.Second || !status().RouterUp {
			t.Errorf("the download stalled for %v, and RouterUp = %t; want about %v, and true", stall, status().RouterUp, pause)
		}

		last.Freeze()
		time.Sleep(pause)
		other.Thaw()
		w.until(2*time.Minute, "the silent router is given up", func() bool { return len(status().Pool) == 0 })
	})
}
