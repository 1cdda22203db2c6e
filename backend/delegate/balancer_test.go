package delegate

import (
	"context"
	"errors"
	"io"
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
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/testkit"
)

// A cluster is a set of in-memory fake balancers, keyed by address.
type cluster struct {
	mu        sync.Mutex
	balancers map[string]*fake
}

func (c *cluster) dial(ctx context.Context, addr string) (net.Conn, error) {
	c.mu.Lock()
	b := c.balancers[addr]
	c.mu.Unlock()
	if b == nil {
		return nil, errors.New("no such balancer")
	}
	return b.dial(ctx)
}

// A fake is a balancer that issues delegations.
type fake struct {
	controlpb.UnimplementedControlServer
	t    *testing.T
	keys *i2p.Keys

	mu       sync.Mutex
	listener *memconn.Listener // nil while it is down
	server   *grpc.Server
	redirect *controlpb.Redirect // set if the balancer is not the leader
	err      error
	mute     bool // never reply
	lifetime time.Duration
	handOver bool                           // whether the operator allows handing over the master key
	corrupt  func(*controlpb.DelegateReply) // modifies the reply
	calls    []call
}

type call struct {
	at      time.Time
	request *controlpb.DelegateRequest
}

// add starts a fake leader that issues delegations for 24 h.
func (c *cluster) add(t *testing.T, addr string, keys *i2p.Keys) *fake {
	b := &fake{t: t, keys: keys, lifetime: 24 * time.Hour}
	b.start()
	t.Cleanup(b.stop)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.balancers == nil {
		c.balancers = map[string]*fake{}
	}
	c.balancers[addr] = b
	return b
}

func (b *fake) start(options ...grpc.ServerOption) {
	ln, server := memconn.Listen("balancer"), grpc.NewServer(options...)
	controlpb.RegisterControlServer(server, b)
	b.mu.Lock()
	b.listener, b.server = ln, server
	b.mu.Unlock()
	go server.Serve(ln)
}

// stop stops the balancer abruptly, like a crash.
func (b *fake) stop() {
	b.mu.Lock()
	server := b.server
	b.listener, b.server = nil, nil
	b.mu.Unlock()
	if server != nil {
		server.Stop()
	}
}

func (b *fake) dial(ctx context.Context) (net.Conn, error) {
	b.mu.Lock()
	ln := b.listener
	b.mu.Unlock()
	if ln == nil {
		return nil, errors.New("connection refused")
	}
	return ln.Dial(ctx)
}

// set calls change with the balancer's lock held.
func (b *fake) set(change func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	change()
}

// requests returns the requests received so far.
func (b *fake) requests() []call {
	b.mu.Lock()
	defer b.mu.Unlock()
	return append([]call(nil), b.calls...)
}

// Delegate implements controlpb.ControlServer.
func (b *fake) Delegate(ctx context.Context, r *controlpb.DelegateRequest) (*controlpb.DelegateReply, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mute {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	b.calls = append(b.calls, call{time.Now(), r})
	if b.err != nil {
		return nil, b.err
	}
	if b.redirect != nil {
		return &controlpb.DelegateReply{Redirect: b.redirect}, nil
	}
	reply := &controlpb.DelegateReply{Destination: b.keys.Destination.Bytes()}
	if r.GetHandOver() && b.handOver {
		reply.PrivateKeys = b.keys.Bytes()
	} else {
		key := i2p.SigningPublicKey{Type: i2p.SigType(r.GetSigType()), Key: r.GetTransientKey()}
		reply.OfflineSignature = signOffline(b.t, b.keys, key, time.Now().Add(b.lifetime))
	}
	if b.corrupt != nil {
		b.corrupt(reply)
	}
	return reply, nil
}

func signOffline(t *testing.T, keys *i2p.Keys, key i2p.SigningPublicKey, expires time.Time) []byte {
	o, err := i2p.SignOffline(keys, key, expires)
	if err != nil {
		t.Error(err)
		return nil
	}
	return o.AppendTo(nil)
}

// A fixture is a Client with one balancer at "b1".
type fixture struct {
	*Client
	t       *testing.T
	keys    *i2p.Keys
	cluster cluster
	leader  *fake
	log     *strings.Builder
}

// inBubble runs a test of a Client in virtual time.
func inBubble(t *testing.T, change func(*Config), test func(t *testing.T, r *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &fixture{t: t, keys: testkit.Keys(t), log: &strings.Builder{}}
		r.leader = r.cluster.add(t, "b1", r.keys)
		cfg := Config{Name: "web-1", Balancers: []string{"b1"}, Dial: r.cluster.dial, Logger: logger(r.log)}
		if change != nil {
			change(&cfg)
		}
		client, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		r.Client = client
		test(t, r)
	})
}

// run runs the Client for the duration of body.
func (r *fixture) run(body func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	body()
	cancel()
	if err := <-done; err != nil {
		r.t.Errorf("Run: %v", err)
	}
	r.leader.stop()
}

// within waits up to limit until cond returns true.
func (r *fixture) within(limit time.Duration, what string, cond func() bool) {
	r.t.Helper()
	for began := time.Now(); !cond(); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > limit {
			r.t.Fatalf("timed out waiting for %s after %v; status = %+v", what, limit, r.Status())
		}
	}
}

// A lockedWriter is a writer that is safe for concurrent use.
type lockedWriter struct {
	mu sync.Mutex
	w  io.Writer
}

func (l *lockedWriter) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(b)
}

func logger(w io.Writer) *slog.Logger { return slog.New(slog.NewTextHandler(&lockedWriter{w: w}, nil)) }
