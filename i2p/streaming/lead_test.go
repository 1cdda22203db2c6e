package streaming

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/test/testkit"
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

// A deadTunnel is a PathLink whose route, once it has died, loses packets until a stream reports that.
type deadTunnel struct {
	*end
	isDead bool // guarded by the wire's lock
}

// newDeadTunnel returns a site with such a route, and a strict visitor. SYN replies are lost only if losesReplies is set.
func newDeadTunnel(t *testing.T, delay time.Duration, losesReplies bool) (site *deadTunnel, visitor *end) {
	w := newUniformWire(1)
	w.delay, w.strict = delay, true
	w.rate, w.queue = 10<<20, time.Second // keeps the packets in order
	site = &deadTunnel{end: w.add(t, Config{})}
	site.setLink(site)
	w.drop = func(from *end, p *Packet) bool {
		return from == site.end && site.isDead && (losesReplies || p.Flags&FlagSync == 0)
	}
	return site, w.add(t, Config{})
}

func (d *deadTunnel) die()               { d.wire.set(func() { d.isDead = true }) }
func (d *deadTunnel) reroute()           { d.wire.set(func() { d.isDead = false }) }
func (d *deadTunnel) PathFailed(*Remote) { d.reroute() }
func (d *deadTunnel) PeerDone(*Remote)   {}

// respondSlowly writes a small packet to the next stream at each interval, until that stream or the test ends.
func respondSlowly(ctx context.Context, ln net.Listener, interval time.Duration) {
	conn, err := ln.Accept()
	for err == nil {
		_, err = conn.Write(make([]byte, leadPayload))
		select {
		case <-time.After(interval):
		case <-ctx.Done():
			return
		}
	}
}

// expectResponse opens a stream, and reads the given number of bytes from it.
func expectResponse(t *testing.T, visitor, site *end, port uint16, size int) {
	t.Helper()
	conn, err := visitor.Dial(t.Context(), site.remote, 0, port)
	if err != nil {
		t.Fatal(err)
	}
	conn.SetDeadline(time.Now().Add(time.Minute))
	if n, err := io.ReadFull(conn, make([]byte, size)); err != nil {
		t.Errorf("read %d of %d bytes: %v", n, size, err)
	}
}

// TestResponseBeginsInADeadTunnel has a response that is longer than the first window, so new packets are ready
// to overtake the lead after the timeout.
func TestResponseBeginsInADeadTunnel(t *testing.T) {
	const size = 80_000
	for _, delay := range []time.Duration{20 * time.Millisecond, 700 * time.Millisecond} {
		for _, losesReplies := range []bool{true, false} {
			t.Run(fmt.Sprintf("delay %v, lost replies %t", delay, losesReplies), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					site, visitor := newDeadTunnel(t, delay, losesReplies)
					go respondAndClose(testkit.Must(site.Listen(80)), make([]byte, size))
					site.die()
					expectResponse(t, visitor, site.end, 80, size)
				})
			})
		}
	}
}

// TestResponseBeginsInAnOutage is like TestResponseBeginsInADeadTunnel, but the router finds another route by itself.
func TestResponseBeginsInAnOutage(t *testing.T) {
	const size = 80_000
	for _, outage := range []time.Duration{time.Second, 6 * time.Second, 12 * time.Second} {
		t.Run(outage.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				site, visitor := newDeadTunnel(t, 700*time.Millisecond, true)
				site.setLink(site.end)
				go respondAndClose(testkit.Must(site.Listen(80)), make([]byte, size))
				site.die()
				time.AfterFunc(outage, site.reroute)
				expectResponse(t, visitor, site.end, 80, size)
			})
		})
	}
}

// TestOtherStreamChangesTheRoute begins a response at various times before an older stream's timeout.
func TestOtherStreamChangesTheRoute(t *testing.T) {
	const interval, size = 150 * time.Millisecond, 20 * leadPayload
	for begin := time.Duration(0); begin < 2*time.Second; begin += 200 * time.Millisecond {
		for _, losesReplies := range []bool{true, false} {
			t.Run(fmt.Sprintf("after %v, lost replies %t", begin, losesReplies), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					site, visitor := newDeadTunnel(t, 100*time.Millisecond, losesReplies)
					go respondSlowly(t.Context(), testkit.Must(site.Listen(80)), interval)
					go respondSlowly(t.Context(), testkit.Must(site.Listen(81)), interval)
					expectResponse(t, visitor, site.end, 80, size)

					site.die()
					time.Sleep(begin)
					expectResponse(t, visitor, site.end, 81, size)
				})
			})
		}
	}
}

// TestLeadFollowsAChosenRoute has a Link that reports a change of route without any timeout.
func TestLeadFollowsAChosenRoute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const interval, size = 20 * time.Millisecond, 20 * leadPayload
		site, visitor := newDeadTunnel(t, 100*time.Millisecond, false)
		go respondAndClose(testkit.Must(site.Listen(80)), make([]byte, size))
		go respondSlowly(t.Context(), testkit.Must(site.Listen(81)), interval)
		expectResponse(t, visitor, site.end, 80, size)
		time.Sleep(time.Second) // the site measures the round trip

		site.die()
		time.AfterFunc(400*time.Millisecond, func() {
			site.reroute()
			site.PathChanged(visitor.remote.Hash, 0, true)
		})
		expectResponse(t, visitor, site.end, 81, size)
	})
}

// TestLeadIsCopiedOnceForEachRoute counts the copies of packet 1, while many later packets precede its ack.
func TestLeadIsCopiedOnceForEachRoute(t *testing.T) {
	const delay, interval = 700 * time.Millisecond, 100 * time.Millisecond
	tests := []struct {
		name     string
		changeAt time.Duration // since the SYN; 0 means never
		want     int
	}{
		{"same route", 0, 2},
		{"change before the ack", 2 * delay, 3},
		{"change after the ack", 4 * delay, 2},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				site, visitor := newDeadTunnel(t, delay, false)
				got := 0
				site.wire.drop = func(from *end, p *Packet) bool {
					if from == site.end && p.Seq == 1 {
						got++
					}
					return false
				}
				go respondSlowly(t.Context(), testkit.Must(site.Listen(80)), interval)
				if test.changeAt > 0 {
					time.AfterFunc(test.changeAt, func() { site.eachStream((*Stream).pathFailedLocked) })
				}

				expectResponse(t, visitor, site.end, 80, 40*leadPayload)
				site.wire.set(func() {
					if got != test.want {
						t.Errorf("packet 1 was sent %d times, want %d", got, test.want)
					}
				})
			})
		})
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
