package admission

import (
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
)

func TestParseList(t *testing.T) {
	h := i2p.Hash{1, 2, 3}
	for _, name := range []string{h.Base32(), " " + h.Base32(), strings.TrimSuffix(h.Base32(), ".b32.i2p"), i2p.Base64.EncodeToString(h[:])} {
		if list, err := ParseList([]string{name}); err != nil || !list[h] || len(list) != 1 {
			t.Errorf("ParseList(%q) = %v, %v; want only the hash", name, list, err)
		}
	}
	for _, name := range []string{"", "example.i2p", "AAAA", h.Base32()[1:]} {
		if _, err := ParseList([]string{h.Base32(), name}); err == nil {
			t.Errorf("ParseList accepted %q, want an error", name)
		}
	}
}

// TestLimiterInACrowd checks that many distinct visitors use bounded memory and do not reset the
// count of a visitor that keeps retrying.
func TestLimiterInACrowd(t *testing.T) {
	l := Limiter{Each: Rates{1}}
	busy := i2p.Hash{31: 1}
	l.Allow(busy, 0)
	for i := range 5 * maxVisitors {
		if !l.Allow(i2p.Hash{byte(i), byte(i >> 8), byte(i >> 16)}, 0) {
			t.Fatalf("new visitor %d was refused", i)
		}
		if i%1000 == 0 && l.Allow(busy, 0) {
			t.Fatalf("the count was reset after %d visitors", i)
		}
	}
	if n := l.visitors.Len(); n > 2*maxVisitors {
		t.Errorf("%d visitors are tracked, want at most %d", n, 2*maxVisitors)
	}
	if !l.Allow(busy, time.Minute) {
		t.Error("the busy visitor was refused in the next minute, want it allowed")
	}
}

// TestPeriodsDoNotRevealTheStart checks that limiters that start together do not reset together.
func TestPeriodsDoNotRevealTheStart(t *testing.T) {
	resets := map[time.Duration]bool{}
	for range 20 {
		l := Limiter{Total: Rates{0, 1}}
		l.Allow(i2p.Hash{}, 0)
		now := time.Duration(0)
		for !l.Allow(i2p.Hash{}, now) {
			now += time.Second
		}
		if resets[now] = true; now < time.Hour || now > 2*time.Hour {
			t.Errorf("second stream admitted after %v, want between one and two hours", now)
		}
	}
	if len(resets) < 10 {
		t.Errorf("20 limiters reset at %d different times, want at least 10", len(resets))
	}
}
