package dialer

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

const (
	minPause = 100 * time.Millisecond
	maxPause = 2 * time.Second
)

// TestSearchTriesTheLostLeaderLast checks that the other balancers are tried before the lost
// leader. The lost leader may not respond at all, and a new leader does not wait while such an
// attempt times out.
func TestSearchTriesTheLostLeaderLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for start := range 3 {
			s := newCursor(LeaderSearch{Balancers: []string{"a", "b", "c"}, MinDelay: minPause})
			s.index = start
			s.lose("b", time.Minute)
			t0 := time.Now()
			var tried []string
			for range 3 {
				tried = append(tried, s.next())
				s.pause(t.Context(), maxPause)
			}
			if slices.Contains(tried[:2], "b") {
				t.Errorf("starting at index %d: tried %v, want the others before b", start, tried)
			}
			if paused := time.Since(t0); paused != 0 {
				t.Errorf("starting at index %d: paused for %v, want no pause", start, paused)
			}
		}
		alone := newCursor(LeaderSearch{Balancers: []string{"a"}, MinDelay: minPause})
		alone.lose("a", time.Minute)
		if got := alone.next(); got != "a" {
			t.Errorf("with a single balancer: next() = %q, want \"a\"", got)
		}
	})
}

// TestSearchPauses checks that the pauses grow up to the maximum, and that a connection that closes
// immediately does not reset them.
func TestSearchPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newCursor(LeaderSearch{Balancers: []string{"a", "b"}, MinDelay: minPause})
		pause := func() time.Duration {
			start := time.Now()
			s.pause(t.Context(), maxPause)
			return time.Since(start)
		}
		if first := pause(); first == 0 || first > minPause {
			t.Errorf("first pause = %v, want it in (0, %v]", first, minPause)
		}
		for range 10 {
			if d := pause(); d > maxPause {
				t.Errorf("pause = %v, want at most %v", d, maxPause)
			}
		}
		s.lose("a", time.Millisecond)
		if d := pause(); d < maxPause/2 {
			t.Errorf("pause after a connection that closed immediately = %v, want at least %v", d, maxPause/2)
		}
		s.lose("a", 2*time.Second)
		if first, second, third := pause(), pause(), pause(); first != 0 || second != 0 || third == 0 || third > minPause {
			t.Errorf("pauses after a 2s connection = %v, %v, %v; want two attempts without a pause, then a short pause", first, second, third)
		}
	})
}

func TestSearchBeginsWithFirst(t *testing.T) {
	s := newCursor(LeaderSearch{Balancers: []string{"a"}, First: "b"})
	if tried := []string{s.next(), s.next()}; !slices.Equal(tried, []string{"b", "a"}) {
		t.Errorf("tried %v, want b and then a", tried)
	}
}

func TestSearchFollows(t *testing.T) {
	s := newCursor(LeaderSearch{Balancers: []string{"127.0.0.1:1"}, MinDelay: minPause})
	if err := s.follow("10.0.0.1:1"); !errors.Is(err, ErrNoLeader) || s.next() != "127.0.0.1:1" {
		t.Errorf("follow to another machine without TLS = %v, want ErrNoLeader and the redirect ignored", err)
	}
	for range maxRedirects {
		if err := s.follow("127.0.0.1:2"); err != nil || s.next() != "127.0.0.1:2" {
			t.Errorf("follow = %v, want nil and the redirect followed", err)
		}
	}
	if err := s.follow("127.0.0.1:2"); !errors.Is(err, ErrNoLeader) || s.next() != "127.0.0.1:1" {
		t.Errorf("follow after %d consecutive redirects = %v, want ErrNoLeader and the redirect ignored", maxRedirects, err)
	}
	if err := s.follow("127.0.0.1:2"); err != nil {
		t.Errorf("follow after the refused redirect = %v, want nil", err)
	}
}

// TestRun checks how each kind of Attempt affects the next one, and which are reported as failures.
func TestRun(t *testing.T) {
	const leader = "127.0.0.1:2"
	errDenied := errors.New("denied")
	steps := []struct {
		attempt          Attempt
		minWait, maxWait time.Duration // until the next attempt
		failure          error
	}{
		{Attempt{Redirect: leader}, 0, 0, nil},
		{Attempt{Err: ErrNoLeader, MaxDelay: maxPause}, minPause / 2, minPause, ErrNoLeader},
		{Attempt{Redirect: "10.0.0.1:1", MaxDelay: maxPause}, minPause, 2 * minPause, ErrNoLeader}, // it needs TLS
		{Attempt{Err: errDenied, Delay: time.Minute}, time.Minute / 2, time.Minute, errDenied},
		{Attempt{Err: errDenied, Led: true, MaxDelay: maxPause}, 0, 0, errDenied},
	}
	synctest.Test(t, func(t *testing.T) {
		var failure error
		var tried []string
		var ended time.Time
		search := LeaderSearch{Balancers: []string{"127.0.0.1:1"}, MinDelay: minPause, Failed: func(_ string, err error) { failure = err }}
		search.Run(t.Context(), func(balancer string) Attempt {
			i := len(tried)
			tried = append(tried, balancer)
			if i > 0 {
				last, waited := steps[i-1], time.Since(ended)
				if waited < last.minWait || waited > last.maxWait || !errors.Is(failure, last.failure) {
					t.Errorf("after %+v: waited %v and reported %v, want %v to %v and %v", last.attempt, waited, failure, last.minWait, last.maxWait, last.failure)
				}
			}
			if i == len(steps) {
				return Attempt{Done: true}
			}
			time.Sleep(2 * minUptime)
			failure, ended = nil, time.Now()
			return steps[i].attempt
		})
		if len(tried) != len(steps)+1 || tried[1] != leader {
			t.Errorf("tried %v, want %d attempts, the second at %s", tried, len(steps)+1, leader)
		}
	})
}
