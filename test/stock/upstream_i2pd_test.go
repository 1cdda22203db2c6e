package stock

import (
	"net/netip"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/operator/webconsole"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/testkit"
)

// The routers of checkUpstream, by their index in the network. The first two host the same
// Destination, and each of the others hosts a visitor.
const (
	firstRouter  = 6
	secondRouter = 7
	earlyRouter  = 8
	lateRouter   = 9
)

// baselineTime returns how long the visitors send requests after the last publisher is killed.
func baselineTime() time.Duration {
	if os.Getenv("ONELEASE_SOAK") == "1" {
		return 5 * time.Minute
	}
	return 10 * time.Second
}

// checkUpstream tests multihoming without Onelease: the same keys on two routers, through their SAM
// bridges. The router that published last gets all new visitors, and when it dies, no router takes
// them over.
func checkUpstream(t *testing.T, routers *i2pd.Network) {
	keys, remoteKeys := testkit.Keys(t), testkit.Keys(t)
	first := startFallback(t, "first", 0, routers.Router(firstRouter), keys)
	early := startFallback(t, "early", 0, routers.Router(earlyRouter), remoteKeys)
	first.attach()
	early.attach()
	took := testkit.Within(t, time.Minute, "a reply from the first host", func() bool {
		early.sendRequest(keys.Destination)
		return early.answers[0].Load() > 0
	})
	t.Logf("upstream SAM on one router: answered after %.1f s", took.Seconds())

	var old map[tunnel]bool
	testkit.Within(t, time.Minute, "the first host's LeaseSet reaches the netDB", func() bool {
		old = publishedTunnels(t, routers, keys)
		return len(old) > 0
	})
	second := startFallback(t, "second", 1, routers.Router(secondRouter), keys)
	late := startFallback(t, "late", 0, routers.Router(lateRouter), testkit.Keys(t))
	second.attach()
	late.attach()
	t.Logf("the first host had %d tunnels; floodfills that still list one, by index: %v", len(old), listing(old, routers.LookupLeaseSet(t.Context(), keys.Destination.Hash())))
	took = testkit.Within(t, time.Minute, "the second host's LeaseSet to replace the first's", func() bool {
		return isReplaced(old, routers.LookupLeaseSet(t.Context(), keys.Destination.Hash()))
	})
	t.Logf("the netDB has the second host's leases after %.1f s", took.Seconds())
	c := classicMultihoming{t, keys.Destination, [2]*fallback{early, late}}
	c.checkLastWins()
	c.checkNoTakeover(routers.Router(secondRouter), second)
}

// publishedTunnels returns the tunnels that floodfills list for the Destination.
func publishedTunnels(t *testing.T, routers *i2pd.Network, keys *i2p.Keys) map[tunnel]bool {
	found := map[tunnel]bool{}
	for _, ls := range routers.LookupLeaseSet(t.Context(), keys.Destination.Hash()) {
		for _, l := range ls.Leases {
			found[tunnel{l.Gateway, l.TunnelID}] = true
		}
	}
	return found
}

// listing returns the floodfills whose LeaseSet has one of the tunnels.
func listing(tunnels map[tunnel]bool, held map[int]webconsole.LeaseSet) (floodfills []int) {
	for index, ls := range held {
		if slices.ContainsFunc(ls.Leases, func(l webconsole.Lease) bool { return tunnels[tunnel{l.Gateway, l.TunnelID}] }) {
			floodfills = append(floodfills, index)
		}
	}
	return floodfills
}

// isReplaced reports whether the LeaseSet has none of the old tunnels at most of the floodfills that
// hold it. A floodfill sends a LeaseSet on only to the three closest ones. So if two hosts choose
// different floodfills, one of those keeps the old LeaseSet until it expires.
func isReplaced(old map[tunnel]bool, held map[int]webconsole.LeaseSet) bool {
	return 2*len(listing(old, held)) < len(held)
}

// A classicMultihoming is a classic multihoming setup: two hosts of one Destination that are
// unaware of each other, and its visitors.
type classicMultihoming struct {
	t       *testing.T
	dest    i2p.Destination
	remotes [2]*fallback
}

// checkLastWins makes the visitors send requests while both hosts are running, and checks that the
// last publisher gets the new visitor.
func (c *classicMultihoming) checkLastWins() {
	c.t.Helper()
	asked, answers := c.runRequests(5 * time.Second)
	for r, remote := range c.remotes {
		c.t.Logf("the %s visitor sent %d requests: %d replies from the first host, %d from the second, which published last",
			remote.name, asked, answers[r][0], answers[r][1])
	}
	if late := answers[1]; late[0] > 0 || late[1] == 0 {
		c.t.Errorf("the late visitor got %d replies from the first host and %d from the second, want all from the second", late[0], late[1])
	}
}

// checkNoTakeover kills the router of the last publisher, and checks that its frontend notices. The
// visitors' losses are only logged, for comparison with Onelease.
func (c *classicMultihoming) checkNoTakeover(router *i2pd.Router, host *fallback) {
	c.t.Helper()
	router.Kill()
	asked, answers := c.runRequests(baselineTime())
	for r, remote := range c.remotes {
		c.t.Logf("kill -9 of the last publisher's router: %d of %d requests of the %s visitor answered in the next %v",
			answers[r][0]+answers[r][1], asked, remote.name, baselineTime())
	}
	testkit.Within(c.t, 10*time.Second, "the frontend reports the loss of its router", func() bool { return !host.frontend.Status().RouterUp })
	c.t.Logf("status of the second frontend: %s", host.frontend.Status().RouterError)
}

// runRequests makes the visitors send requests for the given duration. It returns the number of requests
// per visitor, and the reply counts as answers[visitor][host].
func (c *classicMultihoming) runRequests(duration time.Duration) (asked int, answers [2][2]int) {
	before := c.replyCounts()
	ticker := time.NewTicker(requestInterval)
	defer ticker.Stop()
	for began := time.Now(); time.Since(began) < duration; asked++ {
		for _, remote := range c.remotes {
			remote.sendRequest(c.dest)
		}
		<-ticker.C
	}
	<-time.After(time.Second) // wait for the last replies
	answers = c.replyCounts()
	for r := range answers {
		for h := range answers[r] {
			answers[r][h] -= before[r][h]
		}
	}
	return asked, answers
}

func (c *classicMultihoming) replyCounts() (n [2][2]int) {
	for r, remote := range c.remotes {
		for h := range remote.answers {
			n[r][h] = int(remote.answers[h].Load())
		}
	}
	return n
}

// A fallback is a frontend on a router's SAM bridge, with a backend. A request consists of the
// sender's Destination, since a raw datagram does not identify its sender. A reply is the request
// followed by the host's number. The number alone would not arrive, since i2pd drops payloads that
// are shorter than 23 bytes after gzip.
type fallback struct {
	t        *testing.T
	name     string
	number   byte
	keys     *i2p.Keys
	frontend *frontend.Frontend
	client   atomic.Pointer[sam.PacketClient]
	answers  [2]atomic.Int64 // indexed by the host's number
}

// startFallback starts a fallback that runs until the test ends.
func startFallback(t *testing.T, name string, number byte, router *i2pd.Router, keys *i2p.Keys) *fallback {
	t.Helper()
	f := startFrontend(t, frontend.Config{
		Name: name,
		Router: frontend.RouterConfig{SAM: &frontend.UpstreamConfig{
			Addr:    router.SAMAddr(),
			UDPPort: int(netip.MustParseAddrPort(router.SAMUDPAddr()).Port()),
			Keys:    keys,
			// 2.45.1 immediately publishes a session that has no outbound hop. It sometimes
			// publishes other sessions only when a later tunnel is built.
			Options: []string{"inbound.length=1", "outbound.length=0", "inbound.quantity=2", "outbound.quantity=1"},
		}},
	})
	return &fallback{t: t, name: name, number: number, keys: keys, frontend: f}
}

// attach waits for the session on the router and attaches the backend.
func (f *fallback) attach() {
	f.t.Helper()
	took := testkit.Within(f.t, time.Minute, "a SAM session is open for "+f.name, func() bool { return f.frontend.Status().RouterUp })
	client, err := sam.Dial(f.t.Context(), sam.ClientConfig{Dial: f.frontend.DialSAM, OnPacket: f.handle})
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { client.Close() })
	f.client.Store(client)
	f.t.Logf("%s: SAM session opened after %.1f s", f.name, took.Seconds())
}

// handle answers requests and counts replies.
func (f *fallback) handle(p sam.Packet) {
	from, n, err := i2p.ParseDestination(p.Data)
	switch rest := p.Data[n:]; {
	case err == nil && len(rest) == 0:
		f.send(from, append(from.Bytes(), f.number))
	case err == nil && len(rest) == 1 && int(rest[0]) < len(f.answers):
		f.answers[rest[0]].Add(1)
	default:
		f.t.Errorf("%s received a packet that is neither a request nor a reply: %d bytes, %v", f.name, len(p.Data), err)
	}
}

func (f *fallback) sendRequest(host i2p.Destination) { f.send(host, f.keys.Destination.Bytes()) }

// send sends a raw datagram, which is dropped if the router is gone.
func (f *fallback) send(to i2p.Destination, data []byte) {
	if client := f.client.Load(); client != nil {
		_ = client.Send(sam.Packet{Peer: to, Protocol: sam.ProtocolRaw, Data: data})
	}
}
