package node_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/datagram"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/app/tally"
)

// A survival is streams over members of which one is lost every lossEvery and
// comes back after downTime, on links that lose and reorder.
type survival struct {
	members, remotes, perRemote int
	losses                      time.Duration // how long members are lost
	every                       time.Duration // between the chunks of a stream
	seed                        uint64
}

const (
	lossEvery = 10 * time.Second
	downTime  = 25 * time.Second
	// settleTime is how long streams that are stranded at the end may take: a
	// session must be 120 s old, some hellos and answers are lost, so they are said
	// for five minutes, and then what waited is sent.
	settleTime = 7 * time.Minute
	// resendTime is how long a stream that came to a member may take to send
	// again, with hellos and resends 8 s apart.
	resendTime = 16 * time.Second
)

// survivalLink is what lies between routers.
var survivalLink = simnet.Link{Latency: 40 * time.Millisecond, Jitter: 20 * time.Millisecond, Loss: 0.05, Reorder: 0.05}

// TestSurvival: no byte is wrong, and no stream breaks that had a way to
// survive, though sessions are always young: a stream that was moved to a
// member waits, if that is lost too, until the session is two minutes old.
// So all downloads have a way, and uploads from i2pd 2.45.1, whose clients
// wait for 280 s; those from 2.58 give up after 82 s and are not among them.
// Those without a way are streams of a remote whose LeaseSet was not in the netDB
// while it was stranded; one that its router had given a session that no other
// can take the place of (Remote.StuckStreams); and one whose next two members
// were each lost within resendTime after it had come to them, or before: nothing was
// sent again, and each time it then had to wait two minutes, the last time for
// longer than it lived.
//
// ONELEASE_SOAK=1 has a thousand streams for an hour, ONELEASE_SEED=2 other chances.
func TestSurvival(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	s := survival{members: 6, remotes: 16, perRemote: 3, losses: 3 * time.Minute, every: time.Second}
	if soak() {
		s = survival{members: 8, remotes: 200, perRemote: 5, losses: time.Hour, every: 4 * time.Second}
	}
	s.seed = survivalSeed(t)
	inWorld(t, simnet.Config{Seed: s.seed}, simnet.I2PD245, func(w *world) { s.run(w) })
}

// survivalSeed is ONELEASE_SEED, or 1. Two runs with one seed still differ, as
// goroutines do not take turns in the same order.
func survivalSeed(t *testing.T) uint64 {
	text := os.Getenv("ONELEASE_SEED")
	if text == "" {
		return 1
	}
	seed, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("ONELEASE_SEED is to be a number: %v", err)
	}
	return seed
}

func (s survival) run(w *world) {
	runs := &streamRuns{w: w}
	defer w.start(s.config(w, runs))()
	s.untilListed(w)
	s.begin(w, runs)
	w.network.SetLink(survivalLink)
	began := time.Now()
	ways := newWays(w)
	s.lose(w, ways)
	losses := time.Since(began)
	runs.finishSurvivors(ways, settleTime)
	stalls := runs.stalls(began)
	w.t.Logf("%d streams, %v of losses, stalls: p50 %v, p90 %v, max %v; %+v", len(stalls), losses,
		stalls[len(stalls)/2], stalls[len(stalls)*9/10], stalls[len(stalls)-1], w.node.Host().Stats())
}

func (s survival) untilListed(w *world) {
	w.t.Helper()
	w.until(2*time.Minute, "all members are in the netDB", func() bool {
		for _, name := range s.names() {
			if w.lists(name) == 0 {
				return false
			}
		}
		return true
	})
}

func (s survival) names() []string {
	var names []string
	for i := range s.members {
		names = append(names, fmt.Sprintf("m%d", i))
	}
	return names
}

func (s survival) config(w *world, runs *streamRuns) onelease.Config {
	cfg := w.config()
	cfg.Service = runs
	cfg.Policy.Tunnels = i2p.MaxLeases / s.members
	cfg.Routers = cfg.Routers[2:]
	for i, name := range s.names() {
		profile := simnet.I2PD245
		if i%2 == 1 {
			profile = simnet.I2PD258
		}
		r := w.network.NewRouter(simnet.RouterConfig{Name: name, Profile: profile})
		cfg.Routers = append(cfg.Routers, onelease.Router{
			Name: name, Dial: r.DialI2CP, Member: true, DontPublish: quirkOf(profile),
		})
	}
	return cfg
}

// begin has all streams begin, and waits until they have.
func (s survival) begin(w *world, runs *streamRuns) {
	profiles := []simnet.Profile{simnet.I2PD245, simnet.I2PD258}
	for i := range s.remotes {
		w.addStreamRemotes(1, profiles[i%2], true)
	}
	chunks := int(s.losses / s.every)
	for i, remote := range w.remotes {
		for k := range s.perRemote {
			upload := i%2 == 0 && k%2 == 1
			delay := askersApart*time.Duration(i) + time.Second*time.Duration(k)
			runs.add(remote, upload, delay, chunks, s.every)
		}
	}
	w.until(5*time.Minute, "all streams have begun", func() bool {
		for _, r := range runs.all() {
			if r.heard() == 0 {
				return false
			}
		}
		return true
	})
}

// lose has members lost in turn by chance, half of them killed and half hung.
func (s survival) lose(w *world, ways *ways) {
	rng := rand.New(rand.NewPCG(s.seed, 1))
	back := map[string]time.Time{} // when one that is lost is back and of use
	names := s.names()
	for began := time.Now(); time.Since(began) < s.losses; ways.watch(lossEvery) {
		name := names[rng.IntN(len(names))]
		for time.Now().Before(back[name]) {
			name = names[rng.IntN(len(names))]
		}
		back[name] = time.Now().Add(2 * downTime)
		router := w.network.Router(name)
		if rng.IntN(2) == 0 {
			router.Kill()
			time.AfterFunc(downTime, router.Restart)
		} else {
			router.Freeze()
			time.AfterFunc(downTime, router.Thaw)
		}
	}
	time.Sleep(downTime)
}

// finishSurvivors is finish for streams of which some may have had no way on. An
// upload of which all has come, and the end, is whole, though its remote may
// still wait for our end: when that and the member are lost in the same moment, it is
// not sent for longer than 15 s (i2p/streaming, closedGiveUp). i2pd does not wait for
// it: it has no half-closed streams.
func (s *streamRuns) finishSurvivors(ways *ways, limit time.Duration) {
	t, began := s.w.t, time.Now()
	for !s.ended() && time.Since(began) < limit {
		ways.watch(time.Second)
	}
	unreachable, broken := 0, 0
	for _, r := range s.all() {
		done, wrong, err := r.state()
		switch {
		case wrong:
			t.Errorf("stream %d: wrong bytes", r.number)
		case done, r.whole():
		case ways.had(r):
			broken++
			t.Logf("stream %d, upload %v, of %s, last heard of %v ago, broke: %v",
				r.number, r.upload, r.remote.Router().Profile().Name, time.Since(r.last()).Round(time.Second), err)
		default:
			unreachable++
		}
	}
	t.Logf("%d streams, %d had no way on, %d broke that had one", len(s.all()), unreachable, broken)
	if broken > 0 {
		t.Errorf("%d streams broke that had a way to survive", broken)
	}
}

// TestSurvivalOfTwoBackends is TestSurvival with each remote's streams on two
// backends: the second comes when the first has some of each, and gets the rest.
func TestSurvivalOfTwoBackends(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	s := survival{members: 6, remotes: 16, perRemote: 2, losses: 3 * time.Minute, every: time.Second}
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD245, func(w *world) {
		runs := &streamRuns{w: w}
		cfg := s.config(w, runs)
		cfg.Service, cfg.Backends = nil, []onelease.Backend{{Name: webOne, Service: runs.on(webOne)}}
		defer w.start(cfg)()
		s.untilListed(w)
		s.begin(w, runs)
		w.node.Backend(webOne).SetWeight(0)
		if err := w.node.AddBackend(onelease.Backend{Name: webTwo, Service: runs.on(webTwo)}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		before := len(runs.all())
		for i, remote := range w.remotes { // no uploads: see TestSurvival
			runs.add(remote, false, askersApart*time.Duration(i), int(s.losses/s.every), s.every)
		}
		newer := runs.all()[before:]
		runs.untilServed(newer)
		if n := len(by(webTwo, newer)); n != len(newer) {
			t.Fatalf("the second backend has %d of %d streams", n, len(newer))
		}
		w.network.SetLink(survivalLink)
		ways := newWays(w)
		s.lose(w, ways)
		runs.finishSurvivors(ways, settleTime)
	})
}

const refuge = "refuge"

// TestRefuge loses a member whose remotes no hello can reach, since they publish
// no LeaseSet, and has all begin a new stream every few seconds. Without a refuge
// those of the lost member wait for as long as their routers keep its session.
func TestRefuge(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	for _, profile := range []simnet.Profile{simnet.I2PD245, simnet.I2PD258} {
		for _, with := range []bool{false, true} {
			name := profile.Name + map[bool]string{false: " without", true: " with"}[with]
			t.Run(name, func(t *testing.T) {
				inWorld(t, simnet.Config{Seed: 1}, profile, func(w *world) {
					slowest := w.slowestAfterLoss(with)
					t.Logf("the last new stream worked after %v", slowest)
					// One is begun every 5 s: the last that may work is of 30 s after the loss.
					if with != (slowest < 31*time.Second) {
						t.Errorf("the last new stream worked after %v", slowest)
					}
				})
			})
		}
	}
}

// slowestAfterLoss is how long the last remote had no new stream that worked.
func (w *world) slowestAfterLoss(withRefuge bool) time.Duration {
	s := &streamRuns{w: w}
	defer w.start(w.configWith(s, withRefuge))()
	w.untilPublished(memberA, memberB)
	w.addStreamRemotes(6, w.profile, false)
	for i, remote := range w.remotes {
		s.add(remote, false, askersApart*time.Duration(i), 10, 100*time.Millisecond)
	}
	s.finish(time.Minute)
	if w.remotesOf(memberA) == 0 {
		w.t.Fatal("nobody is at the member that is to be lost")
	}
	lost := time.Now()
	w.network.Router(memberA).Kill()
	for _, remote := range w.remotes {
		w.askers.Go(func() {
			for ; w.ctx.Err() == nil; time.Sleep(5 * time.Second) {
				s.add(remote, false, 0, 1, 0)
			}
		})
	}
	return w.until(3*time.Minute, "all have a new stream", func() bool { return s.servedSince(lost) == len(w.remotes) })
}

// servedSince is how many remotes had a whole stream that began since then.
func (s *streamRuns) servedSince(since time.Time) int {
	served := map[*simnet.Remote]bool{}
	for _, r := range s.all() {
		if done, _, _ := r.state(); done && r.begin().After(since) {
			served[r.remote] = true
		}
	}
	return len(served)
}

// begin is when the stream began.
func (r *streamRun) begin() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.began
}

// TestNodeRestarts starts a node on its directory again and again: each time its
// LeaseSets are newer than all before, by a new term of the state that the directory
// has, and remotes are answered.
func TestNodeRestarts(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD258, func(w *world) {
		cfg := w.config()
		for i := range cfg.Routers {
			cfg.Routers[i].Dir = filepath.Join(cfg.Dir, cfg.Routers[i].Name)
			cfg.Routers[i].DontPublish = quirkOf(w.profile)
		}
		w.addRemotes(4)
		var published time.Time
		var before frontend.Status
		for range 3 {
			began := time.Now()
			stop := w.start(cfg)
			w.until(2*time.Minute, "a newer LeaseSet is in the netDB", func() bool {
				ls := w.leaseSet()
				return ls != nil && !ls.Published.Before(began.Truncate(time.Second)) && w.lists(memberA) == 3 && w.lists(memberB) == 3
			})
			if at := w.leaseSet().Published; !at.After(published) {
				t.Errorf("published at %v, after %v", at, published)
			}
			published = w.leaseSet().Published
			now := w.node.Frontend(memberA).Status()
			if before.Term > 0 && (now.Generation != before.Generation || now.Term <= before.Term) {
				t.Errorf("generation %d, term %d, after %d and %d", now.Generation, now.Term, before.Generation, before.Term)
			}
			before = now
			finish := w.asking(200 * time.Millisecond)
			w.untilAnswered(3 * time.Minute)
			finish()
			stop()
		}
	})
}

// TestReturningVisitors has visitors load a page, read it for half a minute to
// three, and load another. Between, their member's LeaseSet runs out, and must
// not before their router would begin a new session.
func TestReturningVisitors(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	for _, profile := range []simnet.Profile{simnet.I2PD245, simnet.I2PD258} {
		for _, with := range []bool{false, true} {
			if !soak() && with != (profile.Name == simnet.I2PD258.Name) {
				continue
			}
			name := profile.Name + map[bool]string{false: "", true: " with a refuge"}[with]
			t.Run(name, func(t *testing.T) {
				inWorld(t, simnet.Config{Seed: 1}, profile, func(w *world) { w.visitorsReturn(with) })
			})
		}
	}
}

func (w *world) visitorsReturn(withRefuge bool) {
	s := &streamRuns{w: w}
	defer w.start(w.configWith(s, withRefuge))()
	w.untilPublished(memberA, memberB)
	w.addStreamRemotes(36, w.profile, false)
	for i, remote := range w.remotes {
		loads := askersApart * time.Duration(i)
		reads := 30*time.Second + 4*time.Second*time.Duration(i)
		s.add(remote, false, loads, 10, 0)
		s.add(remote, false, loads+reads, 10, 0)
	}
	s.finish(6 * time.Minute)
	for _, r := range s.all() {
		if waited := r.last().Sub(r.begin()); waited > 3*time.Second {
			w.t.Errorf("stream %d took %v", r.number, waited)
		}
	}
}

// configWith is a configuration for streams, maybe with a refuge.
func (w *world) configWith(s *streamRuns, withRefuge bool) onelease.Config {
	cfg := w.config()
	cfg.Service = s
	if withRefuge {
		w.network.NewRouter(simnet.RouterConfig{Name: refuge, Profile: w.profile})
		cfg.Routers = append(cfg.Routers, onelease.Router{Name: refuge, Dial: w.network.Router(refuge).DialI2CP, Refuge: true})
	}
	for i := range cfg.Routers {
		cfg.Routers[i].DontPublish = quirkOf(w.profile)
	}
	return cfg
}

// TestDrain takes a router out of service while remotes ask all the time: it
// leaves the LeaseSet, nobody loses a request, and it comes back.
func TestDrain(t *testing.T) {
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD245, func(w *world) {
		defer w.start(w.config())()
		w.addRemotes(6)
		w.untilPublished(memberA, memberB)
		finish := w.asking(200 * time.Millisecond)
		w.untilAnswered(2 * time.Minute)
		finish()
		finish = w.asking(200 * time.Millisecond)
		if err := w.node.Drain(memberA, true); err != nil {
			t.Fatal(err)
		}
		w.until(time.Minute, "the LeaseSet has no lease of the drained router", func() bool { return w.lists(memberA) == 0 })
		time.Sleep(2 * time.Minute)
		if q := finish(); q.Lost > 0 {
			t.Errorf("%d of %d requests lost", q.Lost, q.Sent)
		}
		if err := w.node.Drain(memberA, false); err != nil {
			t.Fatal(err)
		}
		w.untilPublished(memberA, memberB)
		if err := w.node.Drain("c", true); err == nil || !strings.Contains(err.Error(), "there are a, b, publisher") {
			t.Errorf("drain of an unknown router: %v", err)
		}
	})
}

// addRemotes adds remotes that publish their LeaseSets, as SAM programs do.
func (w *world) addRemotes(count int) {
	w.t.Helper()
	for number := range count {
		w.remotes = append(w.remotes, w.network.NewRemote(simnet.RemoteConfig{
			Profile: w.profile, Published: true,
			OnMessage: func(m i2cp.Payload) { w.hear(number, m) },
		}))
	}
	for _, r := range w.remotes {
		w.until(time.Minute, "a remote has tunnels", r.Ready)
	}
}

// hear counts an answer; other messages, such as pings, are not counted.
func (w *world) hear(number int, m i2cp.Payload) {
	d, err := datagram.ParseDatagram1(m.Data)
	w.mu.Lock()
	defer w.mu.Unlock()
	if m.Protocol == i2cp.ProtocolDatagram && err == nil && len(d.Payload) == 8 && w.tally != nil {
		w.tally.Answer(number, int(binary.BigEndian.Uint64(d.Payload)))
	}
}

// asking has all remotes ask from now on. finish ends that, waits for the last
// answers and returns the sum.
func (w *world) asking(every time.Duration) (finish func() tally.Requests) {
	w.mu.Lock()
	w.tally = tally.New(len(w.remotes))
	w.mu.Unlock()
	ctx, stop := context.WithCancel(w.ctx)
	for number, remote := range w.remotes {
		w.askers.Go(func() {
			time.Sleep(askersApart * time.Duration(number))
			for ; ctx.Err() == nil; time.Sleep(every) {
				w.ask(number, remote)
			}
		})
	}
	return func() tally.Requests {
		stop()
		w.askers.Wait()
		time.Sleep(5 * time.Second)
		return w.tally.Requests(time.Now(), 0)
	}
}

// askersApart is how long after each other remotes begin to ask: a router of
// i2pd 2.58 takes in one new session in 200 ms.
const askersApart = 250 * time.Millisecond

// ask sends one request, unless the remote has just lost all its tunnels.
func (w *world) ask(number int, remote *simnet.Remote) {
	if !remote.Ready() {
		return
	}
	body := binary.BigEndian.AppendUint64(nil, uint64(w.tally.Send(number, time.Now())))
	keys := remote.Keys()
	packet, err := datagram.AppendDatagram1(nil, keys.Destination, keys, body)
	if err == nil {
		err = remote.Send(w.keys.Destination.Hash(), 1, 7, i2cp.ProtocolDatagram, packet)
	}
	if err != nil {
		w.t.Errorf("remote %d: %v", number, err)
	}
}
