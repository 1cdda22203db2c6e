package admin

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
)

// A timeline feeds Snapshots to a Watcher at chosen times.
type timeline struct {
	t       *testing.T
	start   time.Time
	watcher *Watcher
}

func newTimeline(t *testing.T) *timeline {
	l := &timeline{t: t, start: time.Date(2027, 1, 8, 12, 0, 0, 0, time.UTC), watcher: newWatcher(nil)}
	l.watcher.history = newHistory(l.start)
	l.watcher.log = newIncidentLog(l.start)
	return l
}

func (l *timeline) second(n int) time.Time { return l.start.Add(time.Duration(n) * time.Second) }

func (l *timeline) at(second int, s *Snapshot) Verdict {
	return l.watcher.recordSnapshotLocked(s, l.second(second)).Verdict()
}

// want compares the events, oldest first, in the form "START[-END] SITE: TEXT".
func (l *timeline) want(want ...string) {
	l.t.Helper()
	var got []string
	for _, e := range slices.Backward(l.watcher.events()) {
		when := fmt.Sprint(e.At.Sub(l.start).Seconds(), either(e.Ongoing, "-", ""))
		if e.Ended != nil {
			when += fmt.Sprint("-", e.Ended.Sub(l.start).Seconds())
		}
		got = append(got, fmt.Sprintf("%s %s: %s", when, e.Site, e.Text))
	}
	if !slices.Equal(got, want) {
		l.t.Errorf("events:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func healthy(sites ...string) *Snapshot { return singleMachine(only("none", nil), sites...) }

func unreachable(site string, sites ...string) *Snapshot {
	return singleMachine(only(site, func(s *Snapshot) { s.NeedReachable(controlpb.Cause_CAUSE_ROUTERS, "no tunnels") }), sites...)
}

func TestEventsOfSites(t *testing.T) {
	l := newTimeline(t)
	l.at(0, unreachable("all", "main", "shop"))
	l.at(3, healthy("main", "shop"))

	l.at(10, unreachable("shop", "main", "shop"))
	v := l.at(11, singleMachine(only("shop", func(s *Snapshot) { failService(s, "web") }), "main", "shop"))
	if since := v.Faults[0].Since; since == nil || !since.Equal(l.second(10)) {
		t.Errorf("the fault's start = %v, want second 10", since)
	}
	l.at(12, healthy("main", "shop"))

	l.at(20, unreachable("blog", "main", "shop", "blog"))
	l.at(22, healthy("main", "shop", "blog"))
	l.at(30, healthy("main", "blog"))
	l.at(40, unreachable("main", "main", "blog"))
	l.want(
		"0 : Onelease started",
		"3 main: The site is served",
		"3 shop: The site is served",
		"10-12 shop: Not serving: service web has a problem",
		"20 blog: The site was added",
		"22 blog: The site is served",
		"30 shop: The site was removed",
		"40- main: Not serving: no tunnels",
	)
}

func TestBriefWarningIsNoEvent(t *testing.T) {
	l := newTimeline(t)
	for second, isOverloaded := range []bool{false, true, false, true, true, true, true, true, false} {
		l.at(second+1, singleMachine(only("main", func(s *Snapshot) { s.Advise("overload", !isOverloaded, "", "") }), "main"))
	}
	l.want("0 : Onelease started", "1 main: The site is served", "4-9 main: The site is overloaded")
}

func TestSlowStartIsAnEvent(t *testing.T) {
	l := newTimeline(t)
	l.at(1, unreachable("main", "main"))
	l.at(90, healthy("main"))
	l.want("0 : Onelease started", "1-90 main: Not serving: no tunnels", "90 main: The site is served")
}

// A fault does not end because the node can no longer see it, and is dated when it began.
func TestEventsWithoutAMajority(t *testing.T) {
	l := newTimeline(t)
	member := func(leader string, site Site, west Machine) *Snapshot {
		s := healthy("main")
		site.Address = "main.b32.i2p"
		west.Name = "west"
		s.Cluster = &Cluster{Leader: leader, Sites: []Site{site}, Machines: []Machine{west}}
		s.Need("majority", leader != "", "", "")
		return s
	}
	l.at(1, member("east", Site{State: SiteServing, Owner: "west"}, Machine{}))
	l.at(15, member("east", Site{State: SiteServing, Owner: "east"}, Machine{Down: true, LastContact: l.second(10), Problems: []Problem{{}}}))
	l.at(20, member("", Site{State: SiteUnknown}, Machine{Unknown: true}))
	l.at(604, member("", Site{State: SiteUnknown, Expired: l.second(600)}, Machine{Unknown: true}))
	l.at(900, member("north", Site{State: SiteDown, Reason: "no LeaseSet"}, Machine{}))
	l.at(905, member("north", Site{State: SiteServing}, Machine{}))
	l.want(
		"0 : Onelease started",
		"1 main: The site is served",
		"10-900 : Machine west is down",
		"15 main: east became the owner",
		"20-900 : The cluster has no majority",
		"600-905 main: The last LeaseSet that this machine knows has expired",
		"900 : north became the leader",
	)
}

// shopIn returns the Snapshot of a machine whose site shop has that state in the cluster.
func shopIn(state SiteState, plant func(*Snapshot)) *Snapshot {
	s := singleMachine(only("shop", plant), "shop")
	s.Cluster = &Cluster{Leader: "east", Sites: []Site{{Address: "shop.b32.i2p", State: state, HasNoBackend: true}}}
	return s
}

func failing(services ...string) func(*Snapshot) {
	return func(s *Snapshot) {
		for _, name := range services {
			failService(s, name)
		}
	}
}

func (l *timeline) during(from, to int, s *Snapshot) (v Verdict) {
	for second := from; second < to; second++ {
		v = l.at(second, s)
	}
	return v
}

// The site has never been served entirely, which must not make its outage a part of its start.
func TestOutageOfAPartlyServedSite(t *testing.T) {
	l := newTimeline(t)
	l.during(1, 3, shopIn(SiteUnknown, func(s *Snapshot) { s.Need("owner", false, "", "") }))
	l.during(3, 30, shopIn(SiteDown, awaitNetDB))
	l.during(30, 40, shopIn(SitePartial, failing("api")))
	l.during(40, 49, shopIn(SiteDown, failing("web", "api")))
	l.during(49, 60, shopIn(SitePartial, failing("api")))
	l.want(
		"0 : Onelease started",
		"30-40 shop: Serving only a part of the site: service api has a problem",
		"40-49 shop: Not serving: services web, api have a problem",
		"49- shop: Serving only a part of the site: service api has a problem",
	)
}

func TestNewCauseHasItsOwnStart(t *testing.T) {
	l := newTimeline(t)
	unreachable := func(reason string) *Snapshot {
		return shopIn(SiteDown, func(s *Snapshot) { s.NeedReachable(controlpb.Cause_CAUSE_ROUTERS, reason) })
	}
	l.at(1, shopIn(SiteServing, failing()))
	l.during(10, 20, shopIn(SiteServing, func(s *Snapshot) { s.Need("takeover", false, "", "") }))
	l.during(20, 30, unreachable("no tunnels for 1s"))
	l.during(30, 40, unreachable("no tunnels for 11s"))
	for _, second := range []int{40, 41, 45, 46} {
		if since := l.at(second, shopIn(SiteDown, failing("web"))).Faults[0].Since; !since.Equal(l.second(40)) {
			t.Errorf("the fault's start at second %d = %v, want second 40", second, since)
		}
	}
	l.at(50, unreachable("a passing reason"))
	l.at(51, shopIn(SiteDown, failing("web")))
	l.during(60, 70, shopIn(SiteServing, failing("web")))
	l.want(
		"0 : Onelease started",
		"1 shop: The site is served",
		"10-20 shop: This machine is not ready",
		"20-40 shop: Not serving: no tunnels for 1s",
		"40-60 shop: Not serving: service web has a problem",
		"51- shop: Service web fails on this machine",
	)
}

func TestOutageDoesNotEndALocalFailure(t *testing.T) {
	l := newTimeline(t)
	l.at(1, shopIn(SiteServing, failing()))
	l.at(10, shopIn(SiteServing, failing("web")))
	l.at(20, shopIn(SiteDown, failing("web")))
	l.at(30, shopIn(SiteServing, failing()))
	l.want("0 : Onelease started", "1 shop: The site is served", "10-30 shop: Service web fails on this machine", "20-30 shop: Not serving: service web has a problem")
}

func TestRemovalFromAClusterIsNoOutage(t *testing.T) {
	l := newTimeline(t)
	member := func(shop SiteState, own ...string) *Snapshot {
		s := healthy(own...)
		s.Cluster = &Cluster{Leader: "east", Sites: []Site{{Address: "main.b32.i2p", State: SiteServing}}}
		if shop != "" {
			s.Cluster.Sites = append(s.Cluster.Sites, Site{Name: "shop", Address: "shop.b32.i2p", State: shop, Reason: "no owner"})
		}
		return s
	}
	l.at(1, member(SiteServing, "main", "shop"))
	l.at(10, member(SiteServing, "main"))
	l.at(20, member(SiteDown, "main"))
	l.at(30, member(SiteServing, "main")) // the other machines still serve it, so that was an outage
	l.at(40, member(SiteDown, "main"))
	l.at(300, member("", "main"))
	l.want("0 : Onelease started", "1 main: The site is served", "1 shop: The site is served", "10 shop: The site was removed", "20-30 shop: Not serving: no owner")
}

func TestEventsOfNotesAndCounters(t *testing.T) {
	l := newTimeline(t)
	for second, releases := range []int{4, 4, 5, 6} {
		l.at(second+1, singleMachine(only("main", func(s *Snapshot) {
			s.Note(l.second(2), Warn, "app exited")
			Measure(s, "onelease_service_reloads_total", releases, "app")
		}), "main"))
	}
	l.want("0 : Onelease started", "1 main: The site is served", "2 main: app exited", "3 main: Plugin app was released 2 times")
}

func TestEventsAreBounded(t *testing.T) {
	l := newTimeline(t)
	l.at(1, healthy("main"))
	l.at(2, unreachable("main", "main"))
	for i := range 2 * maxIncidents {
		l.at(10+20*i, healthy("main"))
		l.at(20+20*i, singleMachine(only("main", func(s *Snapshot) { s.Advise("overload", false, "", "") }), "main"))
	}
	if events := l.watcher.events(); len(events) != maxIncidents || events[len(events)-1].Severity != Bad {
		t.Errorf("got %d events, the oldest %+v; want %d, and the outage among them", len(events), events[len(events)-1], maxIncidents)
	}

	l.at(100_000, singleMachine(only("main", func(s *Snapshot) { s.Advise("overload", false, "", "") }), "main"))
	l.want(fmt.Sprint(40*maxIncidents, "- main: The site is overloaded"))
}

func TestHistoryOfAnUnknownSite(t *testing.T) {
	w := newTestWatcher(t, func() *Snapshot { return healthy("main", "shop") })
	for site, want := range map[string]int{"": 200, "main": 200, "shop": 200, "shpo": 404} {
		if code, _ := get(w.Handler(), "/history.json?site="+site); code != want {
			t.Errorf("status of the history of %q = %d, want %d", site, code, want)
		}
	}
}
