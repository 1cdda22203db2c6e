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

// A lost leader may not answer at all, and each attempt costs time that a new leader does not
// wait for.
func TestSearchTriesTheLostLeaderLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for start := range 3 {
			s := NewLeaderSearch(Dialer{}, []string{"a", "b", "c"}, minPause)
			s.next = start
			s.Lost("b", time.Minute)
			began := time.Now()
			var tried []string
			for range 3 {
				tried = append(tried, s.Next())
				s.Pause(t.Context(), maxPause)
			}
			if slices.Contains(tried[:2], "b") {
				t.Errorf("from %d on: tried %v, want the others before b", start, tried)
			}
			if paused := time.Since(began); paused != 0 {
				t.Errorf("from %d on: paused for %v, want no pause", start, paused)
			}
		}
		alone := NewLeaderSearch(Dialer{}, []string{"a"}, minPause)
		alone.Lost("a", time.Minute)
		if got := alone.Next(); got != "a" {
			t.Errorf("alone: tried %q", got)
		}
	})
}

// The pauses grow up to the longest, also after a connection that ended at once.
func TestSearchPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewLeaderSearch(Dialer{}, []string{"a", "b"}, minPause)
		pause := func() time.Duration {
			began := time.Now()
			s.Pause(t.Context(), maxPause)
			return time.Since(began)
		}
		if first := pause(); first == 0 || first > minPause {
			t.Errorf("the first pause is %v", first)
		}
		for range 10 {
			if long := pause(); long > maxPause {
				t.Errorf("paused for %v", long)
			}
		}
		s.Lost("a", time.Millisecond)
		if long := pause(); long < maxPause/2 {
			t.Errorf("paused for %v after a connection that ended at once", long)
		}
		s.Lost("a", 2*time.Second)
		if first, second, third := pause(), pause(), pause(); first != 0 || second != 0 || third == 0 || third > minPause {
			t.Errorf("after a connection of 2 s: pauses of %v, %v and %v, want two tries without one", first, second, third)
		}
	})
}

func TestSearchFollows(t *testing.T) {
	s := NewLeaderSearch(Dialer{}, []string{"127.0.0.1:1"}, minPause)
	if err := s.Follow("10.0.0.1:1"); !errors.Is(err, ErrNoLeader) || s.Next() != "127.0.0.1:1" {
		t.Errorf("to another machine in the clear: %v", err)
	}
	for range maxRedirects {
		if err := s.Follow("127.0.0.1:2"); err != nil || s.Next() != "127.0.0.1:2" {
			t.Errorf("a redirect was not followed: %v", err)
		}
	}
	if err := s.Follow("127.0.0.1:2"); !errors.Is(err, ErrNoLeader) || s.Next() != "127.0.0.1:1" {
		t.Errorf("after %d redirects in a row: %v", maxRedirects, err)
	}
	if err := s.Follow("127.0.0.1:2"); err != nil {
		t.Errorf("later: %v", err)
	}
}
