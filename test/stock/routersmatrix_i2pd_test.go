package stock

import (
	"context"
	"fmt"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/javai2p"
	"github.com/onelease/onelease/test/streamservice"
)

// TestSoakRouters has each kind of router be a site's members, its publisher and its visitor's
// router, in all combinations, and measures how long visitors wait: for the first page, while their
// member is drained or killed in the midst of a download, and when "onelease up" is restarted. Some
// visitors have their LeaseSet in the netDB, as SAM programs do, others have not, as HTTP proxies.
// Doctor judges routers of Java I2P twelve times meanwhile.
//
// Each combination has two sites. The first member of one is killed. That of the other is drained,
// and then its "onelease up" is restarted. All visitors are on the first member, since the second
// is drained until they are there.
func TestSoakRouters(t *testing.T) {
	soakOnly(t)
	m := startMatrix(t)
	m.openVisits()
	m.growOld()
	for _, k := range m.kinds {
		m.drain(k)
	}
	m.restart()
	for _, k := range m.kinds {
		m.kill(k)
	}
	m.judgeJava()
	m.waiting.Wait()
	m.report()
}

// A matrix is the routers, sites and visits of TestSoakRouters.
type matrix struct {
	*program
	t       *testing.T
	net     *i2pd.Network
	kinds   []*routerKind
	sites   []*matrixSite
	visits  []*visit
	waiting sync.WaitGroup // for those who are not served again yet
	began   time.Time
	loads   []float64 // averages, after each step
}

// A routerKind is one version of i2pd or Java I2P, with a router for each task.
type routerKind struct {
	name                  string
	killed, steady, other stock // members
	publisher             stock
	visitors              []*visitorSession
}

// routersEach is how many a kind has: the last is the visitors'.
const routersEach = 5

// A visitorSession dials sites.
type visitorSession struct {
	on        *routerKind
	published bool
	dial      func(ctx context.Context, dest string) (net.Conn, error)
}

// A matrixSite has members of one kind, and a publisher of one.
type matrixSite struct {
	*site
	members, publisher *routerKind
	loses              bool // its first member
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
		var routers []stock
		for _, r := range m.net.Routers()[first : first+routersEach] {
			routers = append(routers, r)
		}
		of := m.net.Router(first + routersEach - 1)
		k := m.addKind("i2pd "+of.Version(), routers)
		for _, published := range []bool{true, false} {
			k.addVisitor(published, openStreams(t, of, i2pd.StreamOptions{Unpublished: !published}).Dial)
		}
	}
	// They carry nobody else's tunnels, or a loss would be that of more than a member.
	java := javai2p.Start(t, m.net, javai2p.Config{Routers: routersEach, Settings: "router.maxParticipatingTunnels=0\n"})
	var routers []stock
	for _, r := range java {
		routers = append(routers, r)
	}
	k := m.addKind("Java I2P "+java[0].Version(), routers)
	for _, published := range []bool{true, false} {
		k.addVisitor(published, java[routersEach-1].OpenVisitor(t, javai2p.VisitorOptions{Published: published}).Dial)
	}
	m.putUpAll()
	return m
}

func (m *matrix) addKind(name string, r []stock) *routerKind {
	k := &routerKind{name: name, killed: r[0], steady: r[1], other: r[2], publisher: r[3]}
	m.kinds = append(m.kinds, k)
	return k
}

func (k *routerKind) addVisitor(published bool, dial func(context.Context, string) (net.Conn, error)) {
	k.visitors = append(k.visitors, &visitorSession{k, published, dial})
}

// putUpAll starts the sites, before one server for all, and waits until what is published sends
// visitors to the first members.
func (m *matrix) putUpAll() {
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
				s := m.program.putUp(members.name+", published by "+publisher.name, "tcp://"+ln.Addr().String(),
					router{"first", first, "member"}, router{"second", second, "member"}, router{"publisher", publisher.publisher, "publisher"})
				m.t.Cleanup(s.kill)
				m.sites = append(m.sites, &matrixSite{s, members, publisher, loses})
			}
		}
	}
	m.each(func(s *matrixSite) error { return s.ask("drain", "second") })
	for _, s := range m.sites {
		s.awaitPublished(m.net)
	}
	time.Sleep(publishTime)
}

// publishTime is how long the netDB may have a LeaseSet from before a drain: Java I2P publishes
// once a minute.
const publishTime = 65 * time.Second

// each does something with each site, until it works.
func (m *matrix) each(do func(*matrixSite) error) {
	m.t.Helper()
	for _, s := range m.sites {
		if err := samclient.Until(m.t.Context(), 2*time.Minute, func() error { return do(s) }); err != nil {
			m.t.Fatal(err)
		}
	}
}

// ask runs a command about a router of the site.
func (s *site) ask(command, router string) error {
	if r := s.program.run(command, router, "--dir="+s.dir); r.code != 0 {
		return fmt.Errorf("%s: onelease %s %s: exit code %d: %s", s.name, command, router, r.code, r.said)
	}
	return nil
}

// kill ends the site at once: of streams that were lost nobody has to hear.
func (s *site) kill() {
	if s.up.cmd.ProcessState == nil {
		s.up.cmd.Process.Kill()
		s.up.cmd.Wait()
	}
}

// openVisits has each visitor load a page of each site. They begin at different sites, since a
// router takes in one new session in 200 ms.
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
					time.Sleep(startEvery) // see there
				}
			})
		}
	}
	opening.Wait()
	m.note("first pages loaded")
}

// growOld has all visitors talk until their sessions are old enough to be taken over.
func (m *matrix) growOld() {
	for _, v := range m.visits {
		v.talk(m.t.Context())
	}
	time.Sleep(ageTime / 2)
	m.each(func(s *matrixSite) error { return s.ask("undrain", "second") })
	time.Sleep(ageTime / 2)
	m.note("sessions grown old")
}

// of are the visits to sites with members of that kind that lose one, or do not.
func (m *matrix) of(k *routerKind, lose bool) (found []*visit) {
	for _, v := range m.visits {
		if v.site.members == k && v.site.loses == lose {
			found = append(found, v)
		}
	}
	return found
}

// Transfers while something happens to a member: eighteen in a drain, nine in a loss.
var (
	drainTransfer = streamservice.Transfer{Size: 4 << 20, Rate: 150_000, Seed: 1}
	killTransfer  = streamservice.Transfer{Size: 20 << 20, Rate: 300_000, Seed: 2}
)

// transferTime is how long a transfer may take. Nobody but its visitor waits longer than
// transferWait.
const (
	transferTime = 5 * time.Minute
	transferWait = 80 * time.Second
)

// drain drains the first member of the sites that lose none, while all visitors download.
func (m *matrix) drain(k *routerKind) {
	visits := m.of(k, false)
	m.duringDownloads(visits, drainTransfer, func() {
		for _, s := range m.sites {
			if s.members == k && !s.loses {
				if err := s.ask("drain", "first"); err != nil {
					m.t.Error(err)
				}
			}
		}
	}, func(v *visit) *time.Duration { return &v.drained })
	for _, v := range visits {
		v.talk(m.t.Context())
	}
	m.note("members on " + k.name + " drained")
}

// kill kills the first member of the others. Visitors whose LeaseSet is in the netDB download
// meanwhile; the others have to begin anew.
func (m *matrix) kill(k *routerKind) {
	var published, proxies []*visit
	for _, v := range m.of(k, true) {
		if v.by.published {
			published = append(published, v)
		} else {
			proxies = append(proxies, v)
		}
	}
	m.duringDownloads(published, killTransfer, func() {
		for _, v := range proxies {
			v.rest()
		}
		k.killed.Kill()
		for _, v := range proxies {
			killed := time.Now()
			m.waiting.Go(func() { v.killed = v.await(m.t.Context(), killed) })
		}
	}, func(v *visit) *time.Duration { return &v.killed })
	m.note("members on " + k.name + " killed")
}

// duringDownloads has visitors download, acts when all have a quarter, and notes the longest pause of each
// since. Of one that fails there is none.
func (m *matrix) duringDownloads(visits []*visit, t streamservice.Transfer, act func(), pause func(*visit) *time.Duration) {
	m.t.Helper()
	meters := make([]streamservice.Meter, len(visits))
	var loading sync.WaitGroup
	for i, v := range visits {
		v.rest()
		m.waiting.Add(1)
		loading.Go(func() {
			defer m.waiting.Done()
			if err := v.get(m.t.Context(), t, &meters[i], transferTime); err != nil {
				m.t.Logf("%v: a download ended: %v: %v", v, meters[i].Report(), err)
				return
			}
			*pause(v) = max(meters[i].Report().Gap, time.Millisecond)
		})
	}
	testkit.Within(m.t, time.Minute, "a quarter of each download", func() bool {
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
	ended := make(chan struct{})
	go func() {
		loading.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(transferWait):
	}
}

// restart restarts "onelease up" of all sites that lose no member.
func (m *matrix) restart() {
	began := map[*matrixSite]time.Time{}
	for _, v := range m.visits {
		if !v.site.loses {
			v.rest()
		}
	}
	for _, s := range m.sites {
		if s.loses {
			continue
		}
		if err := s.ask("undrain", "first"); err != nil {
			m.t.Error(err)
		}
		began[s] = time.Now()
		s.up.cmd.Process.Signal(syscall.SIGTERM)
	}
	for s := range began {
		if err := s.up.cmd.Wait(); err != nil {
			m.t.Logf("%s, told to end: %v", s.name, err) // its last streams were cut
		}
		s.up = m.program.start(s.args...)
		m.t.Cleanup(s.kill)
	}
	for _, v := range m.visits {
		if !v.site.loses {
			m.waiting.Go(func() { v.restarted = v.await(m.t.Context(), began[v.site]) })
		}
	}
	m.note("sites restarted")
}

// judgeJava has doctor judge the routers of Java I2P that are left, three times at once. Every
// second time another site has the key.
func (m *matrix) judgeJava() {
	k := m.kinds[len(m.kinds)-1]
	routers := []router{{"a", k.steady, "member"}, {"b", k.other, "member"}, {"c", k.publisher, "publisher"}}
	var judging sync.WaitGroup
	for range 3 {
		judging.Go(func() {
			for try := range 4 {
				elsewhere := m.sites[1].site
				if try%2 == 0 {
					elsewhere = nil
				}
				m.t.Logf("doctor judged three routers of %s in %.1f s", k.name, judgeJava(m.program, routers, elsewhere).Seconds())
			}
		})
	}
	judging.Wait()
}
