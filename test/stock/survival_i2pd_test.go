package stock

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/streamservice"
	"github.com/onelease/onelease/test/testkit"
)

// A routerLoss is a way in which a serving router becomes unavailable while streams are running.
type routerLoss struct {
	name    string
	lose    func(*routerLossTest, int)
	restore func(*routerLossTest, int)
	// p50 is the maximum median stall of the lost router's streams.
	p50 time.Duration
	// unpublished makes half of the clients not publish their LeaseSet.
	unpublished bool
	members     []int
}

// otherMembers are the routers that are hung or drained. They are separate from those that are
// killed, because a visitor that migrates has a young session again.
var otherMembers = []int{13, 14, 15}

var losses = []routerLoss{
	{name: "drain", lose: drainOn, restore: drainOff, p50: time.Second, unpublished: true, members: otherMembers},
	{name: "frontend killed", lose: killFrontend, p50: time.Second, members: members},
	{name: "hang", lose: stopRouter, restore: continueRouter, p50: 3 * time.Second, members: otherMembers},
	{name: "kill -9", lose: killRouter, p50: time.Second, members: members},
}

func drainOn(s *routerLossTest, victim int)        { s.drain(victim, true) }
func drainOff(s *routerLossTest, victim int)       { s.drain(victim, false) }
func killFrontend(s *routerLossTest, victim int)   { s.host.site.KillFrontend(routerName(victim)) }
func killRouter(s *routerLossTest, victim int)     { s.net.Router(victim).Kill() }
func stopRouter(s *routerLossTest, victim int)     { s.check(s.net.Router(victim).Stop()) }
func continueRouter(s *routerLossTest, victim int) { s.check(s.net.Router(victim).Continue()) }

func (s *routerLossTest) drain(victim int, on bool) {
	s.check(s.host.site.Drain(routerName(victim), on))
}

func (s *routerLossTest) check(err error) {
	if err != nil {
		s.t.Error(err)
	}
}

// ageTime is the age of the sessions at the time of a loss. It exceeds 120 s, the age below which a
// stock router does not let a new session take over.
const ageTime = 125 * time.Second

// survivalTransfer returns a transfer that is long enough to lose a serving router in the middle of
// it, and the timeout after which it has failed.
func survivalTransfer() (t streamservice.Transfer, timeout time.Duration) {
	if os.Getenv("ONELEASE_SOAK") == "1" {
		return streamservice.Transfer{Size: 20 << 20, Rate: 700_000}, 4 * time.Minute
	}
	return streamservice.Transfer{Size: 6 << 20, Rate: 350_000}, 100 * time.Second
}

// TestStreamsSurvive checks Onelease's main promise. Stock i2pd clients with sessions older than
// 120 s download and upload, and the router that serves them is lost halfway through. Every
// transfer must complete with the right data.
func TestStreamsSurvive(t *testing.T) {
	i2pd.Require(t)
	t.Parallel() // this test mostly waits
	rounds := 1
	if os.Getenv("ONELEASE_SOAK") == "1" {
		rounds = 5
	}
	results, version := map[string]*survivalResult{}, ""
	for range rounds {
		// Each round uses a new network, because a killed router takes minutes to come back.
		t.Run("round", func(t *testing.T) { version = surviveAll(t, results) })
	}
	all := survivalResult{}
	for _, l := range losses {
		if r := results[l.name]; r != nil {
			r.check(t, l, version)
			all.transfers, all.failed = all.transfers+r.transfers, all.failed+r.failed
		}
	}
	all.checkFailures(t, "all losses")
}

// surviveAll applies each loss to its own Destination, so that all sessions age at the same time.
// It returns the i2pd version.
func surviveAll(t *testing.T, results map[string]*survivalResult) string {
	net := i2pd.Start(t, i2pd.Config{
		Routers: 16, Floodfills: floodfills, Killable: slices.Concat(members, otherMembers),
	})
	var all []*routerLossTest
	for _, l := range losses {
		all = append(all, startSurvival(t, net, l))
	}
	addAllClients(t, all)
	for began := time.Now(); time.Since(began) < ageTime; {
		for _, s := range all {
			s.keepActive()
		}
	}
	for i, s := range all {
		r := results[s.loss.name]
		if r == nil {
			r = &survivalResult{}
			results[s.loss.name] = r
		}
		stop := keepAllActive(all[i+1:])
		s.run(r)
		stop()
	}
	return net.Version
}

// A routerLossTest is a Destination with clients that is going to lose a serving router.
type routerLossTest struct {
	t       *testing.T
	net     *i2pd.Network
	loss    routerLoss
	host    *streamHost
	clients []*samclient.Streams
	echoes  []*streamservice.Echo
}

func startSurvival(t *testing.T, net *i2pd.Network, l routerLoss) *routerLossTest {
	t.Helper()
	return &routerLossTest{t: t, net: net, loss: l, host: startHost(t, l.name, withPublisher(net, l.members))}
}

// run starts the transfers, and applies the loss to the router with the most visitors.
func (s *routerLossTest) run(result *survivalResult) {
	runs := s.startTransfers()
	half := runs[0].transfer.Size / 2
	testkit.Within(s.t, time.Minute, "each transfer is half done", func() bool {
		return !slices.ContainsFunc(runs, func(r *streamRun) bool { return r.meter.Bytes() < half })
	})
	victim, remotes := s.busiestRouter()
	for _, r := range runs {
		r.meter.Mark()
	}
	s.t.Logf("%s: router %d with %d of %d visitors", s.loss.name, victim, remotes, len(runs))
	s.loss.lose(s, victim)
	for _, r := range runs {
		<-r.done
		s.t.Logf("%s: %v", s.loss.name, r)
	}
	result.add(runs, remotes)
	s.t.Logf("%s: %s", s.loss.name, s.describeStalls())
	if s.loss.restore != nil {
		s.loss.restore(s, victim)
	}
}

// describeStalls describes the stalls that the backend observed.
func (s *routerLossTest) describeStalls() string {
	return fmt.Sprintf("stalls seen by the backend: %+v", s.host.site.Host().Stats().Stalls)
}

// startTransfers makes half of the clients download and the others upload.
func (s *routerLossTest) startTransfers() []*streamRun {
	var runs []*streamRun
	for i, client := range s.clients {
		transfer, limit := survivalTransfer()
		transfer.Seed = uint64(i + 1)
		runs = append(runs, s.host.start(s.t.Context(), client, i < len(s.clients)/2, transfer, limit))
	}
	return runs
}

// busiestRouter returns the serving router with the most visitors, and their number.
func (s *routerLossTest) busiestRouter() (member, remotes int) {
	for _, f := range s.host.site.Host().Stats().Frontends {
		for _, i := range s.loss.members {
			if f.Name == routerName(i) && f.Remotes > remotes {
				member, remotes = i, f.Remotes
			}
		}
	}
	if remotes == 0 {
		s.t.Fatalf("%s: no serving router has a visitor", s.loss.name)
	}
	return member, remotes
}
