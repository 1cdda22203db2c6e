package streaming

import (
	"slices"
	"testing"
	"time"
)

// TestAcksOfALongTransfer checks that the acks of a long transfer are spaced further apart than
// i2pd's initial pacing interval, and that this causes no retransmissions.
func TestAcksOfALongTransfer(t *testing.T) {
	highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
		startDownload(t, a, b)
		time.Sleep(5 * time.Second)
		before := a.packets()
		time.Sleep(14 * time.Second)
		if acks, retransmits := a.packets()-before, b.Stats().Retransmits; acks < 30 || acks >= 100 || retransmits > 0 {
			t.Errorf("%d acks in ten round trips and %d retransmissions, want 30 to 99 acks and no retransmissions", acks, retransmits)
		}
	})
}

// TestRoundTripsSeenByAnUploader checks how much each ack adds to the round trip that the sender
// measures. i2pd's window grows only while its samples stay below their average, which starts at
// the first sample after its initial window.
func TestRoundTripsSeenByAnUploader(t *testing.T) {
	highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		time.Sleep(2 * time.Second)
		const packets = 200
		var arrived [packets + 1]time.Time
		var added []time.Duration
		w.set(func() {
			w.drop = func(from *end, p *Packet) bool {
				if from == b && p.AckThrough > promptAckPackets {
					added = append(added, time.Since(arrived[p.AckThrough]).Round(10*time.Millisecond))
				}
				return true
			}
		})
		for seq := uint32(1); seq <= packets; seq++ {
			w.set(func() { arrived[seq] = time.Now() })
			p := Packet{SendID: accepted.id, ReceiveID: dialled.id, Seq: seq, Payload: []byte("x")}
			b.Receive(Inbound{Data: p.AppendTo(nil)})
			time.Sleep(31 * time.Millisecond)
		}
		const interval = 200 * time.Millisecond
		want := []time.Duration{2 * interval, 2 * interval, 2 * interval, 0, 0, 0, 0, 0, interval, 0, 0, 0, 0, 0, interval, 0}
		w.set(func() {
			if len(added) < len(want) || !slices.Equal(added[:len(want)], want) {
				t.Errorf("the acks were delayed by %v, want them to begin with %v", added, want)
			}
		})
	})
}

// TestAcksBehindAGap checks that a gap is reported immediately, and then at intervals that let
// i2pd's pacing timer fire, which retransmits the missing packet.
func TestAcksBehindAGap(t *testing.T) {
	highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
		dialled, accepted := connect(t, a, b)
		time.Sleep(2 * time.Second)
		w.set(func() { w.cut = true })
		before := b.packets()
		for seq := range uint32(20) {
			p := Packet{SendID: accepted.id, ReceiveID: dialled.id, Seq: seq + 2, Payload: []byte("x")}
			b.Receive(Inbound{Data: p.AppendTo(nil)})
			if time.Sleep(100 * time.Millisecond); seq == 0 && b.packets() != before+1 {
				t.Errorf("%d acks for the first packet behind the gap, want 1", b.packets()-before)
			}
		}
		if acks := b.packets() - before; acks < 4 || acks > 7 {
			t.Errorf("%d acks in two seconds, want 4 to 7", acks)
		}
	})
}
