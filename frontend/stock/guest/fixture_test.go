package guest

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// A site is a Server and its clients. It uses the real clock, because yamux shares timers between
// its sessions, which synctest does not allow.
type site struct {
	t      *testing.T
	server *Server
	log    logtest.Buffer
	ctx    context.Context
	stop   context.CancelFunc
	group  sync.WaitGroup

	mu       sync.Mutex
	conns    map[string][]*memconn.Conn // by backend
	refusing bool                       // if set, new connections are refused
}

// newSite returns a site whose router refuses connections. When the test ends, it checks that no
// goroutine has leaked.
func newSite(t *testing.T, change func(*ServerConfig)) *site {
	t.Helper()
	before := runtime.NumGoroutine()
	s := &site{t: t, conns: map[string][]*memconn.Conn{}}
	s.ctx, s.stop = context.WithCancel(t.Context())
	cfg := ServerConfig{
		Name: "router-1", Member: true, Publisher: true, Logger: s.logger(),
		Frontend: func() (frontend.Config, error) {
			return frontend.Config{Router: frontend.RouterConfig{Dial: func(context.Context) (net.Conn, error) { return nil, syscall.ECONNREFUSED }}}, nil
		},
	}
	if change != nil {
		change(&cfg)
	}
	var err error
	s.server, err = NewServer(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		s.stop()
		s.server.Close()
		s.group.Wait()
		testkit.Until(t, "all goroutines have exited", func() bool { return runtime.NumGoroutine() <= before })
		if t.Failed() {
			t.Log(s.log.String())
		}
	})
	return s
}

func (s *site) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(&s.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// dial opens a connection that the server attributes to the given backend.
func (s *site) dial(backend string) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.refusing {
		return nil, syscall.ECONNREFUSED
	}
	client, server := memconn.Pair("guests")
	s.conns[backend] = append(s.conns[backend], client)
	s.group.Go(func() { s.server.ServeConn(s.ctx, server, backend) })
	return client, nil
}

// resetConns resets the connections of a backend. If refuse is true, new connections are refused from then
// on.
func (s *site) resetConns(backend string, refuse bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refusing = refuse
	for _, c := range s.conns[backend] {
		c.Reset()
	}
	s.conns[backend] = nil
}

// client runs a Client for the given backend until stop is called.
func (s *site) client(backend string) (c *Client, stop func()) {
	s.t.Helper()
	c, err := NewClient(ClientConfig{
		Name: "router-1", Dial: func(context.Context) (net.Conn, error) { return s.dial(backend) }, Logger: s.logger(),
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return c, s.start(func(ctx context.Context) { c.Run(ctx) })
}

// start runs f in a goroutine. The returned function cancels f and waits for it to return.
func (s *site) start(f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(s.ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		f(ctx)
	}()
	return func() {
		cancel()
		<-done
	}
}

// A testGuest is a running Guest, together with the connections that its frontend opens to a
// balancer.
type testGuest struct {
	*Guest
	stop         func()
	controlConns chan net.Conn
}

func (s *site) startGuest(c *Client, cfg Config) *testGuest {
	v := &testGuest{controlConns: make(chan net.Conn, 16)}
	if cfg.Control == nil {
		cfg.Control = func(ctx context.Context, conn net.Conn) error {
			select {
			case v.controlConns <- conn:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
	v.Guest = c.NewGuest(cfg)
	v.stop = s.start(func(ctx context.Context) { _ = v.Run(ctx) })
	return v
}

func (v *testGuest) isOpen() bool {
	open, _ := v.Open()
	return open
}

// checkHello checks that the guest's SAM server replies to HELLO.
func (v *testGuest) checkHello(t *testing.T) {
	t.Helper()
	if err := v.hello(); err != nil {
		t.Error(err)
	}
}

func (v *testGuest) hello() error {
	conn, err := v.DialSAM(context.Background())
	if err != nil {
		return err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(testkit.HangLimit))
	fmt.Fprintln(conn, "HELLO VERSION MIN=3.3 MAX=3.3")
	reply, err := bufio.NewReader(conn).ReadString('\n')
	if err == nil && !strings.Contains(reply, "RESULT=OK") {
		err = errors.New(reply)
	}
	return err
}
