package netem

import (
	"encoding/binary"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"
)

const ms = time.Millisecond

// A testLink is a sender and a receiver on a virtual clock.
type testLink struct {
	scheduler
	from, to   *port
	now, first time.Duration
	got        []uint32
}

func newPair(from, to Link) *testLink {
	p := &testLink{scheduler: scheduler{random: rand.New(rand.NewPCG(1, 2))}}
	p.from = &port{link: from, paths: map[*port]*path{}}
	p.to = &port{link: to, deliver: func(b []byte) {
		if len(p.got) == 0 {
			p.first = p.now
		}
		p.got = append(p.got, binary.BigEndian.Uint32(b))
	}}
	return p
}

// run sends 1,000 packets of 1,000 bytes, one per step, and waits for them.
func (p *testLink) run(step time.Duration) {
	p.got = p.got[:0]
	for i := range uint32(1500) {
		if i < 1000 {
			packet := p.newPacket()
			packet.size = 1000
			binary.BigEndian.PutUint32(packet.data[:], i)
			p.send(packet, p.from, p.to, p.now)
		}
		p.advance(p.now)
		p.now += step
	}
}

func TestLinks(t *testing.T) {
	fast := Link{Delay: 50 * ms, Rate: 1e7}
	slow := Link{Delay: 50 * ms, Rate: 1e5}
	lossy := Link{Delay: 50 * ms, Rate: 1e7, Loss: 0.1}
	for _, c := range []struct {
		name                   string
		from, to               Link
		direct                 *Link
		delay                  time.Duration
		minPackets, maxPackets int
	}{
		{"delays add up", fast, fast, nil, 100 * ms, 1000, 1000},
		{"slow sender", slow, fast, nil, 110 * ms, 425, 435}, // 4 s of sending, plus a full queue
		{"slow receiver", fast, slow, nil, 110 * ms, 425, 435},
		{"losses add up", lossy, lossy, nil, 100 * ms, 770, 850},
		{"direct", slow, lossy, &fast, 50 * ms, 1000, 1000},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newPair(c.from, c.to)
			p.from.pathTo(p.to).direct = c.direct
			p.run(tick)
			if n := len(p.got); n < c.minPackets || n > c.maxPackets || !slices.IsSorted(p.got) {
				t.Errorf("%d packets arrived (in order: %t), want %d to %d", n, slices.IsSorted(p.got), c.minPackets, c.maxPackets)
			}
			if (p.first-c.delay).Abs() > 10*ms || p.stats.Late != 0 {
				t.Errorf("delay %v with %d late packets, want %v and none", p.first, p.stats.Late, c.delay)
			}
		})
	}
}

func TestBlackHole(t *testing.T) {
	p := newPair(Link{Rate: 1e7}, Link{Rate: 1e7})
	for _, end := range []*port{p.from, p.to} {
		end.cut.Store(true)
		if p.run(tick); len(p.got) != 0 {
			t.Errorf("%d packets passed a black hole, want 0", len(p.got))
		}
		end.cut.Store(false)
	}
}

func TestStarvedForwarderCountsLatePackets(t *testing.T) {
	p := newPair(Link{Delay: 10 * ms, Rate: 1e7}, Link{Rate: 1e7})
	p.run(50 * ms)
	if late := p.stats.LateSince(Stats{}); late != 1 {
		t.Errorf("%.2f of the packets count as late, want all", late)
	}
}

func TestAddedLoss(t *testing.T) {
	p := newPair(Link{Rate: 1e7}, Link{Rate: 1e7})
	for _, end := range []*port{p.from, p.to} {
		end.lossPercent.Store(20)
		if p.run(tick); len(p.got) < 750 || len(p.got) > 850 {
			t.Errorf("%d of 1000 packets passed a loss of 20 %%, want about 800", len(p.got))
		}
		end.lossPercent.Store(0)
	}
}

func TestOneWayCut(t *testing.T) {
	for _, forward := range []bool{true, false} {
		p := newPair(Link{Rate: 1e7}, Link{Rate: 1e7})
		p.to.paths = map[*port]*path{}
		p.from.pathTo(p.to).cut, p.to.pathTo(p.from).cut = forward, !forward
		if p.run(tick); (len(p.got) == 0) != forward {
			t.Errorf("%d packets arrived; their direction is cut: %t", len(p.got), forward)
		}
	}
}

func TestDetour(t *testing.T) {
	const delay = 20 * time.Second
	p := newPair(Link{Rate: 1e7}, Link{Rate: 1e7})
	p.to.detour = func(_ netip.Addr, inbound bool, now time.Duration, _ int) time.Duration {
		if !inbound {
			t.Error("a packet to the distant host counts as outbound")
		}
		return now + delay
	}
	syn := p.newPacket()
	syn.size, syn.data[9], syn.data[33] = 40, 6, 2
	p.send(syn, p.from, p.to, p.now)

	p.run(tick)
	if want := 1 + int(handshakeTime/tick); len(p.got) != want {
		t.Errorf("%d packets took no detour, want the %d of the handshake", len(p.got), want)
	}
	if p.advance(delay); len(p.got) > 200 {
		t.Errorf("%d packets arrived before the end of the detour", len(p.got))
	}
	if p.advance(p.now + delay); len(p.got) != 1001 || !slices.IsSorted(p.got) {
		t.Errorf("%d packets arrived (in order: %t), want 1001", len(p.got), slices.IsSorted(p.got))
	}
}
