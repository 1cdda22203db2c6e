package streaming

import (
	"cmp"
	"io"
	"sync/atomic"
	"testing"
	"time"
)

// highLatencyBubble is like bubble, with a round-trip time of 1.4 s.
func highLatencyBubble(t *testing.T, test func(t *testing.T, w *wire, a, b *end)) {
	uniformBubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		w.set(func() { w.delay, w.rate, w.queue = 700*time.Millisecond, 2<<20, time.Minute })
		test(t, w, a, b)
	})
}

// startDownload starts an endless transfer from b to a, and returns both ends of the stream.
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

// TestWindowIsShared checks that all streams together stay within the number of packets that the
// peer's router can still decrypt after a loss.
func TestWindowIsShared(t *testing.T) {
	for delays, want := range map[[2]uint16]int{{1, 1}: maxWindow, {1, 0}: wideWindow, {javaChoke, 1}: pausedJavaWindow} {
		highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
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

// TestSilentStreamLeavesTheWindow checks that a stream that gets no acks does not stall the others.
// i2pd stops acknowledging a download when its client aborts it.
func TestSilentStreamLeavesTheWindow(t *testing.T) {
	highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
		w.set(func() { w.rate = 100_000 })
		_, aborted := startDownload(t, a, b)
		startDownload(t, a, b)
		time.Sleep(20 * time.Second)
		w.set(func() { w.drop = func(_ *end, p *Packet) bool { return p.ReceiveID == aborted.id } })
		time.Sleep(5 * time.Second)
		if rate := bytesDuring(a, 20*time.Second) / 20; rate < 75_000 {
			t.Errorf("rate of the other stream = %d B/s, want at least 75,000 of 100,000", rate)
		}
	})
}

// TestLongerPath checks that a longer path is only briefly mistaken for congestion. Routers replace
// tunnels without notice.
func TestLongerPath(t *testing.T) {
	highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
		w.set(func() { w.rate = 100_000 })
		startDownload(t, a, b)
		time.Sleep(20 * time.Second)
		w.set(func() { w.delay = time.Second })
		if rate := bytesDuring(a, 30*time.Second) / 30; rate < 70_000 {
			t.Errorf("rate after the path became longer = %d B/s, want at least 70,000 of 100,000", rate)
		}
	})
}

// TestReplyOnABusyPathGoesAlone checks that on a busy path the SYN reply is sent without data
// behind it. i2pd drops a stream whose data arrives without the SYN reply, and a busy path is
// likely to lose the reply.
func TestReplyOnABusyPathGoesAlone(t *testing.T) {
	highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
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
		if want := [3]int{initialWindow + 2, 1, 1}; packets != want { // with the two copies
			t.Errorf("three streams began with %v packets, want %v", packets, want)
		}
	})
}

// TestBusyMachine checks that throughput holds when routers on a busy machine add a delay of many
// times the round trip of a short path.
func TestBusyMachine(t *testing.T) {
	uniformBubble(t, Config{}, func(t *testing.T, w *wire, a, b *end) {
		w.set(func() { w.delay, w.rate, w.queue = 5*time.Millisecond, 500_000, time.Minute })
		startDownload(t, a, b)
		time.Sleep(time.Second)
		w.set(func() { w.delay = 125 * time.Millisecond })
		if rate := bytesDuring(a, 10*time.Second) / 10; rate < 350_000 {
			t.Errorf("rate after the delay increased = %d B/s, want at least 350,000 of 500,000", rate)
		}
	})
}

type failureCounter struct {
	Link
	failures atomic.Int32
}

func (c *failureCounter) PathFailed(*Remote) { c.failures.Add(1) }
func (c *failureCounter) PeerDone(*Remote)   {}

// TestFastPathSurvivesRepeatedLoss checks that losing a packet twice marks a slow path as failed,
// but not a path that carries a large window.
func TestFastPathSurvivesRepeatedLoss(t *testing.T) {
	for rate, want := range map[int]int32{30_000: 1, 2 << 20: 0} {
		highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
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
			if got, retransmits := link.failures.Load(), b.Stats().Retransmits; got != want || retransmits < 2 {
				t.Errorf("at %d B/s: %d path failures and %d retransmissions, want %d failures", rate, got, retransmits, want)
			}
		})
	}
}

// TestQueueOfOthers checks that a transfer keeps most of its rate behind a long queue that it did not
// cause. i2pd's uploads build such queues, also on the path of the acks.
func TestQueueOfOthers(t *testing.T) {
	highLatencyBubble(t, func(t *testing.T, w *wire, a, b *end) {
		w.set(func() { w.rate = 100_000 })
		startDownload(t, a, b)
		time.Sleep(20 * time.Second)
		for range 20 {
			w.set(func() { w.delay += 45 * time.Millisecond })
			time.Sleep(100 * time.Millisecond)
		}
		if rate := bytesDuring(a, 30*time.Second) / 30; rate < 45_000 {
			t.Errorf("rate behind a queue of 1.8 s = %d B/s, want at least 45,000 of 100,000", rate)
		}
	})
}
