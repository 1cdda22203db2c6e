package mimic

import (
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
)

// TestOrderOfTies checks that the order of leases that expire in the same second is stable, and
// does not reveal their tunnel IDs, their routers or their sub-second expiry times.
func TestOrderOfTies(t *testing.T) {
	now, ascending := time.Unix(1000, 0), 0
	for i := range uint32(1000) {
		a := []i2p.Lease{{Tunnel: 2 * i, End: now.Add(time.Minute)}}
		b := []i2p.Lease{{Tunnel: 2*i + 1, End: now.Add(time.Minute + time.Millisecond)}}
		listed := List([][]i2p.Lease{a, b}, now, 1)
		if !slices.Equal(listed, List([][]i2p.Lease{b, a}, now, 1)) {
			t.Fatal("lease order depends on the order of the routers")
		}
		if listed[0] == a[0] {
			ascending++
		}
	}
	if ascending < 400 || ascending > 600 {
		t.Errorf("%d of 1000 pairs are ordered by tunnel ID, want 400 to 600", ascending)
	}
}

// TestPhases checks that schedules use exactly the pairs of phases that i2pd can have, each equally
// often.
func TestPhases(t *testing.T) {
	now, seen := time.Unix(1000, 0), map[Rhythm]int{}
	for number := range uint64(225) {
		r := NewRhythm(number)
		if seen[r]++; r.Renewal(now).Sub(r.Replacement(now))%(5*time.Second) != 0 {
			t.Errorf("phases %v and %v, want a difference that is a multiple of 5s", r.renew, r.replace)
		}
	}
	for r, n := range seen {
		if n != 5 {
			t.Errorf("phases %v and %v occur %d times in 225, want 5", r.renew, r.replace, n)
		}
	}
}

// TestPublishIn checks that two publications are at least 20 s apart, as with i2pd, and that a
// delayed publication follows the previous one by less than 40 s.
func TestPublishIn(t *testing.T) {
	last := time.Unix(1000, 0)
	for since := time.Duration(0); since < time.Minute; since += 100 * time.Millisecond {
		wait := PublishIn(last, last.Add(since))
		if apart := since + wait; apart < 20*time.Second || (wait > 0 && apart >= 40*time.Second) {
			t.Errorf("a change after %v is published after %v, want at least 20s, and less than 40s if delayed", since, apart)
		}
	}
}
