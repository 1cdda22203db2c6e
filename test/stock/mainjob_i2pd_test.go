package stock

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/balancer"
	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/operator/demo/tally"
	"github.com/onelease/onelease/plugins/echo"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/streamservice"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/tallytest"
)

// The routers of the main job, by their index in the network: first the floodfills, then the
// visitors' routers, then the site's.
var (
	floodfills     = 6
	visitorRouters = []int{6, 7, 8}
	publisher      = 9
	members        = []int{10, 11, 12}
)

const (
	// warmUpTime is how long sessions have to settle before losses count.
	warmUpTime = 15 * time.Second
	// remotesEach is the number of SAM clients on each of the visitors' routers.
	remotesEach     = 2
	requestInterval = 200 * time.Millisecond
	// finalReplyTimeout is how long to wait for replies after the last request.
	finalReplyTimeout = 5 * time.Second
)

// steadyTime returns how long the test runs before a router is killed. That is long enough for all
// sessions to be older than 120 s, the age below which a stock router does not let a new session
// take over. A soak run uses five minutes.
func steadyTime() time.Duration {
	if os.Getenv("ONELEASE_SOAK") == "1" {
		return 5 * time.Minute
	}
	return 2*time.Minute + 10*time.Second
}

// TestMainJob tests Onelease's main use on stock i2pd. Three serving routers and one publisher host
// a Destination, and ordinary SAM clients send it requests. The leader of three balancers is
// killed, which must go unnoticed, and then a serving router is killed with SIGKILL.
func TestMainJob(t *testing.T) {
	j := startJob(t, testPolicy)
	j.checkLeaseSet(members)
	j.addVisitors()

	j.runRequests(warmUpTime, nil)
	warm := time.Now()
	t.Logf("the first %v: %+v", warmUpTime, j.tally.Requests(warm, 0))
	watch := j.watchNetDB()
	j.runRequests(steadyTime(), j.killLeader)
	watch()
	j.checkLookedUp()
	steady := tallytest.Since(j.tally, warm)
	t.Logf("steady state, %v: %+v", steadyTime(), steady)
	if steady.Lost > 0 {
		j.logGaps()
		t.Errorf("%d of %d requests lost with only a balancer killed, want 0", steady.Lost, steady.Sent)
	}

	victim, stranded := j.busiestMember()
	var killed time.Time
	j.runRequests(tally.RecoverTime+10*time.Second, func() {
		killed = time.Now()
		j.tally.Kill(killed)
		j.net.Router(victim).Kill()
	})
	j.report(victim, stranded, warm, killed)
	survivors := slices.DeleteFunc(slices.Clone(members), func(i int) bool { return i == victim })
	j.checkLeaseSet(survivors)
}

// A siteFixture is a Destination on real routers, with visitors that send it requests.
type siteFixture struct {
	t         *testing.T
	ctx       context.Context
	net       *i2pd.Network
	keys      *i2p.Keys
	site      *assembly.Site
	balancers *controlplane.Local
	tally     *tally.Tally
	remotes   []*samclient.Remote
	server    *streamservice.Server
}

func startJob(t *testing.T, policy balancer.Policy) *siteFixture {
	t.Helper()
	net := i2pd.Start(t, i2pd.Config{Routers: 13, Floodfills: floodfills, Killable: members})
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	j := &siteFixture{t: t, ctx: ctx, net: net, keys: keys, server: streamservice.NewServer()}
	log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelInfo}))
	// With the LAN timing, a pause of 125 ms among dozens of routers would depose the leader.
	j.balancers, err = controlplane.StartLocal(ctx, controlplane.LocalConfig{
		Dir: t.TempDir(), Balancers: 3, Keys: keys, Policy: policy, Preset: raftstate.WAN(), LookEvery: balancer.LookEvery, Logger: log,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := j.balancers.Close(); err != nil {
			t.Error(err)
		}
	})
	spec := testkit.Must(assembly.SpecOf(&onelease.Config{Keys: keys, Routers: j.routers(), Service: backend.ServiceFunc(j.serve), Logger: log}))
	spec.Balancers = j.balancers
	j.site, err = assembly.Start(spec)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := j.site.Close(); err != nil {
			t.Error(err)
		}
	})
	return j
}

// serve echoes datagrams, and runs the stream service.
func (j *siteFixture) serve(ctx context.Context, node backend.Node) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return echo.Service{MaxStreams: -1}.Serve(ctx, node) })
	group.Go(func() error { return serveStreams(ctx, node, j.server) })
	return group.Wait()
}

func routerName(i int) string { return fmt.Sprintf("i2pd-%d", i) }

func (j *siteFixture) routers() []onelease.Router {
	routers := []onelease.Router{j.router(publisher)}
	routers[0].Publisher = true
	for _, i := range members {
		member := j.router(i)
		member.Member = true
		routers = append(routers, member)
	}
	return routers
}

func (j *siteFixture) router(i int) onelease.Router {
	return onelease.Router{
		Name: routerName(i), Addr: j.net.Router(i).I2CPAddr(), DontPublish: quirkOf(j.net.Version),
	}
}

// checkLeaseSet waits until the netDB has leases of all the given routers and of no others, and
// fails the test on timeout.
func (j *siteFixture) checkLeaseSet(routers []int) {
	j.t.Helper()
	began := time.Now()
	var mismatch error
	for time.Since(began) < 2*time.Minute {
		if mismatch = j.leaseSetError(routers); mismatch == nil {
			j.t.Logf("the netDB has the leases of %d routers after %.1f s", len(routers), time.Since(began).Seconds())
			return
		}
		j.pause(500 * time.Millisecond)
	}
	j.t.Fatalf("LeaseSet in the netDB: %v", mismatch)
}

// leaseSetError returns an error unless every floodfill's LeaseSet has leases of each of the given
// routers and of no others. It does not check the number of leases, because on real routers a
// tunnel that fails a test disappears for a few seconds.
func (j *siteFixture) leaseSetError(routers []int) error {
	owner := map[tunnel]int{}
	for _, i := range append(slices.Clone(members), publisher) {
		for _, l := range j.site.Frontend(routerName(i)).Status().Pool {
			owner[tunnel{l.Gateway, l.Tunnel}] = i
		}
	}
	found := j.net.LookupLeaseSet(j.ctx, j.keys.Destination.Hash())
	if len(found) == 0 {
		return fmt.Errorf("no floodfill has the LeaseSet")
	}
	for floodfill, ls := range found {
		count := map[int]int{}
		for _, l := range ls.Leases {
			count[owner[tunnel{l.Gateway, l.TunnelID}]]++ // unknown tunnels count as router 0, which never serves the site
		}
		for _, i := range routers {
			if count[i] == 0 {
				return fmt.Errorf("floodfill %d lists no lease of router %d", floodfill, i)
			}
			delete(count, i)
		}
		if len(count) > 0 {
			return fmt.Errorf("floodfill %d lists unexpected leases (count by router): %v", floodfill, count)
		}
	}
	return nil
}

// A tunnel identifies an inbound tunnel.
type tunnel struct {
	gateway i2p.Hash
	id      uint32
}

// pause sleeps for d, or until the job's context is done.
func (j *siteFixture) pause(d time.Duration) {
	select {
	case <-time.After(d):
	case <-j.ctx.Done():
	}
}

// addVisitors opens the visitors' sessions, and lets each send requests until it gets a reply. The
// first message of a session may be lost, since a stock router accepts only one new session per 200
// ms.
func (j *siteFixture) addVisitors() {
	j.t.Helper()
	j.tally = tally.New(len(visitorRouters) * remotesEach)
	opened := make([]*samclient.Remote, len(visitorRouters)*remotesEach)
	var opening sync.WaitGroup
	for n := range opened {
		opening.Go(func() { opened[n] = j.openRemote(j.net.Router(visitorRouters[n/remotesEach])) })
	}
	opening.Wait()
	for n, remote := range opened {
		if remote == nil {
			j.t.FailNow()
		}
		j.awaitFirstReply(n, remote)
	}
	j.remotes = opened
	for n, remote := range opened {
		go j.countReplies(n, remote)
	}
}

// openRemote opens a SAM session whose LeaseSet is in the netDB, which session pings require.
func (j *siteFixture) openRemote(router *i2pd.Router) *samclient.Remote {
	ctx, cancel := context.WithTimeout(j.ctx, 90*time.Second)
	defer cancel()
	remote, err := router.OpenRemote(ctx)
	if err != nil {
		j.t.Errorf("open a session on %s: %v", router, err)
		return nil
	}
	j.t.Cleanup(func() { remote.Close() })
	return remote
}

// awaitFirstReply sends requests until the first reply arrives.
func (j *siteFixture) awaitFirstReply(n int, remote *samclient.Remote) {
	j.t.Helper()
	hello := []byte("hello")
	for began := time.Now(); time.Since(began) < 90*time.Second; {
		if err := remote.Send(j.keys.Destination.Base64(), hello); err != nil {
			j.t.Fatal(err)
		}
		select {
		case d := <-remote.Datagrams():
			if bytes.Equal(d.Payload, hello) {
				j.t.Logf("visitor %d got its first reply after %.1f s", n, time.Since(began).Seconds())
				return
			}
		case <-time.After(2 * time.Second):
		}
	}
	j.t.Fatalf("visitor %d got no reply within 90s", n)
}

// countReplies counts replies until the session is closed.
func (j *siteFixture) countReplies(n int, remote *samclient.Remote) {
	for d := range remote.Datagrams() {
		if len(d.Payload) == 8 && d.From == j.keys.Destination.Base64() {
			j.tally.Answer(n, int(binary.BigEndian.Uint64(d.Payload)))
		}
	}
}

// runRequests makes all visitors send requests for the given duration, calls act after a second, and waits
// for the last replies.
func (j *siteFixture) runRequests(duration time.Duration, act func()) {
	j.t.Helper()
	began := time.Now()
	ticker := time.NewTicker(requestInterval)
	defer ticker.Stop()
	for time.Since(began) < duration {
		j.sendRequests()
		if act != nil && time.Since(began) > time.Second {
			act()
			act = nil
		}
		<-ticker.C
	}
	j.pause(finalReplyTimeout)
}

func (j *siteFixture) sendRequests() {
	for n, remote := range j.remotes {
		number := j.tally.Send(n, time.Now())
		body := binary.BigEndian.AppendUint64(nil, uint64(number))
		if err := remote.Send(j.keys.Destination.Base64(), body); err != nil {
			j.t.Error(err)
		}
	}
}

// logGaps logs which visitors lost requests, and when.
func (j *siteFixture) logGaps() {
	for _, g := range tallytest.Gaps(j.tally) {
		j.t.Logf("visitor %d: %d requests not answered, from %s to %s",
			g.Remote, g.Requests, g.From.Format("15:04:05.0"), g.To.Format("15:04:05.0"))
	}
}

// busiestMember returns the serving router with the most visitors, and their number.
func (j *siteFixture) busiestMember() (member, remotes int) {
	for _, f := range j.site.Host().Stats().Frontends {
		for _, i := range members {
			if f.Name == routerName(i) && f.Remotes > remotes {
				member, remotes = i, f.Remotes
			}
		}
	}
	if remotes == 0 {
		j.t.Fatal("no serving router has a visitor")
	}
	return member, remotes
}

// report logs the effects of the kill, and fails the test if they exceed the limits.
func (j *siteFixture) report(victim, stranded int, warm, killed time.Time) {
	j.t.Helper()
	requests, affected := tallytest.Since(j.tally, warm), tallytest.Affected(j.tally, killed)
	took, ok := j.tally.Recovery(killed)
	j.t.Logf("kill -9 of router %d with %d visitors: %d visitors lost requests, %d requests interrupted; all recovered after %v",
		victim, stranded, affected, requests.Cut, took)
	j.logGaps()
	if !ok || took > tally.RecoverTime {
		j.t.Errorf("not all visitors recovered within %v: took %v", tally.RecoverTime, took)
	}
	if requests.Lost > 0 {
		j.t.Errorf("%d requests lost that the kill does not explain", requests.Lost)
	}
	if affected > stranded {
		j.t.Errorf("%d visitors lost requests, but only %d were on the killed router", affected, stranded)
	}
}
