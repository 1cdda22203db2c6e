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
			s := NewLeaderSearch(Dialer{}, []string{"a", "b", "c"}, minPause)
			s.next = start
			s.Lost("b", time.Minute)
			t0 := time.Now()
			var tried []string
			for range 3 {
				tried = append(tried, s.Next())
				s.Pause(t.Context(), maxPause)
			}
			if slices.Contains(tried[:2], "b") {
				t.Errorf("starting at index %d: tried %v, want the others before b", start, tried)
			}
			if paused := time.Since(t0); paused != 0 {
				t.Errorf("starting at index %d: paused for %v, want no pause", start, paused)
			}
		}
		alone := NewLeaderSearch(Dialer{}, []string{"a"}, minPause)
		alone.Lost("a", time.Minute)
		if got := alone.Next(); got != "a" {
			t.Errorf("with a single balancer: Next() = %q, want \"a\"", got)
		}
	})
}

// TestSearchPauses checks that the pauses grow up to the maximum, and that a connection that closes
// immediately does not reset them.
func TestSearchPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewLeaderSearch(Dialer{}, []string{"a", "b"}, minPause)
		pause := func() time.Duration {
			start := time.Now()
			s.Pause(t.Context(), maxPause)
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
		s.Lost("a", time.Millisecond)
		if d := pause(); d < maxPause/2 {
			t.Errorf("pause after a connection that closed immediately = %v, want at least %v", d, maxPause/2)
		}
		s.Lost("a", 2*time.Second)
		if first, second, third := pause(), pause(), pause(); first != 0 || second != 0 || third == 0 || third > minPause {
			t.Errorf("pauses after a 2s connection = %v, %v, %v; want two attempts without a pause, then a short pause", first, second, third)
		}
	})
}

func TestSearchFollows(t *testing.T) {
	s := NewLeaderSearch(Dialer{}, []string{"127.0.0.1:1"}, minPause)
	if err := s.Follow("10.0.0.1:1"); !errors.Is(err, ErrNoLeader) || s.Next() != "127.0.0.1:1" {
		t.Errorf("Follow to another machine without TLS = %v, want ErrNoLeader and the redirect ignored", err)
	}
	for range maxRedirects {
		if err := s.Follow("127.0.0.1:2"); err != nil || s.Next() != "127.0.0.1:2" {
			t.Errorf("Follow = %v, want nil and the redirect followed", err)
		}
	}
	if err := s.Follow("127.0.0.1:2"); !errors.Is(err, ErrNoLeader) || s.Next() != "127.0.0.1:1" {
		t.Errorf("Follow after %d consecutive redirects = %v, want ErrNoLeader and the redirect ignored", maxRedirects, err)
	}
	if err := s.Follow("127.0.0.1:2"); err != nil {
		t.Errorf("Follow after the refused redirect = %v, want nil", err)
	}
}
