package node_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/internal/app/tally"
)

// startStreams starts a node whose service has streams, with that many remotes
// that can begin some.
func (w *world) startStreams(remotes int, published bool) (s *streamRuns, stop func()) {
	w.t.Helper()
	s = &streamRuns{w: w}
	cfg := w.config()
	cfg.Service = s
	for i := range cfg.Routers {
		cfg.Routers[i].DontPublish = quirkOf(w.profile)
	}
	stop = w.start(cfg)
	w.untilPublished(memberA, memberB)
	w.addStreamRemotes(remotes, w.profile, published)
	return s, stop
}

// quirkOf is how a router of that make reads i2cp.dontPublishLeaseSet.
func quirkOf(profile simnet.Profile) frontend.Quirk {
	if profile.I2CP.DontPublishInverted {
		return frontend.Inverted
	}
	return frontend.Normal
}

// addStreamRemotes adds remotes whose streams are as those of i2pd's SAM.
func (w *world) addStreamRemotes(count int, profile simnet.Profile, published bool) {
	w.t.Helper()
	for range count {
		w.addStreamRemote(profile, published, nil)
	}
}

func (w *world) addStreamRemote(profile simnet.Profile, published bool, keys *i2p.Keys) {
	w.t.Helper()
	r := w.network.NewRemote(simnet.RemoteConfig{Profile: profile, Published: published, Streams: true, Keys: keys})
	w.remotes = append(w.remotes, r)
	w.until(time.Minute, "a remote has tunnels", r.Ready)
}

// finish waits until the streams have ended and checks each of them.
func (s *streamRuns) finish(limit time.Duration) {
	s.w.t.Helper()
	s.w.until(limit, "all streams have ended", s.ended)
	for _, r := range s.all() {
		if done, wrong, err := r.state(); !done || wrong {
			s.w.t.Errorf("stream %d, upload %v: wrong bytes %v, last heard of %v ago, ended with %v",
				r.number, r.upload, wrong, time.Since(r.last()).Round(time.Second), err)
		}
	}
}

// TestStreamsSurvive loses a member in the middle of downloads and uploads whose
// sessions are old enough to be taken over.
func TestStreamsSurvive(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	const remotes = 4
	for _, test := range []struct {
		name   string
		most   time.Duration // that a stream may stall
		strike func(w *world)
	}{
		{"kill", time.Second, func(w *world) { w.network.Router(memberA).Kill() }},
		{"hang", 3 * time.Second, func(w *world) { w.network.Router(memberA).Freeze() }},
		{"frontend", time.Second, func(w *world) { w.node.KillFrontend(memberA) }},
	} {
		for _, profile := range []simnet.Profile{simnet.I2PD245, simnet.I2PD258} {
			t.Run(test.name+" "+profile.Name, func(t *testing.T) {
				inWorld(t, simnet.Config{Seed: 1}, profile, func(w *world) {
					s, stop := w.startStreams(remotes, true)
					defer stop()
					for i, remote := range w.remotes {
						s.add(remote, i%2 == 1, visitorStagger*time.Duration(i), 800, 200*time.Millisecond)
					}
					time.Sleep(130 * time.Second)
					if w.remotesOf(memberA) == 0 {
						t.Fatal("nobody is at the member that is to be lost")
					}
					lost := time.Now()
					test.strike(w)
					s.finish(5 * time.Minute)
					stalls := s.stalls(lost)
					t.Logf("stalls %v", stalls)
					if longest := stalls[len(stalls)-1]; longest > test.most {
						t.Errorf("a stream stalled for %v", longest)
					}
				})
			})
		}
	}
}

// TestYoungStreams loses a member when the sessions are too young to be taken
// over: streams wait for that, and come to their ends. Uploads from i2pd 2.58
// do not, which gives up after 82 s.
func TestYoungStreams(t *testing.T) {
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD245, func(w *world) {
		s, stop := w.startStreams(4, true)
		defer stop()
		for i, remote := range w.remotes {
			s.add(remote, i%2 == 1, visitorStagger*time.Duration(i), 300, 200*time.Millisecond)
		}
		time.Sleep(20 * time.Second)
		lost := time.Now()
		w.network.Router(memberA).Kill()
		s.finish(5 * time.Minute)
		stalls := s.stalls(lost)
		t.Logf("stalls %v", stalls)
		if longest := stalls[len(stalls)-1]; longest < 90*time.Second || longest > 125*time.Second {
			t.Errorf("the longest stall was %v, want it until the session was 120 s old", longest)
		}
	})
}

// TestStreamsBeginTogether has each remote begin several streams before it is
// served: its router begins a session for each, maybe with several members, and a
// remote that is answered on more than one is torn between them.
func TestStreamsBeginTogether(t *testing.T) {
	for _, profile := range []simnet.Profile{simnet.I2PD245, simnet.I2PD258} {
		t.Run(profile.Name, func(t *testing.T) {
			inWorld(t, simnet.Config{Seed: 1}, profile, func(w *world) {
				s, stop := w.startStreams(8, true)
				defer stop()
				for i, remote := range w.remotes {
					for k := range 3 {
						s.add(remote, k == 1, 2*visitorStagger*time.Duration(i), 200, 100*time.Millisecond)
					}
				}
				s.finish(3 * time.Minute)
				stuck := 0
				for _, remote := range w.remotes {
					stuck += remote.StuckStreams(w.keys.Destination.Hash())
				}
				stalls := s.stalls(time.Time{})
				t.Logf("stalls p50 %v, max %v", stalls[len(stalls)/2], stalls[len(stalls)-1])
				if stuck > 0 {
					t.Errorf("%d of %d streams would end with their member", stuck, len(stalls))
				}
			})
		})
	}
}

// inService is inWorld with a node whose LeaseSet is complete and whose remotes
// ask. finish ends that and returns what came of it.
func inService(t *testing.T, test func(w *world, finish func() tally.Requests)) {
	t.Helper()
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD245, func(w *world) {
		defer w.start(w.config())()
		w.untilPublished(memberA, memberB)
		w.addRemotes(4)
		finish := w.startRequests(500 * time.Millisecond)
		w.untilAnswered(time.Minute)
		// Sessions younger than 120 s cannot be taken over by another router.
		time.Sleep(125 * time.Second)
		test(w, finish)
	})
}

// remotesOf is how many remotes a member serves.
func (w *world) remotesOf(member string) int {
	for _, f := range w.node.Host().Stats().Frontends {
		if f.Name == member {
			return f.Remotes
		}
	}
	return 0
}

// fault does something to a member and waits until its leases have left the
// netDB and all remotes are answered.
func (w *world) fault(member string, do func()) (gone, back time.Duration) {
	w.t.Helper()
	remotes := w.remotesOf(member)
	if remotes == 0 {
		w.t.Fatalf("%s has no remote: nothing to see", member)
	}
	began := time.Now()
	before := w.node.Frontend(member).Status().Pool
	w.tally.Kill(began)
	do()
	w.until(deadLimit+10*time.Second, "the leases have left the netDB", func() bool {
		ls := w.leaseSet()
		for _, l := range before {
			if ls == nil || lists(ls, l) {
				return false
			}
		}
		return true
	})
	gone = time.Since(began)
	w.until(tally.RecoverTime, "all remotes are answered", func() bool {
		_, ok := w.tally.Recovery(began)
		return ok
	})
	back, _ = w.tally.Recovery(began)
	w.t.Logf("%s, %d remotes: leases gone after %v, all answered after %v", member, remotes, gone, back)
	return gone, back
}

// TestRouterRestarts kills a router, starts it anew, and then kills the other, whose
// visitors it must take.
func TestRouterRestarts(t *testing.T) {
	inService(t, func(w *world, finish func() tally.Requests) {
		if _, back := w.fault(memberA, w.network.Router(memberA).Kill); back > 5*time.Second {
			t.Errorf("answered again only after %v", back)
		}
		w.network.Router(memberA).Restart()
		took := w.until(2*time.Minute, "the router's leases are back", func() bool { return w.lists(memberA) == 3 })
		t.Logf("leases back after %v", took)
		if s := w.node.Frontend(memberA).Status(); !s.RouterUp || !s.Serving || s.RouterError != "" {
			t.Errorf("status after the restart: %+v", s)
		}
		time.Sleep(130 * time.Second) // sessions grow old, and the next key epoch may begin
		if _, back := w.fault(memberB, w.network.Router(memberB).Kill); back > 5*time.Second {
			t.Errorf("answered by the restarted router only after %v", back)
		}
		time.Sleep(30 * time.Second)
		q := finish()
		t.Logf("%+v", q)
		if q.Lost > 0 {
			t.Errorf("%d of %d requests lost that no kill explains", q.Lost, q.Sent)
		}
		if served := w.remotesOf(memberA); served != 4 {
			t.Errorf("the restarted router serves %d of 4 remotes", served)
		}
	})
}

// TestRouterHangs freezes a router: its connections stay, and nothing is answered.
func TestRouterHangs(t *testing.T) {
	inService(t, func(w *world, finish func() tally.Requests) {
		if _, back := w.fault(memberA, w.network.Router(memberA).Freeze); back > 15*time.Second {
			t.Errorf("answered again only after %v", back)
		}
		if s := w.node.Frontend(memberA).Status(); s.RouterUp || s.RouterError == "" {
			t.Errorf("status while the router hangs: %+v", s)
		}
		w.network.Router(memberA).Thaw()
		w.until(2*time.Minute, "the router's leases are back", func() bool { return w.lists(memberA) == 3 })
		q := finish()
		t.Logf("%+v", q)
		if q.Lost > 0 {
			t.Errorf("%d of %d requests lost that the hang does not explain", q.Lost, q.Sent)
		}
	})
}

// TestPublisherAway has the publisher's router gone for good: the leases run
// out of the netDB, and remotes that are there already are served on.
func TestPublisherAway(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	inService(t, func(w *world, finish func() tally.Requests) {
		w.network.Router(publish).Kill()
		w.until(3*time.Minute, "the LeaseSet has expired", func() bool { return w.leaseSet() == nil })
		time.Sleep(5 * time.Minute)
		w.network.Router(publish).Restart()
		took := w.until(2*time.Minute, "the LeaseSet is back", func() bool { return w.leaseSet() != nil })
		q := finish()
		t.Logf("back after %v, %+v", took, q)
		if q.Lost > 0 {
			t.Errorf("%d of %d requests lost though no member was", q.Lost, q.Sent)
		}
	})
}

// TestRoutersAway starts before its routers do, and is closed after they went.
func TestRoutersAway(t *testing.T) {
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD245, func(w *world) {
		for _, name := range []string{memberA, memberB, publish} {
			w.network.Router(name).Kill()
		}
		stop := w.start(w.config())
		time.Sleep(time.Minute)
		if s := w.node.Frontend(memberA).Status(); s.RouterUp || s.RouterError == "" {
			t.Errorf("status without a router: %+v", s)
		}
		for _, name := range []string{memberA, memberB, publish} {
			w.network.Router(name).Restart()
		}
		w.untilPublished(memberA, memberB)
		w.network.Router(memberA).Kill()
		w.network.Router(memberB).Freeze()
		began := time.Now()
		stop()
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("Close took %v", took)
		}
	})
}

// TestNothingThere has no router at all, in one way or the other.
func TestNothingThere(t *testing.T) {
	inWorld(t, simnet.Config{}, simnet.I2PD245, func(w *world) {
		cfg := w.config()
		cfg.Routers[0].Dial = refused
		cfg.Routers[1].Dial = hangs
		cfg.Routers[2].DontPublish = frontend.Auto
		stop := w.start(cfg)
		time.Sleep(10 * time.Minute)
		if s := w.node.Frontend(memberA).Status(); s.RouterUp || s.RouterError == "" {
			t.Errorf("status without a router: %+v", s)
		}
		began := time.Now()
		stop()
		stop()
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("Close took %v", took)
		}
	})
}

const (
	streamPort = 80
	// streamChunk is what a stream carries each time, in bytes: one packet.
	streamChunk = 1024
)

// A streamRun is one stream of a remote that carries seeded bytes at a pace,
// down to the remote or up to the service. The receiver notes how it goes.
type streamRun struct {
	number uint32
	remote *simnet.Remote
	upload bool
	chunks int
	every  time.Duration

	mu      sync.Mutex
	backend string // that serves it; empty before, and if there is only one
	began   time.Time
	came    []time.Time // when a read returned bytes
	wrong   bool
	err     error     // of either side
	failed  time.Time // when err came
	allCame bool
	taken   bool // the receiver has come to the end of it, in good order
	done    bool // both sides ended as they should
}

// carry sends all, and ends that direction. It keeps to the pace even if
// the stream stalls: the rest is sent at once when it goes on.
func (r *streamRun) carry(conn net.Conn) error {
	bytes, b := r.bytes(), make([]byte, streamChunk)
	for range r.chunks {
		bytes.Read(b)
		if _, err := conn.Write(b); err != nil {
			return err
		}
		time.Sleep(r.every)
	}
	return conn.(interface{ CloseWrite() error }).CloseWrite()
}

// take reads to the end and compares.
func (r *streamRun) take(conn net.Conn) error {
	expected := r.bytes()
	got, want := make([]byte, 16*streamChunk), make([]byte, 16*streamChunk)
	for left := r.chunks * streamChunk; ; {
		n, err := conn.Read(got)
		expected.Read(want[:n])
		left -= n
		if n > 0 { // not for an error, which is no sign of life
			r.note(!bytes.Equal(got[:n], want[:n]) || left < 0, left == 0)
		}
		switch {
		case errors.Is(err, io.EOF) && left == 0:
			r.takenAll()
			return nil
		case err != nil:
			return fmt.Errorf("%d bytes before the end: %w", left, err)
		}
	}
}

func (r *streamRun) note(wrong, all bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.came = append(r.came, time.Now())
	r.wrong, r.allCame = r.wrong || wrong, all
}

func (r *streamRun) end(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err == nil {
		r.err = err
	}
	r.failLocked()
}

func (r *streamRun) failLocked() {
	if r.failed.IsZero() {
		r.failed = time.Now()
	}
}

func (r *streamRun) bytes() *rand.ChaCha8 {
	var seed [32]byte
	binary.BigEndian.PutUint32(seed[:], r.number)
	return rand.NewChaCha8(seed)
}

// stall is the longest time without bytes that began after start, and whether
// it has ended.
func (r *streamRun) stall(start time.Time) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	var longest time.Duration
	for i := 1; i < len(r.came); i++ {
		if r.came[i].After(start) {
			longest = max(longest, r.came[i].Sub(r.came[i-1]))
		}
	}
	return longest
}

func (r *streamRun) servedBy(backend string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.backend = backend
}

func (r *streamRun) server() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.backend
}

// waited is how long it took from the dial to the first bytes; false if none came.
func (r *streamRun) waited() (time.Duration, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.came) == 0 {
		return 0, false
	}
	return r.came[0].Sub(r.began), true
}

// state is what became of the stream.
func (r *streamRun) state() (done, wrong bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.done, r.wrong, r.err
}

func (r *streamRun) takenAll() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.taken = true
}

// whole reports whether an upload has come to its end.
func (r *streamRun) whole() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.upload && r.taken
}

// heard is how often something came.
func (r *streamRun) heard() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.came)
}

// last is when something came, or the stream began.
func (r *streamRun) last() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.came) == 0 {
		return r.began
	}
	return r.came[len(r.came)-1]
}

// streamRuns are streams of a world, and the service that they go to.
type streamRuns struct {
	w *world

	mu   sync.Mutex
	list []*streamRun
}

// all are the streams so far.
func (s *streamRuns) all() []*streamRun {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.list)
}

// Serve implements backend.Service.
func (s *streamRuns) Serve(ctx context.Context, node backend.Node) error {
	return s.serveAs(ctx, node, "")
}

// on is the service of one of several backends.
func (s *streamRuns) on(name string) backend.Service {
	return backend.ServiceFunc(func(ctx context.Context, node backend.Node) error { return s.serveAs(ctx, node, name) })
}

func (s *streamRuns) serveAs(ctx context.Context, node backend.Node, name string) error {
	ln, err := node.Listen(streamPort)
	if err != nil {
		return err
	}
	var conns sync.WaitGroup
	defer conns.Wait()
	defer context.AfterFunc(ctx, func() { ln.Close() })()
	for {
		conn, err := ln.Accept()
		if err != nil {
			return nil
		}
		conns.Go(func() {
			defer conn.Close()
			defer context.AfterFunc(ctx, func() { conn.Close() })()
			s.serve(conn, name)
		})
	}
}

// serve does the service's side of the stream whose number comes first.
func (s *streamRuns) serve(conn net.Conn, backend string) {
	var head [4]byte
	if _, err := io.ReadFull(conn, head[:]); err != nil {
		return // its remote says so as well
	}
	r := s.all()[binary.BigEndian.Uint32(head[:])]
	r.servedBy(backend)
	side := r.carry
	if r.upload {
		side = r.take
	}
	if err := side(conn); err != nil {
		r.end(fmt.Errorf("service: %w", err))
	}
}

// add has a remote begin a stream after a delay, which carries that many chunks.
func (s *streamRuns) add(remote *simnet.Remote, upload bool, delay time.Duration, chunks int, every time.Duration) {
	s.mu.Lock()
	r := &streamRun{number: uint32(len(s.list)), remote: remote, upload: upload, chunks: chunks, every: every}
	s.list = append(s.list, r)
	s.mu.Unlock()
	s.w.askers.Go(func() {
		time.Sleep(delay)
		err := s.dial(r)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.done = err == nil && r.err == nil && r.allCame
		if err != nil {
			r.err = errors.Join(r.err, fmt.Errorf("remote: %w", err))
			r.failLocked()
		}
	})
}

// dial does the remote's side. An upload has arrived when the service has
// closed its direction after it.
func (s *streamRuns) dial(r *streamRun) error {
	r.mu.Lock()
	r.began = time.Now()
	r.mu.Unlock()
	conn, err := r.remote.Stack().Dial(s.w.ctx, streaming.NewRemote(s.w.keys.Destination), 0, streamPort)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(s.w.ctx, func() { conn.Close() })()
	if _, err := conn.Write(binary.BigEndian.AppendUint32(nil, r.number)); err != nil {
		return err
	}
	if !r.upload {
		return r.take(conn)
	}
	if err := r.carry(conn); err != nil {
		return err
	}
	if n, err := conn.Read(make([]byte, 1)); n > 0 || !errors.Is(err, io.EOF) {
		return fmt.Errorf("after the upload: %d bytes, %w", n, err)
	}
	return nil
}

// ended reports whether no stream goes on.
func (s *streamRuns) ended() bool {
	for _, r := range s.all() {
		if done, _, err := r.state(); !done && err == nil {
			return false
		}
	}
	return true
}

// stalls are the streams' longest stalls since start, in order.
func (s *streamRuns) stalls(start time.Time) []time.Duration {
	var all []time.Duration
	for _, r := range s.all() {
		all = append(all, r.stall(start))
	}
	slices.Sort(all)
	return all
}

var _ backend.Service = (*streamRuns)(nil)

// TestLongRun serves for half an hour: every tunnel is rebuilt three times,
// others fail, and 2 % of all messages are lost.
func TestLongRun(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	const linkLoss = 0.02
	issued := &issuedLeaseSets{t: t, byPublished: map[time.Time][]byte{}}
	cfg := simnet.Config{
		Seed: 1, Link: simnet.Link{Loss: linkLoss}, PeerLife: time.Hour, Observe: issued.observe,
	}
	inWorld(t, cfg, simnet.I2PD245, func(w *world) {
		issued.dest = w.keys.Destination.Hash()
		defer w.start(w.config())()
		w.untilPublished(memberA, memberB)
		w.addRemotes(2)
		finish := w.startRequests(time.Second)
		w.untilAnswered(2 * time.Minute)
		finish()

		finish = w.startRequests(time.Second)
		longest := w.watchNetDB(30 * time.Minute)
		q := finish()
		lost := float64(q.Lost) / float64(q.Sent)
		stats := w.network.Stats()
		t.Logf("%+v, %.1f %% lost; %d tunnels built, %d failed; %d LeaseSets, %d in the netDB; dead lease for %v at most",
			q, 100*lost, stats.TunnelsBuilt, stats.TunnelsLost, len(issued.byPublished), issued.published, longest)
		if lost > 2*2*linkLoss { // a request and its answer, and twice that for what hangs on lost handshakes
			t.Errorf("%.1f %% of requests lost", 100*lost)
		}
		if stats.TunnelsLost < 3 || issued.published < 40 {
			t.Errorf("%d tunnels failed, %d LeaseSets were published: too little happened", stats.TunnelsLost, issued.published)
		}
	})
}

// deadLimit is how long the netDB may list a tunnel that is gone: the change
// waits for the balancer's PublishGap; then for 20 s, if the publisher's router
// has just stored what it got for a tunnel of its own; a store may be lost,
// which is noticed after 5 s; and there is the way to the floodfill, and 1 s
// between looks.
const deadLimit = 21*time.Second + 20*time.Second + 5*time.Second + 2*time.Second

// watchNetDB looks at the netDB every second, and returns for how long it had
// a lease of a tunnel that was gone.
func (w *world) watchNetDB(during time.Duration) (longest time.Duration) {
	w.t.Helper()
	deadSince := map[i2p.Hash]time.Time{} // by gateway
	last := time.Time{}
	for began := time.Now(); time.Since(began) < during; time.Sleep(time.Second) {
		ls := w.leaseSet()
		if ls == nil {
			w.t.Errorf("%v: the netDB has no LeaseSet", time.Since(began))
			continue
		}
		if ls.Published.Before(last) {
			w.t.Errorf("%v: published %v after %v", time.Since(began), ls.Published, last)
		}
		last = ls.Published
		dead := w.deadLeases(ls)
		for gateway := range deadSince {
			if !dead[gateway] {
				delete(deadSince, gateway)
			}
		}
		for gateway := range dead {
			if deadSince[gateway].IsZero() {
				deadSince[gateway] = time.Now()
			}
			age := time.Since(deadSince[gateway])
			longest = max(longest, age)
			if age > deadLimit {
				w.t.Errorf("%v: a lease is listed whose tunnel is gone for %v", time.Since(began), age)
			}
		}
	}
	return longest
}

// deadLeases are the gateways of leases that lead to no tunnel of a member.
func (w *world) deadLeases(ls *i2p.LeaseSet2) map[i2p.Hash]bool {
	alive := map[i2p.Hash]bool{}
	for _, m := range []string{memberA, memberB} {
		for _, l := range w.node.Frontend(m).Status().Pool {
			alive[l.Gateway] = true
		}
	}
	dead := map[i2p.Hash]bool{}
	for _, l := range ls.Leases {
		if !alive[l.Gateway] && l.End.After(time.Now()) {
			dead[l.Gateway] = true
		}
	}
	return dead
}

// issuedLeaseSets checks that no two LeaseSets have the same `published`, and
// that it rises on each router and in the netDB.
type issuedLeaseSets struct {
	t    *testing.T
	dest i2p.Hash

	mu          sync.Mutex
	byPublished map[time.Time][]byte
	last        map[string]time.Time // by router, and in the netDB
	published   int
}

func (s *issuedLeaseSets) observe(e simnet.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e.Destination != s.dest || e.LeaseSet == nil || e.Kind == simnet.EventRefused {
		return
	}
	ls, _, err := i2p.ParseLeaseSet2(e.LeaseSet)
	if err != nil {
		s.t.Error(err)
		return
	}
	if old := s.byPublished[ls.Published]; old != nil && !bytes.Equal(old, e.LeaseSet) {
		s.t.Errorf("two LeaseSets were published at %v", ls.Published)
	}
	s.byPublished[ls.Published] = e.LeaseSet
	where := e.Router
	if e.Kind == simnet.EventPublished {
		where = "netDB"
		s.published++
	}
	if s.last == nil {
		s.last = map[string]time.Time{}
	}
	if ls.Published.Before(s.last[where]) {
		s.t.Errorf("%s: published %v after %v", where, ls.Published, s.last[where])
	}
	s.last[where] = ls.Published
}
