package frontend

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// A world is a simulated network with one router, a leading balancer at address "b1" and a frontend
// between them, all in one synctest bubble.
type world struct {
	t        *testing.T
	network  *simnet.Network
	router   *simnet.Router
	keys     *i2p.Keys
	control  *balancers
	leader   *fakeBalancer
	frontend *Frontend
	log      *logBuffer
	stop     func() // stops Run and checks its result
}

// inWorld runs test in a bubble, with a world whose frontend is running. If change is not nil, it
// may modify the Config. Everything is stopped when test returns, and the bubble fails the test if
// a goroutine leaks.
func inWorld(t *testing.T, profile simnet.Profile, change func(*Config), test func(w *world)) {
	t.Helper()
	inPreparedWorld(t, profile, func(_ *world, cfg *Config) {
		if change != nil {
			change(cfg)
		}
	}, test)
}

// inPreparedWorld is like inWorld, but prepare may modify the world as well as the Config.
func inPreparedWorld(t *testing.T, profile simnet.Profile, prepare func(*world, *Config), test func(w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, profile)
		cfg := w.config()
		prepare(w, &cfg)
		w.run(cfg)
		defer w.network.Close()
		defer w.leader.stop()
		defer w.stop()
		test(w)
	})
}

func newWorld(t *testing.T, profile simnet.Profile) *world {
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	network := simnet.New(simnet.Config{Seed: 1, Logger: slog.New(slog.DiscardHandler)})
	w := &world{t: t, network: network, keys: keys, log: &logBuffer{}}
	w.router = network.NewRouter(simnet.RouterConfig{Name: "r1", Profile: profile})
	w.leader = startBalancer(t, keys)
	w.control = &balancers{byAddr: map[string]*fakeBalancer{"b1": w.leader}}
	return w
}

func (w *world) config() Config {
	return Config{
		Name:    "f1",
		Router:  RouterConfig{Dial: w.router.DialI2CP},
		Control: ControlConfig{Balancers: []string{"b1"}, Dial: w.control.Dial},
		Logger:  slog.New(slog.NewTextHandler(w.log, &slog.HandlerOptions{Level: slog.LevelDebug})),
	}
}

func (w *world) run(cfg Config) {
	w.t.Helper()
	f, err := New(cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	w.frontend = f
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- f.Run(ctx) }()
	w.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			w.t.Errorf("Run: %v", err)
		}
	})
}

// until waits up to a minute of virtual time for ok to return true.
func (w *world) until(what string, ok func() bool) {
	w.t.Helper()
	w.within(time.Minute, what, ok)
}

func (w *world) within(limit time.Duration, what string, ok func() bool) {
	w.t.Helper()
	for end := time.Now().Add(limit); ; {
		synctest.Wait()
		if ok() {
			return
		}
		if time.Now().After(end) {
			w.t.Fatalf("timed out after %v waiting for: %s\nstatus %+v\nlog:\n%s", limit, what, w.frontend.Status(), w.log)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func (w *world) untilServing() {
	w.t.Helper()
	w.until("the frontend serves", func() bool { return w.frontend.Status().Serving })
}

func (w *world) tryAttach() (*sam.PacketClient, error) {
	return sam.Dial(context.Background(), sam.ClientConfig{Dial: w.frontend.DialSAM})
}

// attach attaches a backend that passes incoming packets to received.
func (w *world) attach(id string, received func(sam.Packet), status func(uint32, error)) *sam.PacketClient {
	w.t.Helper()
	client, err := sam.Dial(context.Background(), sam.ClientConfig{
		Dial: w.frontend.DialSAM, ID: id, OnPacket: received, OnStatus: status, SendStatus: true,
	})
	if err != nil {
		w.t.Fatal(err)
	}
	return client
}

// A logBuffer is a log that tests can read while it is being written.
type logBuffer struct{ logtest.Buffer }

// count returns the number of occurrences of text in the log.
func (l *logBuffer) count(text string) int { return strings.Count(l.String(), text) }

// A memoryListener is an in-memory SAM port.
type memoryListener interface {
	Dial(ctx context.Context) (net.Conn, error)
}

// inListener is like inWorld, but the frontend has a SAM listener.
func inListener(t *testing.T, change func(*Config), test func(ln memoryListener)) {
	t.Helper()
	var ln *memconn.Listener
	inPreparedWorld(t, simnet.I2PD258, func(_ *world, cfg *Config) {
		ln = memconn.Listen("SAM")
		cfg.SAM = []net.Listener{ln}
		change(cfg)
	}, func(*world) { test(ln) })
}

// otherLeases returns leases of routers that exist in no test.
func otherLeases() []*controlpb.Lease {
	var leases []*controlpb.Lease
	for i := range byte(12) {
		gateway := i2p.Hash{1, i}
		leases = append(leases, &controlpb.Lease{Gateway: gateway[:], TunnelId: uint32(i), EndMs: time.Now().Add(2 * time.Minute).UnixMilli()})
	}
	return leases
}

// balancers holds the fake balancers by address. Its Dial method is suitable for a ControlConfig.
type balancers struct {
	mu     sync.Mutex
	byAddr map[string]*fakeBalancer
}

func (b *balancers) add(addr string, fake *fakeBalancer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.byAddr[addr] = fake
}

// Dial implements ControlConfig.Dial.
func (b *balancers) Dial(ctx context.Context, addr string) (net.Conn, error) {
	b.mu.Lock()
	fake := b.byAddr[addr]
	b.mu.Unlock()
	if fake == nil {
		return nil, errors.New("no such balancer")
	}
	fake.mu.Lock()
	ln := fake.listener
	fake.mu.Unlock()
	if ln == nil {
		return nil, errors.New("balancer is down")
	}
	return ln.Dial(ctx)
}

// A fakeBalancer serves the real control protocol. The fields guarded by mu determine its replies.
type fakeBalancer struct {
	controlpb.UnimplementedControlServer
	keys          *i2p.Keys
	options       i2p.Mapping
	serverOptions []grpc.ServerOption

	mu              sync.Mutex
	listener        *memconn.Listener // nil while the balancer is down
	server          *grpc.Server
	isLeader        bool
	redirect        string // the leader that it redirects to while it is not the leader
	mute            bool   // if set, it sends no heartbeats
	noSession       bool   // if set, it signs no session configurations
	noInstall       bool   // if set, it signs no LeaseSets
	term, seq       uint64
	published       time.Time
	stream          controlpb.Control_AttachServer // the stream of the frontend that attached last
	hellos          []*controlpb.Hello
	pools           []*controlpb.Pool
	sessionRequests []*controlpb.SessionRequest
	installed       []*controlpb.Installed
	probes          []*controlpb.ProbeReply
	looks           []*controlpb.LookReply
	heartbeats      int
	attaches        int
}

// startBalancer starts a fake balancer that is the leader.
func startBalancer(t *testing.T, keys *i2p.Keys) *fakeBalancer {
	b := &fakeBalancer{keys: keys, isLeader: true, term: 1}
	b.options = i2p.Mapping{"inbound.quantity": "3", "i2cp.dontPublishLeaseSet": "true"}
	b.start()
	t.Cleanup(b.stop)
	return b
}

func (b *fakeBalancer) start() {
	ln, server := memconn.Listen("balancer"), grpc.NewServer(b.serverOptions...)
	controlpb.RegisterControlServer(server, b)
	b.mu.Lock()
	b.listener, b.server = ln, server
	b.mu.Unlock()
	go server.Serve(ln)
}

// stop stops the balancer abruptly, as if it had crashed.
func (b *fakeBalancer) stop() {
	b.mu.Lock()
	server := b.server
	b.listener, b.server, b.stream = nil, nil, nil
	b.mu.Unlock()
	if server != nil {
		server.Stop()
	}
}

// count calls read with mu held and returns the result.
func (b *fakeBalancer) count(read func() int) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return read()
}

func (b *fakeBalancer) lastSeq() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.seq
}

// set calls change with mu held.
func (b *fakeBalancer) set(change func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	change()
}

// Attach implements controlpb.ControlServer.
func (b *fakeBalancer) Attach(stream controlpb.Control_AttachServer) error {
	b.mu.Lock()
	leads, redirect, term := b.isLeader, b.redirect, b.term
	b.attaches++
	b.mu.Unlock()
	if !leads {
		return stream.Send(&controlpb.BalancerMessage{Kind: &controlpb.BalancerMessage_Redirect{Redirect: &controlpb.Redirect{Leader: redirect}}})
	}
	m, err := stream.Recv()
	if err != nil {
		return err
	}
	idKey, err := b.keys.StreamIDKey()
	if err != nil {
		return err
	}
	welcome := &controlpb.Welcome{Term: term, Destination: b.keys.Destination.Bytes(), StreamIdKey: idKey}
	if err := stream.Send(&controlpb.BalancerMessage{Kind: &controlpb.BalancerMessage_Welcome{Welcome: welcome}}); err != nil {
		return err
	}
	b.set(func() { b.hellos, b.stream = append(b.hellos, m.GetHello()), stream })
	go b.sendHeartbeats(stream)
	for {
		m, err := stream.Recv()
		if err != nil {
			return nil
		}
		b.handle(stream, m)
	}
}

// sendHeartbeats sends heartbeats while the balancer is the leader.
func (b *fakeBalancer) sendHeartbeats(stream controlpb.Control_AttachServer) {
	ticker := time.NewTicker(500 * time.Millisecond)
	defer ticker.Stop()
	for {
		select {
		case <-stream.Context().Done():
			return
		case <-ticker.C:
		}
		b.mu.Lock()
		if b.isLeader && !b.mute {
			stream.Send(&controlpb.BalancerMessage{Kind: &controlpb.BalancerMessage_Heartbeat{Heartbeat: &controlpb.Heartbeat{}}})
		}
		b.mu.Unlock()
	}
}

func (b *fakeBalancer) handle(stream controlpb.Control_AttachServer, m *controlpb.FrontendMessage) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch kind := m.GetKind().(type) {
	case *controlpb.FrontendMessage_SessionRequest:
		b.sessionRequests = append(b.sessionRequests, kind.SessionRequest)
		if !b.noSession {
			stream.Send(b.session())
		}
	case *controlpb.FrontendMessage_Pool:
		b.pools = append(b.pools, kind.Pool)
		if !b.noInstall && len(kind.Pool.GetLeases()) > 0 {
			stream.Send(b.signLocked(kind.Pool.GetLeases(), 5*time.Minute))
		}
	case *controlpb.FrontendMessage_Installed:
		b.installed = append(b.installed, kind.Installed)
	case *controlpb.FrontendMessage_ProbeReply:
		b.probes = append(b.probes, kind.ProbeReply)
	case *controlpb.FrontendMessage_LookReply:
		b.looks = append(b.looks, kind.LookReply)
	case *controlpb.FrontendMessage_Heartbeat:
		b.heartbeats++
	}
}

func (b *fakeBalancer) session() *controlpb.BalancerMessage {
	config, err := i2cp.BuildSessionConfig(b.keys, b.keys.Destination, b.options, time.Now())
	if err != nil {
		panic(err)
	}
	return &controlpb.BalancerMessage{Kind: &controlpb.BalancerMessage_Session{Session: &controlpb.Session{Config: config}}}
}

// signLocked signs the next LeaseSet.
func (b *fakeBalancer) signLocked(leases []*controlpb.Lease, lifetime time.Duration) *controlpb.BalancerMessage {
	now := time.Now().Truncate(time.Second)
	if !now.After(b.published) {
		now = b.published.Add(time.Second)
	}
	b.published, b.seq = now, b.seq+1
	key, err := b.keys.EpochKey(0)
	if err != nil {
		panic(err)
	}
	ls := &i2p.LeaseSet2{
		Destination: b.keys.Destination, Published: now, Expires: now.Add(lifetime),
		Keys: []i2p.EncryptionKey{{Type: i2p.CryptoX25519, Key: key.PublicKey().Bytes()}},
	}
	for _, l := range leases {
		ls.Leases = append(ls.Leases, i2p.Lease{Gateway: i2p.Hash(l.GetGateway()), Tunnel: l.GetTunnelId(), End: time.UnixMilli(l.GetEndMs())})
	}
	raw, err := ls.Sign(b.keys)
	if err != nil {
		panic(err)
	}
	return &controlpb.BalancerMessage{Kind: &controlpb.BalancerMessage_Install{Install: &controlpb.Install{
		Term: b.term, Seq: b.seq, LeaseSet: raw,
		Keys: []*controlpb.PrivateKey{{Type: uint32(i2p.CryptoX25519), Key: key.Bytes()}},
	}}}
}

// send sends m to the frontend.
func (b *fakeBalancer) send(m *controlpb.BalancerMessage) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.stream.Send(m)
}

// lastPool returns the last reported pool, or nil if there is none.
func (b *fakeBalancer) lastPool() *controlpb.Pool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.pools) == 0 {
		return nil
	}
	return b.pools[len(b.pools)-1]
}

// lastInstalled returns the last reply to an Install, or nil if there is none.
func (b *fakeBalancer) lastInstalled() *controlpb.Installed {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.installed) == 0 {
		return nil
	}
	return b.installed[len(b.installed)-1]
}
