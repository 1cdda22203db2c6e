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
	"github.com/onelease/onelease/operator/demo/tally"
	"github.com/onelease/onelease/test/switches"
)

// startStreams starts a node with a stream service, and adds the given number of visitors that can
// open streams.
func (w *testNetwork) startStreams(remotes int, published bool) (s *streamRuns, stop func()) {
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

// quirkOf returns how a router with the given profile reads i2cp.dontPublishLeaseSet.
func quirkOf(profile simnet.Profile) frontend.Quirk {
	if profile.I2CP.DontPublishInverted {
		return frontend.Inverted
	}
	return frontend.Normal
}

// addStreamRemotes adds visitors whose streams behave like those of i2pd's SAM bridge.
func (w *testNetwork) addStreamRemotes(count int, profile simnet.Profile, published bool) {
	w.t.Helper()
	for range count {
		w.addStreamRemote(profile, published, nil)
	}
}

func (w *testNetwork) addStreamRemote(profile simnet.Profile, published bool, keys *i2p.Keys) {
	w.t.Helper()
	r := w.network.NewRemote(simnet.RemoteConfig{Profile: profile, Published: published, Streams: true, Keys: keys})
	w.remotes = append(w.remotes, r)
	w.until(time.Minute, "a visitor has tunnels", r.Ready)
}

// finish waits until all streams have finished and checks each of them.
func (s *streamRuns) finish(limit time.Duration) {
	s.w.t.Helper()
	s.w.until(limit, "all streams have finished", s.finished)
	for _, r := range s.all() {
		if done, wrong, err := r.state(); !done || wrong {
			s.w.t.Errorf("stream %d (upload %v): corrupt = %v, last data %v ago, error %v; want it complete and intact",
				r.number, r.upload, wrong, time.Since(r.lastReadTime()).Round(time.Second), err)
		}
	}
}

// TestStreamsSurvive checks that downloads and uploads survive the loss of a serving router if
// their sessions are old enough to be migrated.
func TestStreamsSurvive(t *testing.T) {
	switches.SkipUnlessLong(t)
	const remotes = 4
	for _, test := range []struct {
		name     string
		maxStall time.Duration // longest acceptable stall
		fault    func(w *testNetwork)
	}{
		{"kill", time.Second, func(w *testNetwork) { w.network.Router(memberA).Kill() }},
		{"hang", 3 * time.Second, func(w *testNetwork) { w.network.Router(memberA).Freeze() }},
		{"frontend", time.Second, func(w *testNetwork) { w.site.KillFrontend(memberA) }},
	} {
		for _, profile := range []simnet.Profile{simnet.I2PD245, simnet.I2PD258} {
			t.Run(test.name+" "+profile.Name, func(t *testing.T) {
				inWorld(t, simnet.Config{Seed: 1}, profile, func(w *testNetwork) {
					s, stop := w.startStreams(remotes, true)
					defer stop()
					for i, remote := range w.remotes {
						s.add(remote, i%2 == 1, visitorStagger*time.Duration(i), 800, 200*time.Millisecond)
					}
					time.Sleep(130 * time.Second)
					if w.remotesOf(memberA) == 0 {
						t.Fatal("no visitor uses the router that is about to fail")
					}
					lost := time.Now()
					test.fault(w)
					s.finish(5 * time.Minute)
					stalls := s.longestStalls(lost)
					t.Logf("stalls %v", stalls)
					if longest := stalls[len(stalls)-1]; longest > test.maxStall {
						t.Errorf("longest stall = %v, want at most %v", longest, test.maxStall)
					}
				})
			})
		}
	}
}

// TestYoungStreams kills a serving router while the sessions are too young to be migrated. It
// checks that streams wait until they can be, and then complete. Uploads from i2pd 2.58 would not,
// because it times out after 82 s.
func TestYoungStreams(t *testing.T) {
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD245, func(w *testNetwork) {
		s, stop := w.startStreams(4, true)
		defer stop()
		for i, remote := range w.remotes {
			s.add(remote, i%2 == 1, visitorStagger*time.Duration(i), 300, 200*time.Millisecond)
		}
		time.Sleep(20 * time.Second)
		lost := time.Now()
		w.network.Router(memberA).Kill()
		s.finish(5 * time.Minute)
		stalls := s.longestStalls(lost)
		t.Logf("stalls %v", stalls)
		if longest := stalls[len(stalls)-1]; longest < 90*time.Second || longest > 125*time.Second {
			t.Errorf("longest stall = %v, want it to last until the session is 120 s old", longest)
		}
	})
}

// TestStreamsBeginTogether makes each visitor open several streams before its first reply. Its
// router then starts a session for each stream, possibly with different serving routers. The test
// checks that replies do not leave the visitor split between routers.
func TestStreamsBeginTogether(t *testing.T) {
	for _, profile := range []simnet.Profile{simnet.I2PD245, simnet.I2PD258} {
		t.Run(profile.Name, func(t *testing.T) {
			inWorld(t, simnet.Config{Seed: 1}, profile, func(w *testNetwork) {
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
				stalls := s.longestStalls(time.Time{})
				t.Logf("stalls p50 %v, max %v", stalls[len(stalls)/2], stalls[len(stalls)-1])
				if stuck > 0 {
					t.Errorf("%d of %d streams are stuck on their router, want 0", stuck, len(stalls))
				}
			})
		})
	}
}

// inService is like inWorld, with a fully published node and visitors that send requests. finish
// stops the requests and returns the totals.
func inService(t *testing.T, test func(w *testNetwork, finish func() tally.Requests)) {
	t.Helper()
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD245, func(w *testNetwork) {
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

// remotesOf returns the number of visitors that a router serves.
func (w *testNetwork) remotesOf(member string) int {
	for _, f := range w.site.Host().Stats().Frontends {
		if f.Name == member {
			return f.Remotes
		}
	}
	return 0
}

// failRouter calls do to fail a serving router, and waits until its leases have left the netDB and all
// visitors receive replies. It returns the time until each.
func (w *testNetwork) failRouter(member string, do func()) (removed, recovered time.Duration) {
	w.t.Helper()
	remotes := w.remotesOf(member)
	if remotes == 0 {
		w.t.Fatalf("%s has no visitors, so the fault would have no effect", member)
	}
	began := time.Now()
	before := w.site.Frontend(member).Status().Pool
	w.tally.Kill(began)
	do()
	w.until(deadLimit+10*time.Second, "the leases have left the netDB", func() bool {
		ls := w.leaseSet()
		for _, l := range before {
			if ls == nil || listsLease(ls, l) {
				return false
			}
		}
		return true
	})
	removed = time.Since(began)
	w.until(tally.RecoverTime, "all visitors receive replies", func() bool {
		_, ok := w.tally.Recovery(began)
		return ok
	})
	recovered, _ = w.tally.Recovery(began)
	w.t.Logf("%s with %d visitors: leases removed after %v, all visitors recovered after %v", member, remotes, removed, recovered)
	return removed, recovered
}

// TestRouterRestarts kills and restarts one router, then kills the other, and checks that the
// restarted router takes over its visitors.
func TestRouterRestarts(t *testing.T) {
	switches.SkipUnlessSlow(t)
	inService(t, func(w *testNetwork, finish func() tally.Requests) {
		if _, recovered := w.failRouter(memberA, w.network.Router(memberA).Kill); recovered > 5*time.Second {
			t.Errorf("recovery took %v, want at most 5s", recovered)
		}
		w.network.Router(memberA).Restart()
		took := w.until(2*time.Minute, "the router's leases are back", func() bool { return w.listedTunnels(memberA) == 3 })
		t.Logf("leases back after %v", took)
		if s := w.site.Frontend(memberA).Status(); !s.RouterUp || !s.Serving || s.RouterError != "" {
			t.Errorf("status after restart = %+v, want up and serving", s)
		}
		time.Sleep(130 * time.Second) // let sessions age, so that the next key rotation may start
		if _, recovered := w.failRouter(memberB, w.network.Router(memberB).Kill); recovered > 5*time.Second {
			t.Errorf("recovery on the restarted router took %v, want at most 5s", recovered)
		}
		time.Sleep(30 * time.Second)
		q := finish()
		t.Logf("requests: %+v", q)
		if q.Lost > 0 {
			t.Errorf("%d of %d requests lost, not counting those around the kills, want 0", q.Lost, q.Sent)
		}
		if served := w.remotesOf(memberA); served != 4 {
			t.Errorf("restarted router serves %d visitors, want 4", served)
		}
	})
}

// TestRouterHangs checks recovery from a frozen router, which keeps its connections open but stops
// responding.
func TestRouterHangs(t *testing.T) {
	inService(t, func(w *testNetwork, finish func() tally.Requests) {
		if _, recovered := w.failRouter(memberA, w.network.Router(memberA).Freeze); recovered > 15*time.Second {
			t.Errorf("recovery took %v, want at most 15s", recovered)
		}
		if s := w.site.Frontend(memberA).Status(); s.RouterUp || s.RouterError == "" {
			t.Errorf("status of the frozen router = %+v, want down with an error", s)
		}
		w.network.Router(memberA).Thaw()
		w.until(2*time.Minute, "the router's leases are back", func() bool { return w.listedTunnels(memberA) == 3 })
		q := finish()
		t.Logf("requests: %+v", q)
		if q.Lost > 0 {
			t.Errorf("%d of %d requests lost, not counting those around the freeze, want 0", q.Lost, q.Sent)
		}
	})
}

// TestPublisherAway checks that during a long outage of the publisher the LeaseSet expires from the
// netDB, while existing visitors are still served.
func TestPublisherAway(t *testing.T) {
	switches.SkipUnlessLong(t)
	inService(t, func(w *testNetwork, finish func() tally.Requests) {
		w.network.Router(publish).Kill()
		w.until(3*time.Minute, "the LeaseSet has expired", func() bool { return w.leaseSet() == nil })
		time.Sleep(5 * time.Minute)
		w.network.Router(publish).Restart()
		took := w.until(2*time.Minute, "the LeaseSet is back", func() bool { return w.leaseSet() != nil })
		q := finish()
		t.Logf("republished after %v; requests: %+v", took, q)
		if q.Lost > 0 {
			t.Errorf("%d of %d requests lost although no serving router failed, want 0", q.Lost, q.Sent)
		}
	})
}

// TestRoutersAway checks that a node can start before its routers, and closes promptly after they
// fail.
func TestRoutersAway(t *testing.T) {
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD245, func(w *testNetwork) {
		for _, name := range []string{memberA, memberB, publish} {
			w.network.Router(name).Kill()
		}
		stop := w.start(w.config())
		time.Sleep(time.Minute)
		if s := w.site.Frontend(memberA).Status(); s.RouterUp || s.RouterError == "" {
			t.Errorf("status without a router = %+v, want down with an error", s)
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
			t.Errorf("Close took %v, want at most 3s", took)
		}
	})
}

// TestNothingThere checks a node whose routers refuse connections or never respond.
func TestNothingThere(t *testing.T) {
	inWorld(t, simnet.Config{}, simnet.I2PD245, func(w *testNetwork) {
		cfg := w.config()
		cfg.Routers[0].Dial = dialRefused
		cfg.Routers[1].Dial = dialHanging
		cfg.Routers[2].DontPublish = frontend.Auto
		stop := w.start(cfg)
		time.Sleep(10 * time.Minute)
		if s := w.site.Frontend(memberA).Status(); s.RouterUp || s.RouterError == "" {
			t.Errorf("status without a router = %+v, want down with an error", s)
		}
		began := time.Now()
		stop()
		stop()
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("Close took %v, want at most 3s", took)
		}
	})
}

const (
	streamPort = 80
	// streamChunk is the size of each write in bytes. It fits in one packet.
	streamChunk = 1024
)

// A streamRun is one visitor's stream, which carries pseudorandom data at a fixed rate as a
// download or an upload. The receiver records its progress.
type streamRun struct {
	number   uint32
	remote   *simnet.Remote
	upload   bool
	chunks   int
	interval time.Duration

	mu          sync.Mutex
	backend     string // name of the serving backend; empty until known, or if there is only one
	began       time.Time
	reads       []time.Time // times at which a read returned data
	corrupt     bool
	err         error     // from either side
	failed      time.Time // time of the first error
	allReceived bool
	sawEOF      bool // the receiver read all data and then EOF
	done        bool // both sides finished cleanly
}

// send writes all chunks and closes the write side. It keeps its pace even if the stream stalls, so
// the backlog is sent in a burst when the stream resumes.
func (r *streamRun) send(conn net.Conn) error {
	bytes, b := r.dataSource(), make([]byte, streamChunk)
	for range r.chunks {
		bytes.Read(b)
		if _, err := conn.Write(b); err != nil {
			return err
		}
		time.Sleep(r.interval)
	}
	return conn.(interface{ CloseWrite() error }).CloseWrite()
}

// receive reads until EOF and verifies the data.
func (r *streamRun) receive(conn net.Conn) error {
	expected := r.dataSource()
	got, want := make([]byte, 16*streamChunk), make([]byte, 16*streamChunk)
	for left := r.chunks * streamChunk; ; {
		n, err := conn.Read(got)
		expected.Read(want[:n])
		left -= n
		if n > 0 { // an error does not count as progress
			r.recordRead(!bytes.Equal(got[:n], want[:n]) || left < 0, left == 0)
		}
		switch {
		case errors.Is(err, io.EOF) && left == 0:
			r.recordEOF()
			return nil
		case err != nil:
			return fmt.Errorf("%d bytes before the end: %w", left, err)
		}
	}
}

func (r *streamRun) recordRead(corrupt, all bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reads = append(r.reads, time.Now())
	r.corrupt, r.allReceived = r.corrupt || corrupt, all
}

func (r *streamRun) fail(err error) {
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

func (r *streamRun) dataSource() *rand.ChaCha8 {
	var seed [32]byte
	binary.BigEndian.PutUint32(seed[:], r.number)
	return rand.NewChaCha8(seed)
}

// longestStall returns the longest gap between reads that ended after start.
func (r *streamRun) longestStall(start time.Time) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	var longest time.Duration
	for i := 1; i < len(r.reads); i++ {
		if r.reads[i].After(start) {
			longest = max(longest, r.reads[i].Sub(r.reads[i-1]))
		}
	}
	return longest
}

func (r *streamRun) setServer(backend string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.backend = backend
}

func (r *streamRun) server() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.backend
}

// timeToFirstData returns the time from the dial to the first data, or false if none arrived.
func (r *streamRun) timeToFirstData() (time.Duration, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.reads) == 0 {
		return 0, false
	}
	return r.reads[0].Sub(r.began), true
}

// state returns the stream's outcome.
func (r *streamRun) state() (done, corrupt bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.done, r.corrupt, r.err
}

func (r *streamRun) recordEOF() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sawEOF = true
}

// uploadComplete reports whether the stream is an upload that the service has read to the end.
func (r *streamRun) uploadComplete() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.upload && r.sawEOF
}

// numReads returns the number of reads that returned data.
func (r *streamRun) numReads() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.reads)
}

// lastReadTime returns the time of the last read, or the start time if there was none.
func (r *streamRun) lastReadTime() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.reads) == 0 {
		return r.began
	}
	return r.reads[len(r.reads)-1]
}

// streamRuns holds the streams of a test and implements the service that they connect to.
type streamRuns struct {
	w *testNetwork

	mu   sync.Mutex
	list []*streamRun
}

// all returns the streams added so far.
func (s *streamRuns) all() []*streamRun {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.list)
}

// Serve implements backend.Service.
func (s *streamRuns) Serve(ctx context.Context, node backend.Node) error {
	return s.serveAs(ctx, node, "")
}

// serviceFor returns the service for the named backend.
func (s *streamRuns) serviceFor(name string) backend.Service {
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

// serve runs the service's side of a stream, which starts with the stream's number.
func (s *streamRuns) serve(conn net.Conn, backend string) {
	var head [4]byte
	if _, err := io.ReadFull(conn, head[:]); err != nil {
		return // the visitor reports the error too
	}
	r := s.all()[binary.BigEndian.Uint32(head[:])]
	r.setServer(backend)
	side := r.send
	if r.upload {
		side = r.receive
	}
	if err := side(conn); err != nil {
		r.fail(fmt.Errorf("service: %w", err))
	}
}

// add makes remote open a stream after delay and transfer the given number of chunks.
func (s *streamRuns) add(remote *simnet.Remote, upload bool, delay time.Duration, chunks int, interval time.Duration) {
	s.mu.Lock()
	r := &streamRun{number: uint32(len(s.list)), remote: remote, upload: upload, chunks: chunks, interval: interval}
	s.list = append(s.list, r)
	s.mu.Unlock()
	s.w.visitors.Go(func() {
		time.Sleep(delay)
		err := s.dial(r)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.done = err == nil && r.err == nil && r.allReceived
		if err != nil {
			r.err = errors.Join(r.err, fmt.Errorf("remote: %w", err))
			r.failLocked()
		}
	})
}

// dial runs the visitor's side of a stream. An upload is complete once the service has closed its
// side in response.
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
		return r.receive(conn)
	}
	if err := r.send(conn); err != nil {
		return err
	}
	if n, err := conn.Read(make([]byte, 1)); n > 0 || !errors.Is(err, io.EOF) {
		return fmt.Errorf("after the upload: read %d bytes, %w; want EOF", n, err)
	}
	return nil
}

// finished reports whether every stream has completed or failed.
func (s *streamRuns) finished() bool {
	for _, r := range s.all() {
		if done, _, err := r.state(); !done && err == nil {
			return false
		}
	}
	return true
}

// longestStalls returns each stream's longest stall since start, sorted.
func (s *streamRuns) longestStalls(start time.Time) []time.Duration {
	var all []time.Duration
	for _, r := range s.all() {
		all = append(all, r.longestStall(start))
	}
	slices.Sort(all)
	return all
}

var _ backend.Service = (*streamRuns)(nil)

// TestLongRun serves for half an hour, during which every tunnel is rebuilt three times, some
// tunnels fail, and 2 % of all messages are lost.
func TestLongRun(t *testing.T) {
	switches.SkipUnlessLong(t)
	const linkLoss = 0.02
	issued := &issuedLeaseSets{t: t, byPublished: map[time.Time][]byte{}}
	cfg := simnet.Config{
		Seed: 1, Link: simnet.Link{Loss: linkLoss}, PeerLife: time.Hour, Observe: issued.observe,
	}
	inWorld(t, cfg, simnet.I2PD245, func(w *testNetwork) {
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
		if lost > 2*2*linkLoss { // a request and its reply, doubled for requests that depend on lost handshakes
			t.Errorf("%.1f %% of requests lost, want at most %.1f %%", 100*lost, 100*2*2*linkLoss)
		}
		if stats.TunnelsLost < 3 || issued.published < 40 {
			t.Errorf("%d tunnels failed and %d LeaseSets were published, want at least 3 and 40", stats.TunnelsLost, issued.published)
		}
	})
}

// deadLimit is how long the netDB may list a tunnel that no longer exists. The change waits for the
// balancer's PublishGap, and then for 20 s if the publisher's router has just stored a LeaseSet
// because of one of its own tunnels. A lost store is detected after 5 s. The rest covers the path
// to the floodfill and the 1 s polling interval.
const deadLimit = 21*time.Second + 20*time.Second + 5*time.Second + 2*time.Second

// watchNetDB polls the netDB every second and returns the longest time for which it listed a dead
// tunnel.
func (w *testNetwork) watchNetDB(duration time.Duration) (longest time.Duration) {
	w.t.Helper()
	deadSince := map[i2p.Hash]time.Time{} // by gateway
	last := time.Time{}
	for began := time.Now(); time.Since(began) < duration; time.Sleep(time.Second) {
		ls := w.leaseSet()
		if ls == nil {
			w.t.Errorf("%v: the netDB has no LeaseSet", time.Since(began))
			continue
		}
		if ls.Published.Before(last) {
			w.t.Errorf("%v: LeaseSet date went back to %v from %v", time.Since(began), ls.Published, last)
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
				w.t.Errorf("%v: netDB lists a tunnel that has been dead for %v, longer than deadLimit", time.Since(began), age)
			}
		}
	}
	return longest
}

// deadLeases returns the gateways of unexpired leases that match no tunnel of a serving router.
func (w *testNetwork) deadLeases(ls *i2p.LeaseSet2) map[i2p.Hash]bool {
	alive := map[i2p.Hash]bool{}
	for _, m := range []string{memberA, memberB} {
		for _, l := range w.site.Frontend(m).Status().Pool {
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

// issuedLeaseSets checks that no two LeaseSets have the same `published` date, and that the date
// increases on each router and in the netDB.
type issuedLeaseSets struct {
	t    *testing.T
	dest i2p.Hash

	mu          sync.Mutex
	byPublished map[time.Time][]byte
	last        map[string]time.Time // keyed by router name, or "netDB"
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
		s.t.Errorf("%s: LeaseSet date went back to %v from %v", where, ls.Published, s.last[where])
	}
	s.last[where] = ls.Published
}
