package plugin

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// program returns the path of a fake of the given kind, such as "good" or "good-2".
func program(t testing.TB, kind string) string {
	t.Helper()
	switches.SkipUnlessConfines(t)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), kind)
	if err := os.Symlink(self, path); err != nil {
		t.Fatal(err)
	}
	return path
}

// A rig is a running Supervisor.
type rig struct {
	t      testing.TB
	node   *memNode
	sup    *Supervisor
	logs   *logtest.Buffer
	cancel context.CancelFunc
	done   chan error

	began time.Time // when Serve was called
}

// fast shortens the delays that the Supervisor waits out. It shortens no timeout that a healthy plugin
// could miss on a busy machine.
func fast(s *Supervisor) {
	s.cfg.Probation = 200 * time.Millisecond
	s.timing.saveGrace = time.Second
	s.timing.backoff.first = 50 * time.Millisecond
	s.timing.backoff.limit = 200 * time.Millisecond
}

func start(t testing.TB, c Config, change ...func(*Supervisor)) *rig {
	t.Helper()
	logs := new(logtest.Buffer)
	log := slog.New(slog.NewTextHandler(logs, &slog.HandlerOptions{Level: slog.LevelDebug}))
	return startOn(t, newMemNode(t, log), logs, c, change...)
}

func startOn(t testing.TB, node *memNode, logs *logtest.Buffer, c Config, change ...func(*Supervisor)) *rig {
	t.Helper()
	if c.Name == "" {
		c.Name = "site"
	}
	c.StartLimit = cmp.Or(c.StartLimit, testkit.HangLimit)
	c.DrainLimit = cmp.Or(c.DrainLimit, time.Hour) // a stop that waits for it fails the test
	sup, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	// A test that needs one of these timeouts to expire shortens it.
	sup.timing.accept = testkit.HangLimit
	sup.timing.preface = testkit.HangLimit
	sup.timing.portGrace = testkit.HangLimit
	sup.timing.saveGrace = testkit.HangLimit
	for _, f := range change {
		f(sup)
	}
	r := &rig{t: t, node: node, sup: sup, logs: logs, done: make(chan error, 1)}
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel, r.began = cancel, time.Now()
	go func() { r.done <- sup.Serve(ctx, node) }()
	t.Cleanup(func() {
		cancel()
		<-sup.idle()
		if t.Failed() {
			all := logs.String()
			t.Logf("log:\n%s", all[max(0, len(all)-8000):])
		}
	})
	return r
}

// idle returns a channel that is closed once Serve is not running.
func (s *Supervisor) idle() <-chan struct{} {
	c := make(chan struct{})
	go func() {
		defer close(c)
		for {
			s.mu.Lock()
			serving := s.serving
			s.mu.Unlock()
			if !serving {
				return
			}
			time.Sleep(time.Millisecond)
		}
	}()
	return c
}

// stop cancels Serve and checks that it returns nil.
func (r *rig) stop() {
	r.t.Helper()
	r.cancel()
	r.wait(nil)
}

func (r *rig) wait(want error) {
	r.t.Helper()
	select {
	case err := <-r.done:
		if err != want {
			r.t.Errorf("Serve = %v, want %v", err, want)
		}
	case <-time.After(testkit.HangLimit):
		r.t.Fatal("timed out waiting for Serve to return")
	}
}

func (r *rig) untilLogged(text string) {
	r.t.Helper()
	testkit.Until(r.t, "the log to contain "+text, func() bool { return strings.Contains(r.logs.String(), text) })
}

func (r *rig) pid() int {
	for _, i := range r.sup.Stats().Instances {
		if i.State == Running {
			return i.PID
		}
	}
	return 0
}

func (r *rig) untilRunning() (pid int) {
	r.t.Helper()
	testkit.Until(r.t, "the plugin to be running", func() bool { pid = r.pid(); return pid != 0 })
	return pid
}

// finalStats returns the statistics once all streams have ended. A visitor sees its stream's data and end
// before they are counted.
func (r *rig) finalStats() Stats {
	r.t.Helper()
	testkit.Until(r.t, "all streams to end", func() bool { return r.sup.Stats().StreamsOpen == 0 })
	return r.sup.Stats()
}

// A neighbour is another service on the same Node, which the plugin must not affect.
type neighbour struct {
	cancel context.CancelFunc
	done   chan struct{}
	mu     sync.Mutex
	rounds int
	err    error
}

const neighbourPort = 99

func startNeighbour(t *testing.T, node *memNode) *neighbour {
	t.Helper()
	ln, err := node.Listen(neighbourPort)
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() { io.Copy(c, c); c.Close() }()
		}
	}()
	ctx, cancel := context.WithCancel(context.Background())
	n := &neighbour{cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(n.done)
		for ctx.Err() == nil {
			n.round(node)
			time.Sleep(time.Millisecond)
		}
	}()
	t.Cleanup(func() { cancel(); <-n.done; ln.Close() })
	return n
}

func (n *neighbour) round(node *memNode) {
	c, err := node.dial(context.Background(), neighbourPort)
	if err == nil {
		_, err = c.Write([]byte("x"))
		if err == nil {
			_, err = io.ReadFull(c, make([]byte, 1))
		}
		c.Close()
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.rounds++
	if err != nil {
		n.err = err
	}
}

func (n *neighbour) completed() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.rounds
}

// check verifies that the plugin has not broken the neighbour, and does not block it now. It then
// stops the neighbour.
func (n *neighbour) check(t *testing.T) {
	t.Helper()
	want := n.completed() + 10
	testkit.Until(t, "the neighbour service to serve 10 more streams", func() bool { return n.completed() >= want })
	n.cancel()
	<-n.done
	if n.err != nil {
		t.Errorf("neighbour service failed: %v", n.err)
	}
}

var _ backend.Service = (*Supervisor)(nil)
