package stock

import (
	"context"
	"fmt"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/streamservice"
	"github.com/onelease/onelease/test/testkit"
)

// TestSoakRouters tries all combinations of router kinds as a site's serving routers, its publisher
// and its visitor's router. It measures how long visitors wait: for the first page, while their
// serving router is drained or killed during a download, and when "onelease up" is restarted. Some
// visitors publish their LeaseSet, as SAM programs do, and others do not, like HTTP proxies.
// Meanwhile doctor checks the Java I2P routers twelve times.
//
// Each combination has two sites. The first serving router of one site is killed. That of the other
// site is drained, and then its "onelease up" is restarted. All visitors use the first serving
// router, because the second is drained until they have connected.
func TestSoakRouters(t *testing.T) {
	soakOnly(t)
	m := startMatrix(t)
	m.openVisits()
	m.ageSessions()
	for _, k := range m.kinds {
		m.drain(k)
	}
	m.restart()
	for _, k := range m.kinds {
		m.kill(k)
	}
	m.checkJavaDoctor()
	m.waiting.Wait()
	m.report()
}

// A matrix holds the routers, sites and visits of TestSoakRouters.
type matrix struct {
	*program
	t       *testing.T
	net     *i2pd.Network
	kinds   []*routerKind
	sites   []*matrixSite
	visits  []*visit
	waiting sync.WaitGroup // visitors that have not yet recovered
	began   time.Time
	loads   []float64 // load average after each step
}

// A routerKind is one version of i2pd or Java I2P, with a router for each task.
type routerKind struct {
	name                  string
	killed, steady, other stockRouter // serving routers
	publisher             stockRouter
	visitors              []*visitorSession
}

// routersEach is the number of routers of each kind. The last one hosts the visitors.
const routersEach = 5

// A visitorSession dials sites.
type visitorSession struct {
	on        *routerKind
	published bool
	dial      func(ctx context.Context, dest string) (net.Conn, error)
}

// A matrixSite has serving routers of one kind, and a publisher of the same or another kind.
type matrixSite struct {
	*site
	members, publisher *routerKind
	loses              bool // whether its first serving router is killed
}

func startMatrix(t *testing.T) *matrix {
	t.Helper()
	cfg := i2pd.Config{Version: i2pd.Newest, Floodfills: floodfills, Routers: floodfills + 2*routersEach, Versions: map[int]string{}}
	for i := floodfills; i < cfg.Routers; i++ {
		cfg.Killable = append(cfg.Killable, i)
		if i < floodfills+routersEach {
			cfg.Versions[i] = i2pd.Oldest
		}
	}
	m := &matrix{t: t, began: time.Now(), program: buildProgram(t), net: i2pd.Start(t, cfg)}
	for _, first := range []int{floodfills, floodfills + routersEach} {
		var routers []stockRouter
		for _, r := range m.net.Routers()[first : first+routersEach] {
			routers = append(routers, r)
		}
		visitorRouter := m.net.Router(first + routersEach - 1)
		k := m.addKind("i2pd "+visitorRouter.Version(), routers)
		for _, published := range []bool{true, false} {
			k.addVisitor(published, openStreams(t, visitorRouter, i2pd.StreamOptions{Unpublished: !published}).Dial)
		}
	}
	// These routers carry no transit tunnels. Otherwise killing one would affect more than the
	// sites that it serves.
	java := javai2p.Start(t, m.net, javai2p.Config{Routers: routersEach, Settings: "router.maxParticipatingTunnels=0\n"})
	var routers []stockRouter
	for _, r := range java {
		routers = append(routers, r)
	}
	k := m.addKind("Java I2P "+java[0].Version(), routers)
	for _, published := range []bool{true, false} {
		k.addVisitor(published, java[routersEach-1].OpenVisitor(t, javai2p.VisitorOptions{Published: published}).Dial)
	}
	m.startSites()
	return m
}

func (m *matrix) addKind(name string, r []stockRouter) *routerKind {
	k := &routerKind{name: name, killed: r[0], steady: r[1], other: r[2], publisher: r[3]}
	m.kinds = append(m.kinds, k)
	return k
}

func (k *routerKind) addVisitor(published bool, dial func(context.Context, string) (net.Conn, error)) {
	k.visitors = append(k.visitors, &visitorSession{k, published, dial})
}

// startSites starts the sites, which share one server, and waits until the published LeaseSets
// direct visitors to the first serving routers.
func (m *matrix) startSites() {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		m.t.Fatal(err)
	}
	var serving sync.WaitGroup
	serving.Go(func() { _ = streamservice.NewServer().Serve(ln) })
	m.t.Cleanup(func() {
		ln.Close()
		serving.Wait()
	})
	for _, members := range m.kinds {
		for _, publisher := range m.kinds {
			for _, loses := range []bool{true, false} {
				first, second := members.steady, members.other
				if loses {
					first, second = members.killed, members.steady
				}
				s := m.program.startSite(members.name+", published by "+publisher.name, "tcp://"+ln.Addr().String(),
					router{"first", first, "member"}, router{"second", second, "member"}, router{"publisher", publisher.publisher, "publisher"})
				m.t.Cleanup(s.kill)
				m.sites = append(m.sites, &matrixSite{s, members, publisher, loses})
			}
		}
	}
	m.forEachSite(func(s *matrixSite) error { return s.command("drain", "second") })
	for _, s := range m.sites {
		s.awaitPublished(m.net)
	}
	time.Sleep(publishTime)
}

// publishTime is how long the netDB may keep a LeaseSet from before a drain, since Java I2P
// publishes once a minute.
const publishTime = 65 * time.Second

// forEachSite calls do for each site, and retries until it succeeds.
func (m *matrix) forEachSite(do func(*matrixSite) error) {
	m.t.Helper()
	for _, s := range m.sites {
		if err := samclient.Until(m.t.Context(), 2*time.Minute, func() error { return do(s) }); err != nil {
			m.t.Fatal(err)
		}
	}
}

// command runs a onelease command on one of the site's routers.
func (s *site) command(name, router string) error {
	if r := s.program.run(name, router, "--dir="+s.dir); r.code != 0 {
		return fmt.Errorf("%s: onelease %s %s: exit code %d: %s", s.name, name, router, r.code, r.stderr)
	}
	return nil
}

// kill stops the site immediately, without resetting its streams.
func (s *site) kill() {
	if s.up.cmd.ProcessState == nil {
		s.up.cmd.Process.Kill()
		s.up.cmd.Wait()
	}
}

// openVisits makes each visitor load a page from each site. The visitors start at different sites,
// since a router accepts only one new session per 200 ms.
func (m *matrix) openVisits() {
	var opening sync.WaitGroup
	for _, k := range m.kinds {
		for _, by := range k.visitors {
			begin := 3 * len(m.visits) / len(m.sites)
			own := make([]*visit, len(m.sites))
			for i, s := range m.sites {
				own[i] = &visit{site: s, by: by}
			}
			m.visits = append(m.visits, own...)
			opening.Go(func() {
				for i := range own {
					v := own[(begin+i)%len(own)]
					opening.Go(func() { v.page = v.await(m.t.Context(), time.Now()) })
					time.Sleep(startInterval)
				}
			})
		}
	}
	opening.Wait()
	m.logProgress("first pages loaded")
}

// ageSessions keeps all visitors active until their sessions are old enough to be taken over.
func (m *matrix) ageSessions() {
	for _, v := range m.visits {
		v.keepAlive(m.t.Context())
	}
	time.Sleep(ageTime / 2)
	m.forEachSite(func(s *matrixSite) error { return s.command("undrain", "second") })
	time.Sleep(ageTime / 2)
	m.logProgress("sessions aged")
}

// visitsTo returns the visits to sites with serving routers of kind k. lose selects the sites that
// lose a router, or those that do not.
func (m *matrix) visitsTo(k *routerKind, lose bool) (found []*visit) {
	for _, v := range m.visits {
		if v.site.members == k && v.site.loses == lose {
			found = append(found, v)
		}
	}
	return found
}

// The transfers that run while a serving router is drained (eighteen at a time) or killed (nine at
// a time).
var (
	drainTransfer = streamservice.Transfer{Size: 4 << 20, Rate: 150_000, Seed: 1}
	killTransfer  = streamservice.Transfer{Size: 20 << 20, Rate: 300_000, Seed: 2}
)

// transferTimeout is how long a transfer may take. The test moves on to its next step after
// transferWait, while the transfer continues.
const (
	transferTimeout = 5 * time.Minute
	transferWait    = 80 * time.Second
)

// drain drains the first serving router of the sites that do not lose one, while all visitors
// download.
func (m *matrix) drain(k *routerKind) {
	visits := m.visitsTo(k, false)
	m.duringDownloads(visits, drainTransfer, func() {
		for _, s := range m.sites {
			if s.members == k && !s.loses {
				if err := s.command("drain", "first"); err != nil {
					m.t.Error(err)
				}
			}
		}
	}, func(v *visit) *time.Duration { return &v.drained })
	for _, v := range visits {
		v.keepAlive(m.t.Context())
	}
	m.logProgress("serving routers on " + k.name + " drained")
}

// kill kills the first serving router of the other sites. Visitors with a published LeaseSet
// download meanwhile. The others have to open new streams.
func (m *matrix) kill(k *routerKind) {
	var published, proxies []*visit
	for _, v := range m.visitsTo(k, true) {
		if v.by.published {
			published = append(published, v)
		} else {
			proxies = append(proxies, v)
		}
	}
	m.duringDownloads(published, killTransfer, func() {
		for _, v := range proxies {
			v.stopKeepAlive()
		}
		k.killed.Kill()
		for _, v := range proxies {
			killed := time.Now()
			m.waiting.Go(func() { v.killed = v.await(m.t.Context(), killed) })
		}
	}, func(v *visit) *time.Duration { return &v.killed })
	m.logProgress("serving routers on " + k.name + " killed")
}

// duringDownloads starts a download for each visit, calls act when all are a quarter done, and
// records each download's longest pause after that. A failed download records no pause.
func (m *matrix) duringDownloads(visits []*visit, t streamservice.Transfer, act func(), pause func(*visit) *time.Duration) {
	m.t.Helper()
	meters := make([]streamservice.Meter, len(visits))
	var loading sync.WaitGroup
	for i, v := range visits {
		v.stopKeepAlive()
		m.waiting.Add(1)
		loading.Go(func() {
			defer m.waiting.Done()
			if err := v.get(m.t.Context(), t, &meters[i], transferTimeout); err != nil {
				m.t.Logf("%v: download failed: %v: %v", v, meters[i].Report(), err)
				return
			}
			*pause(v) = max(meters[i].Report().Gap, time.Millisecond)
		})
	}
	testkit.Within(m.t, time.Minute, "each download is a quarter done", func() bool {
		for i := range meters {
			if meters[i].Bytes() < t.Size/4 {
				return false
			}
		}
		return true
	})
	for i := range meters {
		meters[i].Mark()
	}
	act()
	finished := make(chan struct{})
	go func() {
		loading.Wait()
		close(finished)
	}()
	select {
	case <-finished:
	case <-time.After(transferWait):
	}
}

// restart restarts "onelease up" for all sites that do not lose a router.
func (m *matrix) restart() {
	began := map[*matrixSite]time.Time{}
	for _, v := range m.visits {
		if !v.site.loses {
			v.stopKeepAlive()
		}
	}
	for _, s := range m.sites {
		if s.loses {
			continue
		}
		if err := s.command("undrain", "first"); err != nil {
			m.t.Error(err)
		}
		began[s] = time.Now()
		s.up.cmd.Process.Signal(syscall.SIGTERM)
	}
	for s := range began {
		if err := s.up.cmd.Wait(); err != nil {
			m.t.Logf("%s: exit after SIGTERM: %v", s.name, err) // its last streams were reset
		}
		s.up = m.program.start(s.args...)
		m.t.Cleanup(s.kill)
	}
	for _, v := range m.visits {
		if !v.site.loses {
			m.waiting.Go(func() { v.restarted = v.await(m.t.Context(), began[v.site]) })
		}
	}
	m.logProgress("sites restarted")
}

// checkJavaDoctor runs doctor on the remaining Java I2P routers, in three concurrent loops. Every
// second run uses a key that another site is serving.
func (m *matrix) checkJavaDoctor() {
	k := m.kinds[len(m.kinds)-1]
	routers := []router{{"a", k.steady, "member"}, {"b", k.other, "member"}, {"c", k.publisher, "publisher"}}
	var checking sync.WaitGroup
	for range 3 {
		checking.Go(func() {
			for try := range 4 {
				elsewhere := m.sites[1].site
				if try%2 == 0 {
					elsewhere = nil
				}
				m.t.Logf("doctor checked three routers of %s in %.1f s", k.name, checkJavaDoctor(m.program, routers, elsewhere).Seconds())
			}
		})
	}
	checking.Wait()
}
