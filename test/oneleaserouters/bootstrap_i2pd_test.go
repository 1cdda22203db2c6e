package oneleaserouters

import (
	"fmt"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/testkit"
)

// TestFirstPeersBehindEdge checks that a router with the rules of the public network, which uses its
// edge's netDb only to start exploring, finds floodfills and hops through real floodfills.
func TestFirstPeersBehindEdge(t *testing.T) {
	i2pd.Require(t)
	t.Parallel()
	const floodfills, hops = 5, 5
	n := &scarceNetwork{t: t}
	var all []*i2pd.Router
	for i := range floodfills {
		all = append(all, n.newRouter(fmt.Sprint("floodfill", i), "--floodfill"))
	}
	for i := range hops {
		all = append(all, n.newRouter(fmt.Sprint("hop", i)))
	}
	for _, r := range all {
		n.infos = append(n.infos, testkit.Must(r.RouterInfo()))
	}
	for _, r := range all {
		n.start(r)
	}
	edge := n.startRouter("edge")

	start := time.Now()
	r := testkit.Must(router.Start(t.Context(), router.Config{Dir: t.TempDir(), Edge: edge.Dir(), EdgeAddress: edge.Addr(), Network: publicRules()}))
	defer r.Close()
	testkit.Within(t, 5*time.Minute, "the router to find two floodfills and two other routers", func() bool {
		time.Sleep(200 * time.Millisecond)
		s := r.Status()
		return s.Floodfills >= 2 && s.Known-s.Floodfills >= 2
	})
	t.Logf("found after %v", time.Since(start).Round(time.Second))
}
