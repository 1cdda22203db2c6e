package streaming

import (
	"cmp"
	"testing"
	"time"
)

// delayBurst lets the next ten packets from b arrive late.
func delayBurst(w *wire, a, b *end, late time.Duration) {
	remaining := 10
	w.set(func() {
		w.drop = func(from *end, p *Packet) bool {
			if from != b || remaining == 0 {
				return false
			}
			remaining--
			in := Inbound{Data: p.AppendTo(nil)}
			time.AfterFunc(w.delay+late, func() { a.Receive(in) })
			return true
		}
	})
}

// timeToRepair drops one packet from b, and returns how much later b sends it again.
func timeToRepair(w *wire, b *end) time.Duration {
	var victim uint32
	var dropped time.Time
	repaired := make(chan time.Duration, 1)
	w.set(func() {
		w.drop = func(from *end, p *Packet) bool {
			if victim = cmp.Or(victim, p.Seq); from != b || p.Seq != victim {
				return false
			}
			if dropped.IsZero() {
				dropped = time.Now()
				return true
			}
			w.drop = nil
			repaired <- time.Since(dropped)
			return false
		}
	})
	return <-repaired
}

// TestOneReorderingDelaysRepairsBriefly checks that a burst of late packets counts as one event, and
// is forgotten. The reader pauses for as long as a repair takes.
func TestOneReorderingDelaysRepairsBriefly(t *testing.T) {
	const roundTrip = 1400 * time.Millisecond
	for after, want := range map[time.Duration]time.Duration{5 * time.Second: 2 * roundTrip, 30 * time.Second: roundTrip * 8 / 5} {
		highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
			startDownload(t, a, b)
			time.Sleep(20 * time.Second)
			delayBurst(w, a, b, roundTrip*2/3)
			time.Sleep(after)
			if b.Stats().Retransmits < 4 {
				t.Fatalf("the late packets caused %d retransmissions, want at least 4", b.Stats().Retransmits)
			}
			if got := timeToRepair(w, b); got > want {
				t.Errorf("%v after the reordering, a repair took %v, want at most %v", after, got, want)
			}
		})
	}
}

// TestRepeatedReorderingIsTolerated checks that a sender stops retransmitting packets that are
// regularly late.
func TestRepeatedReorderingIsTolerated(t *testing.T) {
	highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
		startDownload(t, a, b)
		time.Sleep(20 * time.Second)
		const bursts = 30
		mistaken := 0
		for range bursts {
			before := b.Stats().Retransmits
			delayBurst(w, a, b, 800*time.Millisecond)
			if time.Sleep(3 * time.Second); b.Stats().Retransmits > before {
				mistaken++
			}
		}
		if mistaken == 0 || mistaken > bursts/3 {
			t.Errorf("%d of %d late bursts were retransmitted, want 1 to %d", mistaken, bursts, bursts/3)
		}
	})
}
