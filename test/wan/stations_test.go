//go:build linux

package wan

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/operator/webconsole"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/wan/netem"
)

// visitorsPhase is the phase in which many visitors each load the whole page from every site.
const visitorsPhase = "visitors"

// A station is a Destination on a visitors' router. In the phase visitors it has that router to itself, and loads one
// page at a time, so its logs of that time are about that page.
type station struct {
	*visitor
	router string // i2pdRouter or javaRouter
	host   *netem.Namespace
	logs   []string // paths
}

// proxyLookupTimeout is how long Java I2P's HTTP proxy waits for a lookup. Each dead floodfill takes about 3 s of it.
const proxyLookupTimeout = 20 * time.Second

// javaStationLog makes Java I2P promptly log the tunnels of each message, and each LeaseSet that a site sends it.
const javaStationLog = `logger.record.net.i2p.router.message.OutboundClientMessageOneShotJob=DEBUG
logger.record.net.i2p.router.tunnel.InboundMessageDistributor=INFO
logger.dateFormat=HH:mm:ss.SSS
logger.dropDuplicates=false
logger.dropOnOverflow=false
logger.logFileSize=1g
`

// newStations starts n routers with i2pd and n with Java I2P, and returns a station for each of their Destinations.
// In the public profile they use only NTCP2, because SSU2 would react to their detours.
func (w *testNetwork) newStations(n, destinations int) (stations []*station) {
	newHost, args := w.net.Add, []string{"--loglevel=info"}
	java := javai2p.Config{Routers: n, Dir: w.dir, Log: javaStationLog, ReadyTimeout: 2 * startTimeout}
	if w.profile == public {
		newHost, args = w.net.AddDistant, append(args, "--ssu2.enabled=false")
		java.Settings = "i2np.udp.enable=false\ni2np.ntcp.nodelay=true\n"
	}
	var javaHosts []*netem.Namespace
	for i := range n {
		host, err := newHost(edgeLink)
		w.check(err)
		router, visitors := w.newProxyRouterOn(host, fmt.Sprintf("i2pd%d-proxy", i), destinations, args...)
		w.check(router.start())
		for _, v := range visitors {
			stations = append(stations, &station{v, i2pdRouter, host, []string{filepath.Join(router.router.Dir(), "i2pd.log")}})
		}

		host, err = newHost(edgeLink)
		w.check(err)
		javaHosts = append(javaHosts, host)
		java.Hosts, java.Addrs = append(java.Hosts, host), append(java.Addrs, host.Addr)
	}
	for i, router := range javai2p.Start(w.tb, w, java) {
		clients := router.OpenVisitors(w.tb, destinations, javai2p.VisitorOptions{Hops: netprofile.HopsPerTunnel, LookupTimeout: proxyLookupTimeout})
		logs := testkit.Must(filepath.Glob(filepath.Join(router.Dir(), "logs", "*"))) // each start has its own
		logs = append(logs, clients[0].OutputPath())
		for j, client := range clients {
			v := &visitor{name: fmt.Sprintf("java%d-client%d", i, j), client: client.HTTPClient(), java: client}
			stations = append(stations, &station{v, javaRouter, javaHosts[i], logs})
		}
	}
	return stations
}

// watchLogs returns a function that returns what the station has logged since.
func (s *station) watchLogs() (since func() string) {
	sizes := make([]int64, len(s.logs))
	for i, path := range s.logs {
		if info, err := os.Stat(path); err == nil {
			sizes[i] = info.Size()
		}
	}
	return func() (text string) {
		for i, path := range s.logs {
			log, _ := os.ReadFile(path) // a missing log is no evidence
			text += string(log[min(sizes[i], int64(len(log))):])
		}
		return text
	}
}

func roundTripOf(router string) string { return "round trip, " + router }

// receiveVisitors runs the phase visitors, and returns a round for each visitor.
func (c *comparison) receiveVisitors() []round {
	type arrival struct {
		circumstance
		number int
	}
	random := rand.New(rand.NewPCG(c.seed, 2))
	onJava := int(math.Round(float64(*visitorsFlag) * netprofile.Public().JavaShare))
	counts := []int{*visitorsFlag - onJava, onJava}
	waiting := map[string]chan arrival{}
	var rounds []round
	for i, router := range []string{i2pdRouter, javaRouter} {
		waiting[router] = make(chan arrival, counts[i])
		for _, drawn := range drawCircumstances(counts[i], random) {
			waiting[router] <- arrival{drawn, len(rounds)}
			rounds = append(rounds, c.newRound())
		}
		close(waiting[router])
	}

	each(c.stations, func(_ int, s *station) {
		for a := range waiting[s.router] {
			if c.profile == public {
				c.events.Printf("%s: visitor %d has a round trip of %.2f s and %.0f kB/s", s.name, a.number, a.roundTrip.Seconds(), a.rate/kB)
				c.net.SetDetour(s.host, a.detour(c.seed<<16|uint64(a.number)))
			}
			// Each site is equally often the first.
			for i := range c.sites {
				rounds[a.number][(a.number+i)%len(c.sites)].receive(s)
			}
		}
		c.net.SetDetour(s.host, nil)
	})
	return rounds
}

// receive lets the station's visitor get a session, measure its round trip, and load the page with an empty cache.
func (t *trial) receive(s *station) {
	logs := s.watchLogs()
	if t.fetchPage(s.visitor, unreported, 100) {
		logs = s.watchLogs()
		t.fetchPage(s.visitor, roundTripOf(s.router), 100)
	}

	t.timeout = wholePageTimeout
	refusedBefore := t.refusals()
	parts, complete := t.loadInTab(s.visitor, plainPage, emptyCacheOf(s.router))
	if complete {
		return
	}
	time.Sleep(readingTime) // the logs are buffered
	e := evidence{
		site: t.site.b32, java: s.router == javaRouter, parts: parts, requested: map[string]bool{},
		log: logs(), refusals: t.refusals() - refusedBefore, leases: t.newestLeases(),
	}
	for _, p := range parts {
		_, e.requested[p.path] = t.site.origin.requested.Load(p.path)
	}
	t.recordCause(s, e)
}

// recordCause counts the cause of a failed page, and keeps the visitor's log of it.
func (t *trial) recordCause(s *station, e evidence) {
	found, request := e.cause()
	t.add(found.kind(s.router), 1)
	t.events.Printf("%s: %s: failed page: %s: %s", t.site.name, s.name, found, request)
	name := fmt.Sprintf("failed-%s-%s-%s", time.Now().UTC().Format("150405"), t.site.name, s.name)
	if err := os.WriteFile(filepath.Join(t.dir, name), []byte(e.log), 0o600); err != nil {
		t.tb.Error(err)
	}
}

// newestLeases returns the tunnel IDs in the site's LeaseSet that expires last at any floodfill.
func (t *trial) newestLeases() (ids []uint32) {
	hash := testkit.Must(i2p.ParseBase32(t.site.b32))
	var newest webconsole.LeaseSet
	for _, page := range t.readFloodfills() {
		if stored := page.LeaseSets[hash]; stored.Expires.After(newest.Expires) {
			newest = stored
		}
	}
	for _, lease := range newest.Leases {
		ids = append(ids, lease.TunnelID)
	}
	return ids
}

// readFloodfills returns the LeaseSets of each floodfill that responds.
func (w *testNetwork) readFloodfills() (pages []webconsole.Page) {
	ctx, cancel := context.WithTimeout(w.tb.Context(), pageTimeout)
	defer cancel()
	for _, hop := range w.relays {
		if !slices.Contains(w.floodfills, hop.router) {
			continue
		}
		var text strings.Builder
		if get(ctx, hop.localClient(), "http://"+hop.router.HTTPAddr()+"/?page=leasesets", &text) != nil {
			continue // churn has killed it
		}
		if page, err := webconsole.Parse(text.String(), time.UTC); err == nil {
			pages = append(pages, page)
		}
	}
	return pages
}

// refusals returns the number of streams that the site has refused.
func (t *trial) refusals() float64 {
	counters := t.metrics(t.site)
	return counters[refusals] + counters[sheds]
}
