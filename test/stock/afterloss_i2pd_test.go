package stock

import (
	"context"
	"flag"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/streamservice"
)

// visitorGroup are clients of one kind.
type visitorGroup struct {
	name        string
	unpublished bool
	// Old visitors start their session ageTime before the loss, and newcomers start it after the
	// loss. The others start it a few seconds before the loss.
	old, newcomers bool
	// late is how long after the loss newcomers start.
	late time.Duration
	all  []*visitor
}

// A visitor is one client with its own stream.
type visitor struct {
	client *samclient.Streams
	echo   *streamservice.Echo
	// resumed is how long after the loss the existing stream continued, and reopened is how long
	// after it a new stream worked. Zero means never.
	resumed, reopened time.Duration
}

// visitorsEach is the number of visitors of each kind on each of the visitors' routers.
const visitorsEach = 2

// watchDuration is how long visitors are watched after the loss.
const watchDuration = 150 * time.Second

var withRefuge = flag.Bool("refuge", false, "add a standby router to TestSoakAfterLoss")

// standbyRouter is the index of the standby router in the network.
const standbyRouter = 13

// routersWithStandby returns the routers of the main job, plus a standby router if -refuge is set.
func routersWithStandby(net *i2pd.Network) []onelease.Router {
	routers := threeMembers(net)
	if *withRefuge {
		r := memberAt(net, standbyRouter)
		r.Member, r.Refuge = false, true
		routers = append(routers, r)
	}
	return routers
}

// TestSoakAfterLoss measures how visitors of each kind are affected when a serving router is killed
// with SIGKILL: when their open stream resumes, and when a new stream works. It is used to compare
// key rotation policies and LeaseSet lifetimes.
func TestSoakAfterLoss(t *testing.T) {
	soakOnly(t)
	net := i2pd.Start(t, i2pd.Config{Routers: 14, Floodfills: floodfills, Killable: members})
	s := &routerLossTest{t: t, net: net, loss: routerLoss{name: "after", members: members}, host: startHost(t, "after", routersWithStandby(net))}
	kinds := []*visitorGroup{
		{name: "published, old", old: true}, {name: "unpublished, old", old: true, unpublished: true},
		{name: "published, young"}, {name: "unpublished, young", unpublished: true},
		{name: "newcomers", newcomers: true},
		{name: "newcomers 40 s later", newcomers: true, late: 40 * time.Second},
	}
	for _, k := range kinds {
		k.open(s)
	}
	for _, k := range kinds[:2] {
		k.openStreams(s)
	}
	for began := time.Now(); time.Since(began) < ageTime; time.Sleep(5 * time.Second) {
		for _, k := range kinds[:2] {
			k.echoAll(t)
		}
	}
	for _, k := range kinds[2:4] {
		k.openStreams(s)
	}
	victim, remotes := s.busiestRouter()
	killRouter(s, victim)
	lost := time.Now()
	t.Logf("policy %+v: killed router %d with %d visitors", testPolicy, victim, remotes)
	var watching sync.WaitGroup
	for _, k := range kinds {
		for _, v := range k.all {
			watching.Go(func() {
				time.Sleep(time.Until(lost.Add(k.late)))
				v.watch(t.Context(), s.host, lost.Add(k.late))
			})
		}
	}
	watching.Wait()
	for _, k := range kinds {
		t.Log(k)
	}
	t.Log(s.describeStalls())
}

// open opens the clients' sessions, but no streams.
func (k *visitorGroup) open(s *routerLossTest) {
	k.all = make([]*visitor, visitorsEach*len(visitorRouters))
	var opening sync.WaitGroup
	for i := range k.all {
		opening.Go(func() {
			router := s.net.Router(visitorRouters[i%len(visitorRouters)])
			client, err := tryStreams(s.t, router, i2pd.StreamOptions{Unpublished: k.unpublished})
			if err != nil {
				s.t.Error(err)
			}
			k.all[i] = &visitor{client: client}
		})
		time.Sleep(startInterval)
	}
	opening.Wait()
	if s.t.Failed() {
		s.t.FailNow()
	}
}

// openStreams opens a stream for each visitor.
func (k *visitorGroup) openStreams(s *routerLossTest) {
	var opening sync.WaitGroup
	for i, v := range k.all {
		opening.Go(func() {
			var err error
			for began := time.Now(); v.echo == nil && time.Since(began) < time.Minute; {
				v.echo, err = s.tryEcho(v.client)
			}
			if err != nil {
				s.t.Errorf("%s: visitor %d was never served: %v", k.name, i, err)
			}
		})
		time.Sleep(startInterval)
	}
	opening.Wait()
	if s.t.Failed() {
		s.t.FailNow()
	}
}

// echoAll sends one echo request on each stream.
func (k *visitorGroup) echoAll(t *testing.T) {
	for i, v := range k.all {
		if took, err := v.echo.Ask("still there?"); err != nil || took > streamservice.StallTime {
			t.Logf("%s: visitor %d, before the loss: echo after %v: %v", k.name, i, took, err)
		}
	}
}

// watch uses the existing stream, and tries new ones, until both work. Times are measured from
// lost.
func (v *visitor) watch(ctx context.Context, host *streamHost, lost time.Time) {
	ctx, cancel := context.WithDeadline(ctx, lost.Add(watchDuration))
	defer cancel()
	var live sync.WaitGroup
	defer live.Wait()
	if v.echo != nil {
		live.Go(func() {
			if _, err := v.echo.AskUntil("alive?", lost.Add(watchDuration)); err == nil {
				v.resumed = time.Since(lost)
			}
		})
	}
	for ctx.Err() == nil && v.reopened == 0 {
		r := host.start(ctx, v.client, false, streamservice.Transfer{Size: 1000, Seed: 1}, 10*time.Second)
		<-r.done
		if r.err == nil {
			v.reopened = time.Since(lost)
		}
	}
}

// String returns the recovery times of all visitors in seconds, first for the existing streams and
// then for new ones.
func (k *visitorGroup) String() string {
	var resumed, reopened []string
	for _, v := range k.all {
		resumed, reopened = append(resumed, formatSeconds(v.resumed)), append(reopened, formatSeconds(v.reopened))
	}
	return fmt.Sprintf("%s: the open stream resumed after %s s; a new one worked after %s s",
		k.name, strings.Join(resumed, " "), strings.Join(reopened, " "))
}

func formatSeconds(d time.Duration) string {
	if d == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f", d.Seconds())
}
