package streaming

import (
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/internal/testkit"
)

// fetchWithLosses has a strict visitor fetch a page that takes the application the given time. It loses the
// site's first packets whose positions are bits of lost. It returns the numbers of the packets that were
// sent before the first ack, and the size of those with the number 0.
func fetchWithLosses(t *testing.T, applicationDelay time.Duration, lost uint) (numbers []uint32, replyBytes int) {
	const size = 20_000
	w := newUniformWire(1)
	w.delay, w.strict = 700*time.Millisecond, true
	w.rate, w.queue = 10<<20, time.Second // keeps the packets in order
	site, visitor := w.add(t, Config{}), w.add(t, Config{})
	ln := testkit.Must(site.Listen(80))
	go func() {
		if conn, err := ln.Accept(); err == nil {
			time.Sleep(applicationDelay)
			conn.Write(make([]byte, size))
		}
	}()
	firstAck := time.Now().Add(3 * w.delay)
	w.drop = func(from *end, p *Packet) bool {
		if from != site || !time.Now().Before(firstAck) {
			return false
		}
		numbers = append(numbers, p.Seq)
		if p.Seq == 0 {
			replyBytes += len(p.Payload)
		}
		return lost&(1<<(len(numbers)-1)) != 0
	}

	conn := testkit.Must(visitor.Dial(WithConnectDelay(t.Context(), time.Second), site.remote, 0, 80))
	defer conn.Reset()
	conn.SetDeadline(time.Now().Add(10 * time.Second))
	conn.Write([]byte("request"))
	if n, err := io.ReadFull(conn, make([]byte, size)); err != nil {
		t.Errorf("after %v and the losses %05b: read %d of %d bytes: %v", applicationDelay, lost, n, size, err)
	}
	w.set(func() { w.drop = nil })
	return numbers, replyBytes
}

func TestLeadIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		numbers, replyBytes := fetchWithLosses(t, 0, 0)
		if want := []uint32{0, 1, 0, 2, 1, 3, 4}; len(numbers) < len(want) || !slices.Equal(numbers[:len(want)], want) {
			t.Errorf("numbers of the first packets = %v, want %v", numbers, want)
		}
		if replyBytes != 0 {
			t.Errorf("the reply and its copy carry %d bytes of data, want 0", replyBytes)
		}
	})
}

// TestStreamSurvivesEarlyLosses loses any of the first six packets, except both copies of one.
func TestStreamSurvivesEarlyLosses(t *testing.T) {
	const bothReplies, bothFirstPackets = 0b00101, 0b10010
	for lost := range uint(1 << 6) {
		if lost&bothReplies == bothReplies || lost&bothFirstPackets == bothFirstPackets {
			continue
		}
		for _, applicationDelay := range []time.Duration{0, 500 * time.Millisecond} {
			synctest.Test(t, func(t *testing.T) { fetchWithLosses(t, applicationDelay, lost) })
		}
	}
}

// TestGapBeforeTheFirstAck has a visitor that, like i2pd, sends no ack while a late packet of the first
// window is missing.
func TestGapBeforeTheFirstAck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const missing, size = firstAckReach + 3, 30_000
		w := newUniformWire(1)
		w.delay = 700 * time.Millisecond
		w.rate, w.queue = 10<<20, time.Second // keeps the packets in order
		site, visitor := w.add(t, Config{}), w.add(t, Config{})
		go respondAndClose(testkit.Must(site.Listen(80)), make([]byte, size))
		transmissions, requested := 0, false
		w.set(func() {
			w.drop = func(from *end, p *Packet) bool {
				isSYN := p.Flags&FlagSync != 0
				switch {
				case from == visitor:
					return !isSYN && transmissions < 2
				case isSYN && transmissions == 0:
					requested = requested || (p.Flags&FlagDelay != 0 && p.Delay > 0)
				case p.Seq == missing:
					transmissions++
					return transmissions == 1
				}
				return false
			}
		})

		conn := testkit.Must(visitor.Dial(t.Context(), site.remote, 0, 80))
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(25 * time.Second)) // the third timeout is after 17 s
		if n, err := io.ReadFull(conn, make([]byte, size)); err != nil {
			t.Errorf("read %d of %d bytes: %v", n, size, err)
		}
		w.set(func() {
			if !requested {
				t.Error("the SYN reply requests no ack")
			}
		})
	})
}

// TestEarlyGapBeforeTheFirstAck loses all of the first window but its ends. Like i2pd, the visitor sends no ack
// until it has a packet behind the gap that its first ack can report.
func TestEarlyGapBeforeTheFirstAck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const firstLost, lastLost, size = 2, 15, 30_000
		w := newUniformWire(1)
		w.delay = 700 * time.Millisecond
		w.rate, w.queue = 10<<20, time.Second // keeps the packets in order
		site, visitor := w.add(t, Config{}), w.add(t, Config{})
		go respondAndClose(testkit.Must(site.Listen(80)), make([]byte, size))
		transmissions, mayAck := map[uint32]int{}, false
		w.set(func() {
			w.drop = func(from *end, p *Packet) bool {
				if from == visitor {
					return p.Flags&FlagSync == 0 && !mayAck
				}
				transmissions[p.Seq]++
				isLost := p.Seq >= firstLost && p.Seq <= lastLost && transmissions[p.Seq] == 1
				mayAck = mayAck || (!isLost && p.Seq > firstLost && p.Seq <= firstAckReach)
				return isLost
			}
		})

		conn := testkit.Must(visitor.Dial(t.Context(), site.remote, 0, 80))
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(15 * time.Second)) // a handshake gets replies for that long
		if n, err := io.ReadFull(conn, make([]byte, size)); err != nil {
			t.Errorf("read %d of %d bytes: %v", n, size, err)
		}
	})
}
