//go:build linux

package wan

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/javai2p"
)

const (
	// startInterval spreads the starts of a wave's sites, which would otherwise compete for the CPU.
	startInterval = 1500 * ms
	// trackInterval likewise spreads their disturbances, around which most requests are sent.
	trackInterval = 6 * time.Second
	// startPatience is how long visitors wait for a site that starts.
	startPatience = 4 * time.Minute
	// settleTime is how long a site runs after its first page before visitors arrive.
	settleTime = 20 * time.Second
)

// javaPrefix begins the names of the guests on Java I2P.
const javaPrefix = "Java "

// A wave is a network in which several tracks run side by side.
type wave struct {
	*testNetwork
	report *report
	scouts []*visitor
	crowds [maxSteps]crowd // by step; all tracks share them
}

// A subject is the running site of a track.
type subject struct {
	track
	site    *site
	control *site // a server tunnel on the last member's edge
	members []*member
	victim  *member // the member that a harsh step has hit, or nil
}

// runWave measures the tracks, and adds their results to the report.
func runWave(network *testNetwork, tracks []track, r *report) {
	w := &wave{testNetwork: network, report: r, scouts: network.newProxies("scout", 2)}
	var long, brief []*subject
	steps := 0
	for i, t := range tracks {
		s := w.newSubject(fmt.Sprint(t.layout.name, i), t)
		if t.steps[0].scope == atStart {
			brief = append(brief, s)
		} else {
			long, steps = append(long, s), max(steps, len(t.steps))
		}
	}
	w.startCrowds(steps)
	each(long, func(i int, s *subject) {
		time.Sleep(time.Duration(i) * startInterval)
		w.measureStart(s, coldStart)
	})
	origin := time.Now().Add(settleTime)
	stopWatching := r.watchLoad(w.net)
	defer stopWatching()
	var all sync.WaitGroup
	defer all.Wait()
	// The brief tracks use the time in which the others wait for their idle visitors.
	for i, s := range brief {
		all.Go(func() {
			time.Sleep(time.Duration(i) * 10 * time.Second)
			w.measureStart(s, s.steps[0])
			s.stop()
		})
	}
	for i, s := range long {
		if s.steps[0].scope != networkWide {
			origin = origin.Add(trackInterval)
		}
		begins := s.begins()
		for step, begin := range begins {
			v := &visit{wave: w, subject: s, disturbance: s.steps[step], crowd: w.crowds[step], origin: origin, begin: origin.Add(begin)}
			v.injects = v.disturbance.scope != networkWide || i == 0
			v.until = v.begin.Add(v.disturbance.lasts + *followFlag)
			if step+1 < len(begins) {
				v.until = origin.Add(begins[step+1] - lead/2)
			}
			all.Go(v.run)
		}
	}
}

// startCrowds starts the visitors for n steps.
func (w *wave) startCrowds(n int) {
	if n == 0 {
		return
	}
	proxies, java := w.newProxies("i2pd", n*len(habits)), w.newJavaRouter()
	for step := range n {
		w.crowds[step] = make(crowd, 2*len(habits))
		each(habits, func(i int, h habit) {
			client := java.OpenVisitor(w.tb, javai2p.VisitorOptions{}).HTTPClient()
			w.crowds[step][2*i] = guest{&visitor{name: "i2pd " + h.name, client: proxies[step*len(habits)+i].client}, h}
			w.crowds[step][2*i+1] = guest{&visitor{name: javaPrefix + h.name, client: client}, h}
		})
	}
	if w.tb.Failed() {
		w.tb.FailNow()
	}
}

func (w *wave) newSubject(name string, t track) *subject {
	s := &subject{track: t, site: w.newSiteOfKind(name, t.layout.kind, w.program)}
	needsClock := slices.ContainsFunc(t.steps, func(d *disturbance) bool { return d.clock })
	for _, n := range s.site.routers {
		s.members = append(s.members, w.newMember(s.site, n, needsClock))
	}
	last := s.members[len(s.members)-1]
	if !s.site.alone && !s.site.cluster {
		go http.Serve(w.listen(last.host, originAddr), &s.site.origin)
	}
	keys, err := i2p.GenerateKeys()
	w.check(err)
	w.write(last.edge.String()+"/site.dat", keys.Bytes())
	w.write(last.edge.String()+"/tunnels.conf", []byte(serverTunnel))
	s.control = &site{name: name + "-control", b32: keys.Destination.Base32()}
	for _, d := range t.steps {
		w.events.Printf("%s: planned: %s", name, d.name)
	}
	return s
}

// newMember hides the node's edge. Otherwise most tunnels of so small a network would pass through
// edges, and each disturbance would affect the visitors and all other sites.
func (w *wave) newMember(s *site, n *node, needsClock bool) *member {
	// These are i2pd's defaults, by which it learns its address and the time from its peers.
	m := &member{node: n, edgeArgs: []string{"--nat", "--nettime.frompeers=true"}}
	w.check(n.edge.router.Hide())
	for _, other := range append([]*node{s.server}, s.routers...) {
		if other != n {
			m.peers = append(m.peers, other.host)
		}
	}
	var env []string
	n.edge.launch = func() error { return n.edge.router.StartWith(env, m.edgeArgs...) }
	if !needsClock {
		return m
	}
	m.clock = &machineClock{onelease: n, file: w.path(n.String() + "/clock")}
	w.check(m.clock.set(0))
	env = m.clock.edgeEnv()
	launch := n.launch
	n.launch = func() error { return errors.Join(launch(), m.clock.apply()) }
	go m.clock.stamp(w.tb.Context(), filepath.Join(n.edge.router.Dir(), "router.info"))
	return m
}

// disturb injects a disturbance into the given members, and returns when it has ended.
func (w *wave) disturb(s *subject, d *disturbance, members []*member) {
	var turn sync.Mutex
	each(members, func(_ int, m *member) {
		if d.inTurn {
			turn.Lock()
			defer turn.Unlock()
		}
		w.events.Printf("%s: %s begins on %s", s.site.name, d.name, m)
		if err := d.inject(&incident{member: m, network: w.testNetwork, site: s.site, lasts: d.lasts}); err != nil {
			w.tb.Errorf("%s on %s: %v", d.name, m, err)
			w.report.invalidate(cellKey{s.layout.name, d.name})
		}
		w.events.Printf("%s: %s ends on %s", s.site.name, d.name, m)
	})
}

// chooseVictims returns the members that a step disturbs. Of three it takes the busiest, which in a
// cluster holds the visitors' sessions. After a harsh step it keeps that member, because idle visitors
// would otherwise lose their leases on two.
func (s *subject) chooseVictims(d *disturbance) []*member {
	switch {
	case d.scope == networkWide:
		return s.members[:1]
	case !s.layout.redundant:
		return s.members
	case d.scope == atStart:
		return s.members[len(s.members)-1:]
	case s.victim != nil:
		return []*member{s.victim}
	}
	busiest := s.members[slices.Index(s.site.routers, s.site.busiestRouter(10*time.Second))]
	if d.scope == harsh {
		s.victim = busiest
	}
	return []*member{busiest}
}

// measureStart starts a site together with its edges, and measures the time to the first page.
func (w *wave) measureStart(s *subject, d *disturbance) {
	w.disturb(s, d, s.chooseVictims(d))
	ctx, cancel := context.WithTimeout(w.tb.Context(), startPatience)
	defer cancel()
	begin := time.Now()
	var result outcome
	var both sync.WaitGroup
	both.Go(func() { result.Site.add("scout", w.awaitPage(ctx, w.scouts[0], s.site, begin)) })
	both.Go(func() { result.Control.add("scout", w.awaitPage(ctx, w.scouts[1], s.control, begin)) })
	if err := w.startSite(ctx, s.site); err != nil {
		w.events.Printf("%s: %v", s.site.name, err) // the site then counts as never served
	}
	both.Wait()
	w.record(s, d, result)
}

func (w *wave) record(s *subject, d *disturbance, result outcome) {
	w.events.Printf("%s: result of %s: %v", s.site.name, d.name, result)
	key := cellKey{s.layout.name, d.name}
	w.report.add(key, result)
	for _, m := range s.members {
		if err := m.edge.Crash(); err != nil {
			w.tb.Errorf("%s exited: %v", m.edge, err)
			w.report.invalidate(key)
		}
		if m.Crash() != nil { // reported when the wave ends
			w.report.invalidate(key)
		}
	}
}

func (s *subject) stop() {
	for _, n := range append([]*node{s.site.server}, s.site.routers...) {
		if n.Crash() == nil { // a crash is reported when the wave ends
			n.Kill()
		}
		if n.edge != nil {
			n.edge.Kill()
		}
	}
}
