package datamove

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

// A scene is a move of one file, to which the plugin adds a line at its stop.
type scene struct {
	source           Source
	target           Target
	from, to         string
	stopped, started bool
}

var firstContent = strings.Repeat("first\n", 30_000)

func newScene(t *testing.T) *scene {
	s := &scene{from: filepath.Join(t.TempDir(), "notes"), to: filepath.Join(t.TempDir(), "notes")}
	testkit.WriteFile(t, s.from, firstContent, 0o600)
	s.source = Source{
		Offer:    Offer{ID: 1, Services: []Service{{Name: "notes"}}},
		Dirs:     []string{filepath.Dir(s.from)},
		Progress: func(Progress) {},
		Stop: func(context.Context) error {
			s.stopped = true
			return os.WriteFile(s.from, []byte(firstContent+"last\n"), 0o600)
		},
	}
	s.target = Target{
		Begin: func(context.Context, *Offer) ([]string, error) { return []string{filepath.Dir(s.to)}, nil },
		Try: func(context.Context) error {
			s.started = true
			return nil
		},
	}
	return s
}

// run returns the result of Send. wrap may replace the sender's end of the connection.
func (s *scene) run(t *testing.T, wrap func(net.Conn) net.Conn) error {
	near, far := net.Pipe()
	received := make(chan error)
	go func() { received <- Receive(t.Context(), far, s.target) }()
	err := Send(t.Context(), wrap(near), s.source)
	<-received
	return err
}

func unwrapped(conn net.Conn) net.Conn { return conn }

func (s *scene) isComplete() bool {
	content, _ := os.ReadFile(s.to)
	return s.started && string(content) == firstContent+"last\n"
}

// A failingConn fails after a number of writes. A silent one then discards them.
type failingConn struct {
	net.Conn
	writes   int
	isSilent bool
	failed   bool
}

func (c *failingConn) Write(p []byte) (int, error) {
	if c.writes > 0 {
		c.writes--
		return c.Conn.Write(p)
	}
	c.failed = true
	if !c.isSilent {
		c.Close()
	}
	return len(p), nil
}

// TestSuccessMeansAllData cuts the connection at each write.
func TestSuccessMeansAllData(t *testing.T) {
	for _, isSilent := range []bool{false, true} {
		for writes, done := 0, false; !done; writes++ {
			synctest.Test(t, func(t *testing.T) {
				s := newScene(t)
				conn := &failingConn{writes: writes, isSilent: isSilent}
				began := time.Now()
				err := s.run(t, func(c net.Conn) net.Conn {
					conn.Conn = c
					return conn
				})

				done = !conn.failed
				if (err == nil) != done || s.isComplete() != done || s.started != done {
					t.Errorf("cut after %d writes: error %v, complete = %v, started = %v", writes, err, s.isComplete(), s.started)
				}
				if took := time.Since(began); took > 2*silenceTimeout+heartbeatInterval {
					t.Errorf("cut after %d writes: both sides have returned after %v", writes, took)
				}
			})
		}
	}
}

func TestSlowStepsAreNoSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScene(t)
		stop, try := s.source.Stop, s.target.Try
		slowly := func(step func(context.Context) error) func(context.Context) error {
			return func(ctx context.Context) error {
				time.Sleep(5 * time.Minute)
				return step(ctx)
			}
		}
		s.source.Stop = slowly(stop)
		s.target.Try = slowly(try)
		if err := s.run(t, unwrapped); err != nil || !s.isComplete() {
			t.Errorf("error %v, complete = %v; want a whole move", err, s.isComplete())
		}
	})
}

func TestSenderLearnsTheReason(t *testing.T) {
	reason := errors.New("the reason")
	for name, c := range map[string]struct {
		spoil func(*scene)
		want  string
		stops bool
	}{
		"refusal": {func(s *scene) {
			s.target.Begin = func(context.Context, *Offer) ([]string, error) { return nil, reason }
		}, reason.Error(), false},
		"failed write": {func(s *scene) {
			s.source.Progress = func(p Progress) {
				if p.Step == Copying {
					os.Remove(filepath.Dir(s.to))
				}
			}
		}, "no such file", false},
		"failed start": {func(s *scene) { s.target.Try = func(context.Context) error { return reason } }, reason.Error(), true},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newScene(t)
			c.spoil(s)
			if err := s.run(t, unwrapped); !strings.Contains(fmt.Sprint(err), c.want) || s.stopped != c.stops {
				t.Errorf("%s: error %v, stopped = %v; want %q and %v", name, err, s.stopped, c.want, c.stops)
			}
		})
	}
}
