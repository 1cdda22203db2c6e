package proxy

import (
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestSilenceCausesSuspicion checks which traffic of a TCP target triggers a probe.
func TestSilenceCausesSuspicion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &health{}
		for _, step := range []struct {
			name   string
			events []func()
			want   bool
		}{
			{"no traffic", nil, false},
			{"a stream with a greeting", []func(){h.expectGreeting, h.recordReply}, false},
			{"data with a reply", []func(){h.expectReply, h.recordReply}, false},
			{"data without a reply", []func(){h.expectReply, h.recordReply, h.expectReply}, true},
			{"more data within a minute", []func(){h.expectReply}, false},
			{"a new stream within that minute", []func(){h.expectGreeting}, true},
			{"data a minute later", []func(){func() { time.Sleep(quietInterval) }, h.expectReply}, true},
		} {
			for _, event := range step.events {
				event()
			}
			time.Sleep(healthcheck.StallTimeout)
			synctest.Wait()
			if got := h.Suspected(); got != step.want {
				t.Errorf("suspected after %s = %v, want %v", step.name, got, step.want)
			}
			h.Served()
		}
	})
}

// TestHungTCPTarget checks the whole way from a visitor's unanswered data to the report, and back.
func TestHungTCPTarget(t *testing.T) {
	switches.SkipUnlessLong(t) // waits for timeouts
	t.Parallel()
	var hung atomic.Bool
	resumed, checked := make(chan struct{}), make(chan struct{}, 100)
	target := lineTarget(t, func(conn net.Conn) {
		b := make([]byte, 1)
		for {
			_, err := conn.Read(b)
			if hung.Load() {
				<-resumed
			}
			if err != nil {
				checked <- struct{}{}
				return
			}
			conn.Write(b)
		}
	})
	reports := make(chan error, 100)
	w := newReportingWorld(t, &Service{Target: target}, reports)
	await := func(want error) {
		t.Helper()
		for timeout := time.After(testkit.HangLimit); ; {
			select {
			case err := <-reports:
				if errors.Is(err, want) {
					return
				}
			case <-timeout:
				t.Fatalf("no health report of %v", want)
			}
		}
	}
	<-checked
	session := w.dial()
	if !echoes(session) {
		t.Fatal("the session does not work")
	}
	hung.Store(true)
	io.WriteString(session, "x")
	await(healthcheck.ErrNoResponse)
	close(resumed)
	await(nil)
}

// TestProbe checks that only a server that has reacted before, and now serves nobody, counts as hung.
func TestProbe(t *testing.T) {
	switches.SkipUnlessLong(t) // waits for timeouts
	t.Parallel()
	suspected := func(t *testing.T, reacting bool, serve func(net.Conn)) *checker {
		s := Service{Target: lineTarget(t, serve)}
		p := testkit.Must(s.prepare())
		p.health.log = node{w: &world{}}.Logger()
		c := &checker{proxy: p, dialTimeout: dialTimeout}
		testkit.Check(t, c.check(t.Context(), backend.Duty{}))
		if reacting {
			testkit.Until(t, "the first check has seen a reaction", c.hasReacted.Load)
		}
		c.health.Suspect()
		return c
	}
	for name, serve := range map[string]func(*testing.T, net.Conn){
		"greets":      func(t *testing.T, conn net.Conn) { io.WriteString(conn, "hello"); <-t.Context().Done() },
		"reads":       func(_ *testing.T, conn net.Conn) { io.Copy(io.Discard, conn) },
		"never reads": func(t *testing.T, _ net.Conn) { <-t.Context().Done() },
	} {
		t.Run(name, func(t *testing.T) {
			c := suspected(t, name != "never reads", func(conn net.Conn) { serve(t, conn) })
			if err := c.check(t.Context(), backend.Duty{}); err != nil {
				t.Errorf("check after a silence = %v, want nil", err)
			}
		})
	}
	t.Run("hangs", func(t *testing.T) {
		var accepted atomic.Int32
		c := suspected(t, true, func(net.Conn) {
			if accepted.Add(1) > 1 {
				<-t.Context().Done()
			}
		})
		if err := c.check(t.Context(), backend.Duty{}); err == nil || !strings.Contains(err.Error(), "does not respond") {
			t.Fatalf("check after a silence = %v, want a failure", err)
		}
		c.health.recordReply()
		if err := c.check(t.Context(), backend.Duty{}); err != nil {
			t.Errorf("check after a visitor got data = %v, want nil", err)
		}
	})
}
