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
	"github.com/onelease/onelease/internal/lib/memconn"
	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/internal/testkit/logtest"
)

// A site has a Server and its clients. It uses the real clock: yamux shares timers between its
// sessions, which synctest does not allow.
type site struct {
	t      *testing.T
	server *Server
	log    logtest.Buffer
	ctx    context.Context
	stop   context.CancelFunc
	group  sync.WaitGroup

	mu    sync.Mutex
	conns map[string][]*memconn.Conn // by backend
	shut  bool                       // all connections are refused
}

// newSite returns a site whose router does not answer. The end of the test checks that nothing
// is left running.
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
	if s.server, err = NewServer(cfg); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		s.stop()
		s.server.Close()
		s.group.Wait()
		testkit.Until(t, "all goroutines have ended", func() bool { return runtime.NumGoroutine() <= before })
		if t.Failed() {
			t.Log(s.log.String())
		}
	})
	return s
}

func (s *site) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(&s.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// dial connects a client that the server takes for that backend.
func (s *site) dial(backend string) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.shut {
		return nil, syscall.ECONNREFUSED
	}
	client, server := memconn.Pair("guests")
	s.conns[backend] = append(s.conns[backend], client)
	s.group.Go(func() { s.server.ServeConn(s.ctx, server, backend) })
	return client, nil
}

// cut resets a backend's connections; shut says whether new ones are refused.
func (s *site) cut(backend string, shut bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.shut = shut
	for _, c := range s.conns[backend] {
		c.Reset()
	}
	s.conns[backend] = nil
}

// client runs a Client of that backend until stop is called.
func (s *site) client(backend string) (c *Client, stop func()) {
	s.t.Helper()
	c, err := NewClient(ClientConfig{
		Name: "router-1", Dial: func(context.Context) (net.Conn, error) { return s.dial(backend) }, Logger: s.logger(),
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return c, s.running(func(ctx context.Context) { c.Run(ctx) })
}

// running runs f until stop is called, and stop waits for its end.
func (s *site) running(f func(context.Context)) (stop func()) {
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

// A visit is a running Guest, and the calls of its frontend to a balancer.
type visit struct {
	*Guest
	stop  func()
	calls chan net.Conn
}

func (s *site) visit(c *Client, cfg Config) *visit {
	v := &visit{calls: make(chan net.Conn, 16)}
	if cfg.Control == nil {
		cfg.Control = func(ctx context.Context, conn net.Conn) error {
			select {
			case v.calls <- conn:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
	v.Guest = c.NewGuest(cfg)
	v.stop = s.running(func(ctx context.Context) { _ = v.Run(ctx) })
	return v
}

func (v *visit) isOpen() bool {
	open, _ := v.Open()
	return open
}

// greets reports whether the guest's SAM server answers HELLO.
func (v *visit) greets(t *testing.T) {
	t.Helper()
	if err := v.hello(); err != nil {
		t.Error(err)
	}
}

func (v *visit) hello() error {
	conn, err := v.DialSAM(context.Background())
	if err != nil {
		return err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(time.Minute))
	fmt.Fprintln(conn, "HELLO VERSION MIN=3.3 MAX=3.3")
	backendConn, err := bufio.NewReader(conn).ReadString('\n')
	if err == nil && !strings.Contains(backendConn, "RESULT=OK") {
		err = errors.New(backendConn)
	}
	return err
}
