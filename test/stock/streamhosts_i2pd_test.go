package stock

import (
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/streamservice"
	"github.com/onelease/onelease/test/testkit"
)

// streamHosts are hosts to compare: "stock", whose streams a stock router terminates, and Onelease
// Destinations on "one" and on "three" routers.
type streamHosts []*streamHost

// startHosts starts all the hosts on the routers of the main job.
func startHosts(tb testing.TB, net *i2pd.Network) streamHosts {
	tb.Helper()
	both := memberAt(net, members[0])
	both.Publisher = true
	return streamHosts{
		startStock(tb, net.Router(members[0])),
		startHost(tb, "one", []onelease.Router{both}),
		startHost(tb, "three", threeMembers(net)),
	}
}

// threeMembers returns the routers of the main job.
func threeMembers(net *i2pd.Network) []onelease.Router { return withPublisher(net, members) }

// withPublisher returns the publisher and the given serving routers.
func withPublisher(net *i2pd.Network, members []int) []onelease.Router {
	routers := []onelease.Router{memberAt(net, publisher)}
	routers[0].Member, routers[0].Publisher = false, true
	for _, i := range members {
		routers = append(routers, memberAt(net, i))
	}
	return routers
}

// memberAt returns router i of the network as a serving router.
func memberAt(net *i2pd.Network, i int) onelease.Router {
	return onelease.Router{Name: routerName(i), Addr: net.Router(i).I2CPAddr(), Member: true, DontPublish: quirkOf(net.Version)}
}

// await waits until each host has served the client once.
func (hosts streamHosts) await(tb testing.TB, client *samclient.Streams) {
	tb.Helper()
	for _, h := range hosts {
		var last *streamRun
		took := testkit.Within(tb, 3*time.Minute, "a first download succeeds from "+h.name, func() bool {
			last = h.start(tb.Context(), client, false, streamservice.Transfer{Size: 1000, Seed: 1}, 20*time.Second)
			<-last.done
			return last.err == nil
		})
		tb.Logf("%s serves after %.1f s: %v", h.name, took.Seconds(), last)
	}
}
