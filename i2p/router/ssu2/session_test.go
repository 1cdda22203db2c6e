package ssu2

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
	"github.com/onelease/onelease/i2p/router/transport"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/udpsim"
)

func TestMessageSizes(t *testing.T) {
	bothFamilies(t, func(t *testing.T, w *world) {
		stop := w.capture()
		a, b := w.pair()
		const whole = chunkSize - blockHeader - messageHeader
		for _, size := range []int{0, 1, 1028, whole, whole + 1, 2*whole + 4, 2*whole + 5, transport.MaxBody} {
			m := message(size)
			a.send(b.hash, m)
			sleep(time.Second)
			if got := b.take(); len(got) != 1 || got[0].ID != m.ID || !bytes.Equal(got[0].Body, m.Body) {
				t.Errorf("a message of %d bytes did not arrive intact", size)
			}
		}
		if err := a.SendConnected(b.hash, message(transport.MaxBody+1)); err != transport.ErrTooLong {
			t.Errorf("SendConnected of MaxBody+1 bytes = %v, want ErrTooLong", err)
		}
		for _, p := range stop() {
			if len(p.Data) < minPacket || len(p.Data) > maxPacket {
				t.Errorf("a packet has %d bytes, want %d to %d", len(p.Data), minPacket, maxPacket)
			}
		}
		if a.Counters() != (Counters{}) || b.Counters() != (Counters{}) {
			t.Errorf("counters on a perfect network = %+v and %+v, want all zero", a.Counters(), b.Counters())
		}
	})
}

// TestRealSockets covers the platform's batched I/O over IPv4. TestI2PD covers IPv6, which a
// machine may lack.
func TestRealSockets(t *testing.T) {
	const count = 300
	w, loopback := &world{tb: t}, netip.MustParseAddrPort("127.0.0.1:0")
	arrived := make(chan struct{}, count)
	a, b := w.start(spec{at: loopback}), w.start(spec{at: loopback, configure: func(c *Config) {
		c.Receive = func(i2p.Hash, i2np.Message) { arrived <- struct{}{} }
	}})
	a.dial(b.info())
	a.post(loopback, make([]byte, minPacket)) // the system refuses port 0, which must not affect the other packets
	for range count {
		m := message(1028)
		m.Expires = time.Now().Add(time.Hour)
		a.send(b.hash, m)
	}
	for range count {
		select {
		case <-arrived:
		case <-time.After(testkit.HangLimit):
			t.Fatalf("timed out waiting for messages; receiver's stats: %+v", b.Stats())
		}
	}
	if a.Close(); a.Counters().Unsent == 0 {
		t.Error("Counters.Unsent = 0 after the system refused a packet, want at least 1")
	}
}

// TestHandshakeSurvivesAnyLoss drops each handshake packet in turn, with RouterInfos that are
// plain, compressed and fragmented.
func TestHandshakeSurvivesAnyLoss(t *testing.T) {
	for _, size := range []int{0, 600, 1400, 2200} {
		for lost := range 9 {
			simulate(t, func(t *testing.T, w *world) {
				w.SetLink(udpsim.Link{Delay: 20 * ms, Jitter: 10 * ms, Duplication: 0.3})
				sent := 0
				w.SetFilter(func(udpsim.Packet) bool {
					sent++
					return sent-1 != lost
				})
				var learned atomic.Pointer[i2p.RouterInfo]
				a, b := w.start(spec{edit: padInfo(size)}), w.start(spec{configure: func(c *Config) { c.Learned = learned.Store }})
				a.dial(b.info())
				checkDelivery(a, b)
				if !bytes.Equal(learned.Load().Bytes(), a.info().Bytes()) || b.Stats().Accepted != 1 {
					t.Errorf("size %d, packet %d lost: Stats = %+v, want 1 accepted and the RouterInfo intact", size, lost, b.Stats())
				}
			})
		}
	}
}

func TestTokenSavesARoundTrip(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		a, b := w.start(spec{hidden: true}), w.start(spec{})
		for i, want := range []time.Duration{3, 2, 3} {
			if i == 2 {
				a.conn.Move(w.newAddr().Addr(), udpsim.Open) // the token is for the old address
			}
			start := time.Now()
			if a.dial(b.info()); time.Since(start)/(40*ms) != want {
				t.Errorf("handshake %d took %v, want %d round trips", i, time.Since(start), want)
			}
			b.Reset()
			sleep(time.Minute)
		}
	})
}

// TestDeliveryProperty checks that each message arrives exactly once and intact under loss,
// duplication and reordering, even if the session is replaced meanwhile.
func TestDeliveryProperty(t *testing.T) {
	for seed := range uint64(20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			simulate(t, func(t *testing.T, w *world) {
				random := rand.New(rand.NewPCG(seed, 0))
				w.Network = udpsim.New(seed, udpsim.Link{})
				a, b := w.pair()
				link := udpsim.Link{
					Delay: time.Duration(random.IntN(100)) * ms, Jitter: time.Duration(random.IntN(60)) * ms,
					Loss: 0.1 * random.Float64(), Duplication: 0.3 * random.Float64(),
				}
				nodes, want := [2]*node{a, b}, [2]map[uint32][]byte{{}, {}}
				for i := range 200 {
					if i == 100 && seed%2 == 0 {
						w.SetLink(udpsim.Link{})
						a.redial(candidate{b.info(), addressOf(b.info(), IPv4)})
					}
					w.SetLink(link)
					to, m := random.IntN(2), message(random.IntN(1<<random.IntN(15)))
					m.ID, m.Expires, m.Urgent = uint32(i+1), time.Now().Add(time.Hour), random.IntN(10) == 0
					want[to][m.ID] = m.Body
					nodes[1-to].send(nodes[to].hash, m)
					time.Sleep(time.Duration(random.IntN(20)) * ms)
				}
				sleep(time.Minute)
				for i, n := range nodes {
					for _, m := range n.take() {
						if body, ok := want[i][m.ID]; !ok || !bytes.Equal(body, m.Body) {
							t.Errorf("message %d is repeated or damaged", m.ID)
						}
						delete(want[i], m.ID)
					}
					if len(want[i]) > 0 || len(n.closed()) > 0 {
						t.Errorf("link %+v: %d messages missing, sessions closed with %v, want none of either; counters: %+v", link, len(want[i]), n.closed(), n.Counters())
					}
				}
			})
		})
	}
}

func TestSimultaneousOpen(t *testing.T) {
	for offset := 0 * ms; offset <= 120*ms; offset += 15 * ms {
		simulate(t, func(t *testing.T, w *world) {
			a, b := w.start(spec{}), w.start(spec{})
			go a.Connect(t.Context(), b.info())
			time.Sleep(offset)
			b.dial(a.info())
			for range 5 { // a spare session expires meanwhile
				sleep(time.Minute)
				checkDelivery(a, b)
			}
		})
	}
}

func TestPeerRestarts(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		a, b := w.pair()
		restarted := w.start(spec{at: a.at, hidden: true, configure: func(c *Config) { c.Router, c.Keys = a.cfg.Router, a.cfg.Keys }})
		b.send(a.hash, message(10))
		restarted.dial(b.info())
		if sleep(time.Second); len(restarted.take()) != 1 {
			t.Error("the unacknowledged message did not move to the new session")
		}
	})
}

func TestClosing(t *testing.T) {
	for name, test := range map[string]struct {
		cause   func(w *world, a, b *node)
		timeout time.Duration
		want    []error
	}{
		"shutdown": {func(_ *world, _, b *node) { b.Close() }, 30 * ms, []error{terminatedError(reasonShutdown)}},
		"idle":     {func(*world, *node, *node) {}, idleTimeout + idleJitter, []error{errIdle, terminatedError(reasonIdle)}},
		"dead": {func(w *world, a, b *node) {
			w.SetLink(udpsim.Link{Loss: 1})
			a.send(b.hash, message(10))
		}, deadTimeout + ms, []error{errTimeout}},
		"termination lost": {func(w *world, a, b *node) {
			w.SetLink(udpsim.Link{Loss: 1})
			b.Reset()
			sleep(time.Second)
			w.SetLink(udpsim.Link{})
			a.send(b.hash, message(10))
		}, ms, []error{terminatedError(reasonNormal)}},
		"packet numbers": {func(_ *world, a, b *node) {
			b.withSession(a.hash, func(s *session) { s.nextNumber = maxPacketNumber })
			b.send(a.hash, message(10))
		}, 30 * ms, []error{terminatedError(reasonNormal)}},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *world) {
				a, b := w.pair()
				test.cause(w, a, b)
				sleep(test.timeout)
				if got := a.closed(); len(got) != 1 || !slices.Contains(test.want, got[0]) {
					t.Errorf("closed with %v, want one of %v", got, test.want)
				}
				if s := a.Stats(); s.Expired+s.Dropped != s.MessagesSent {
					t.Errorf("Stats = %+v, want Expired + Dropped to equal MessagesSent", s)
				}
				if sleep(5 * time.Minute); a.footprint()+b.footprint() != 0 {
					t.Error("state is left behind 5 minutes after the session closed")
				}
			})
		})
	}
}

// footprint counts the table entries that belong to sessions and handshakes.
func (n *node) footprint() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := &n.listener
	return len(n.peers) + len(n.sessions) + len(n.attempts) + len(n.dials) + len(n.exchanges) + len(n.helper.tags) +
		len(l.pending) + len(l.counts) + l.total + n.reassembly.used
}

func TestMigration(t *testing.T) {
	bothFamilies(t, func(t *testing.T, w *world) {
		a, b := w.pair()
		moved := w.newAddr().Addr()
		a.conn.Move(moved, udpsim.Symmetric)
		checkDelivery(a, b)
		if got, _ := b.Remote(a.hash); got != moved || b.Counters().Migrated != 1 {
			t.Errorf("the peer is at %v, want %v", got, moved)
		}
	})
}

func TestUrgentMessagesOvertake(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		a, b := w.pair()
		for !errors.Is(a.SendConnected(b.hash, message(1028)), transport.ErrFull) {
		}
		urgent := message(1028)
		urgent.Urgent = true
		a.send(b.hash, urgent)
		sleep(time.Second)
		if i := slices.IndexFunc(b.take(), func(m i2np.Message) bool { return m.ID == urgent.ID }); i < 0 || i > initialWindow {
			t.Errorf("the urgent message arrived at index %d, want it within the initial window", i)
		}
	})
}

// saturate keeps the senders' queues full for d, and returns each sender's rate in kB/s during the
// second half.
func saturate(d time.Duration, to *node, senders ...*node) []int {
	for _, from := range senders {
		from.dial(to.info())
	}
	for range 2 {
		to.take()
		for end := time.Now().Add(d / 2); time.Now().Before(end); time.Sleep(20 * ms) {
			for i, from := range senders {
				for body := bytes.Repeat([]byte{byte(i)}, 1000); from.SendConnected(to.hash, i2np.New(i2np.TypeData, body)) == nil; {
				}
			}
		}
	}
	rates := make([]int, len(senders))
	for _, m := range to.take() {
		rates[m.Body[0]]++
	}
	for i := range rates {
		rates[i] = int(float64(rates[i]) / (d / 2).Seconds())
	}
	return rates
}

func TestCongestionControl(t *testing.T) {
	for name, test := range map[string]struct {
		link        udpsim.Link
		duration    time.Duration
		senders     int
		minRate     int     // kB/s for each sender
		maxRepeated float64 // maximum fraction of retransmissions
	}{
		"random loss":    {udpsim.Link{Delay: 50 * ms, Loss: 0.01}, 4 * time.Second, 1, 3000, 0.02},
		"bottleneck":     {udpsim.Link{Delay: 50 * ms, Rate: 200_000, Buffer: 100 * ms}, 20 * time.Second, 1, 175, 0.03},
		"shallow buffer": {udpsim.Link{Delay: 50 * ms, Rate: 200_000, Buffer: 10 * ms}, 20 * time.Second, 1, 120, 0.08},
		"shared":         {udpsim.Link{Delay: 50 * ms, Rate: 200_000, Buffer: 100 * ms}, 40 * time.Second, 2, 50, 0.04},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *world) {
				w.SetLink(test.link)
				var senders []*node
				for range test.senders {
					senders = append(senders, w.start(spec{}))
				}
				for i, rate := range saturate(test.duration, w.start(spec{}), senders...) {
					repeated := float64(senders[i].Counters().Retransmitted) / float64(senders[i].Stats().MessagesSent)
					if t.Logf("%d kB/s, %.1f %% retransmitted", rate, 100*repeated); rate < test.minRate || repeated > test.maxRepeated {
						t.Errorf("%d kB/s with %.1f %% retransmitted, want at least %d kB/s and at most %.0f %%", rate, 100*repeated, test.minRate, 100*test.maxRepeated)
					}
				}
			})
		})
	}
}

// TestBandwidthLimit checks that a session gets about half of a limit that it shares with a busy
// NTCP2 session.
func TestBandwidthLimit(t *testing.T) {
	for _, direction := range []string{"in", "out"} {
		simulate(t, func(t *testing.T, w *world) {
			limit := map[string]*transport.Limiter{direction: transport.NewLimiter(100_000)}
			a := w.start(spec{configure: func(c *Config) { c.Out = limit["out"] }})
			b := w.start(spec{configure: func(c *Config) { c.In = limit["in"] }})
			alone := saturate(40*time.Second, b, a)[0]
			go func() {
				for limit[direction].Wait(t.Context().Done(), 16<<10) == nil {
				}
			}()
			shared := saturate(40*time.Second, b, a)[0]
			if t.Log(direction, alone, shared); alone < 70 || alone > 100 || shared < 25 || shared > 85 {
				t.Errorf("%s: %d kB/s alone and %d shared under a limit of 100, want 70 to 100 and 25 to 85", direction, alone, shared)
			}
		})
	}
}
