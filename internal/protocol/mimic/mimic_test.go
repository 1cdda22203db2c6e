package mimic

import (
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
)

// The order of leases that expire in the same second is stable, and reveals neither their tunnel
// IDs, their routers nor fractions of the second.
func TestOrderOfTies(t *testing.T) {
	now, rising := time.Unix(1000, 0), 0
	for i := range uint32(1000) {
		a := []i2p.Lease{{Tunnel: 2 * i, End: now.Add(time.Minute)}}
		b := []i2p.Lease{{Tunnel: 2*i + 1, End: now.Add(time.Minute + time.Millisecond)}}
		listed := List([][]i2p.Lease{a, b}, now)
		if !slices.Equal(listed, List([][]i2p.Lease{b, a}, now)) {
			t.Fatal("the order depends on that of the routers")
		}
		if listed[0] == a[0] {
			rising++
		}
	}
	if rising < 400 || rising > 600 {
		t.Errorf("%d of 1000 pairs are in the order of their tunnel IDs", rising)
	}
}

// Schedules have exactly the pairs of phases that an i2pd can have, equally often.
func TestPhases(t *testing.T) {
	now, seen := time.Unix(1000, 0), map[Rhythm]int{}
	for number := range uint64(225) {
		r := NewRhythm(number)
		if seen[r]++; r.Renewal(now).Sub(r.Replacement(now))%(5*time.Second) != 0 {
			t.Errorf("phases %v and %v", r.renew, r.replace)
		}
	}
	for r, n := range seen {
		if n != 5 {
			t.Errorf("phases %v and %v occur %d times in 225, want 5", r.renew, r.replace, n)
		}
	}
}

// Two publications are never closer than i2pd's 20 s, and a change delays the second by under 40 s.
func TestPublishIn(t *testing.T) {
	last := time.Unix(1000, 0)
	for since := time.Duration(0); since < time.Minute; since += 100 * time.Millisecond {
		wait := PublishIn(last, last.Add(since))
		if apart := since + wait; apart < 20*time.Second || wait > 0 && apart >= 40*time.Second {
			t.Errorf("a change after %v is published after %v", since, apart)
		}
	}
}
