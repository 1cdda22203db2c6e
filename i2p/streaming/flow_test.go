package streaming

import (
	"cmp"
	"io"
	"sync/atomic"
	"testing"
	"time"
)

// farBubble has a round trip of 1.4 s.
func farBubble(t *testing.T, test func(t *testing.T, w *wire, a, b *end)) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		w.set(func() { w.delay, w.rate, w.queue = 700*time.Millisecond, 2<<20, time.Minute })
		test(t, w, a, b)
	})
}

// startDownload has b send to a without end, and returns both ends.
func startDownload(t *testing.T, a, b *end) (dialled, accepted *Stream) {
	dialled, accepted = connect(t, a, b)
	go io.Copy(writerOnly{accepted}, noise(1, 1<<30))
	go io.Copy(io.Discard, dialled)
	return dialled, accepted
}

func bytesDuring(e *end, d time.Duration) int {
	before := e.Stats().BytesIn
	time.Sleep(d)
	return int(e.Stats().BytesIn - before)
}

// Acks are further apart than i2pd's first packets, and cause no retransmission.
func TestAcksOfALongTransfer(t *testing.T) {
	farBubble(t, func(t *testing.T, w *wire, a, b *end) {
		startDownload(t, a, b)
		time.Sleep(5 * time.Second)
		before := a.packets()
		time.Sleep(14 * time.Second)
		if acks, again := a.packets()-before, b.Stats().Retransmits; acks < 30 || acks >= 100 || again > 0 {
			t.Errorf("%d acks in ten round trips, %d retransmissions", acks, again)
		}
	})
}

// All streams together stay within what the peer's router can decrypt after a loss.
func TestWindowIsShared(t *testing.T) {
	for delays, want := range map[[2]uint16]int{{1, 1}: maxWindow, {1, 0}: wideWindow, {61000, 0}: javaWindow} {
		farBubble(t, func(t *testing.T, w *wire, a, b *end) {
			startDownload(t, a, b)
			dialled, accepted := startDownload(t, a, b)
			for _, delay := range delays {
				ack := Packet{SendID: accepted.id, ReceiveID: dialled.id, Flags: FlagDelay | FlagNoAck, Delay: delay}
				b.Receive(Inbound{Data: ack.AppendTo(nil)})
			}
			time.Sleep(16 * time.Second)
			before := b.packets()
			time.Sleep(4 * 1400 * time.Millisecond)
			if got := (b.packets() - before) / 4; got > want || got < want*2/3 {
				t.Errorf("after delays %v: %d packets in a round trip, want nearly %d", delays, got, want)
			}
		})
	}
}

// i2pd acks nothing of a download that its client has aborted. That does not hold up the others.
func TestSilentStreamLeavesTheWindow(t *testing.T) {
	farBubble(t, func(t *testing.T, w *wire, a, b *end) {
		w.set(func() { w.rate = 100_000 })
		_, aborted := startDownload(t, a, b)
		startDownload(t, a, b)
		time.Sleep(20 * time.Second)
		w.set(func() { w.drop = func(_ *end, p *Packet) bool { return p.ReceiveID == aborted.id } })
		time.Sleep(5 * time.Second)
		if rate := bytesDuring(a, 20*time.Second) / 20; rate < 75_000 {
			t.Errorf("the other stream has %d of 100,000 bytes a second", rate)
		}
	})
}

// Routers replace tunnels without notice. A longer one is not taken for congestion for long.
func TestLongerPath(t *testing.T) {
	farBubble(t, func(t *testing.T, w *wire, a, b *end) {
		w.set(func() { w.rate = 100_000 })
		startDownload(t, a, b)
		time.Sleep(20 * time.Second)
		w.set(func() { w.delay = time.Second })
		if rate := bytesDuring(a, 30*time.Second) / 30; rate < 70_000 {
			t.Errorf("%d of 100,000 bytes a second", rate)
		}
	})
}

// i2pd drops a stream whose data arrives without the SYN reply, and a busy path is likely to lose that.
func TestReplyOnABusyPathGoesAlone(t *testing.T) {
	farBubble(t, func(t *testing.T, w *wire, a, b *end) {
		ln, err := b.Listen(80)
		if err != nil {
			t.Fatal(err)
		}
		var packets [3]int
		for i := range packets {
			time.AfterFunc(time.Duration(i)*400*time.Millisecond, func() { a.Dial(t.Context(), b.remote, 0, 80) })
		}
		for i := range packets {
			before := b.packets()
			conn, _ := ln.Accept()
			conn.Write(make([]byte, 100_000))
			time.Sleep(300 * time.Millisecond)
			packets[i] = b.packets() - before
		}
		if want := [3]int{initialWindow, 1, 1}; packets != want {
			t.Errorf("three streams began with %v packets, want %v", packets, want)
		}
	})
}

// Routers on a busy machine add many times the round trip of a short path.
func TestBusyMachine(t *testing.T) {
	bubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		w.set(func() { w.delay, w.rate, w.queue = 5*time.Millisecond, 500_000, time.Minute })
		startDownload(t, a, b)
		time.Sleep(time.Second)
		w.set(func() { w.delay = 125 * time.Millisecond })
		if rate := bytesDuring(a, 10*time.Second) / 10; rate < 350_000 {
			t.Errorf("%d of 500,000 bytes a second", rate)
		}
	})
}

type failureCounter struct {
	Link
	failures atomic.Int32
}

func (c *failureCounter) PathFailed(*Remote) { c.failures.Add(1) }
func (c *failureCounter) PeerDone(*Remote)   {}

// A packet that is lost twice condemns a slow path, but not one that carries a large window.
func TestFastPathSurvivesRepeatedLoss(t *testing.T) {
	for rate, want := range map[int]int32{30_000: 1, 2 << 20: 0} {
		farBubble(t, func(t *testing.T, w *wire, a, b *end) {
			link := &failureCounter{Link: b}
			b.paths = link
			w.set(func() { w.rate = rate })
			startDownload(t, a, b)
			time.Sleep(20 * time.Second)
			var victim uint32
			drops := 0
			w.set(func() {
				w.drop = func(from *end, p *Packet) bool {
					if from != b || drops == 2 {
						return false
					}
					if victim = cmp.Or(victim, p.Seq); p.Seq == victim {
						drops++
					}
					return p.Seq == victim
				}
			})
			time.Sleep(10 * time.Second)
			if got, again := link.failures.Load(), b.Stats().Retransmits; got != want || again < 2 {
				t.Errorf("at %d B/s: %d path failures and %d retransmissions, want %d failures", rate, got, again, want)
			}
		})
	}
}
