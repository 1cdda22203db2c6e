package streaming

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A fixedLine is a lineLink whose clock differs from the local one.
type fixedLine struct {
	Link
	skew      time.Duration
	congested bool
}

func (l fixedLine) Line() (time.Time, bool) { return time.Now().Add(l.skew), l.congested }

// A windowDriver feeds a sharedWindow with acks. By default they are for data, and streams wait for the window.
type windowDriver struct {
	sharedWindow
	link  Link
	start time.Time

	hasSpareRoom, sendsNoData bool
}

// period runs one period for each round trip.
func (d *windowDriver) period(roundTrips ...time.Duration) {
	for _, rtt := range roundTrips {
		for peer := range byte(periodPeers) {
			time.Sleep(minPeriod / periodPeers)
			now := time.Since(d.start)
			if !d.hasSpareRoom {
				d.waitedAt = now
			}
			d.onAck(ackSample{peer: i2p.Hash{peer}, packets: 10, sentAt: now - rtt, rtt: rtt, admitted: !d.sendsNoData}, periodPeers, d.link, now)
		}
	}
}

// withQueue returns a limited window, whose base is a second.
func withQueue(t *testing.T, link Link) *windowDriver {
	d := &windowDriver{link: link, start: time.Now()}
	d.period(time.Second, 2*time.Second, 2*time.Second, 4*time.Second, 4*time.Second)
	if d.state != limited {
		t.Fatalf("state behind a growing queue = %v, want limited", d.state)
	}
	return d
}

// drainSecond returns the place of the next drain within remeasureInterval, on the local clock.
func (d *windowDriver) drainSecond() time.Duration {
	at := d.start.Add(d.drainAt)
	return at.Sub(at.Truncate(remeasureInterval))
}

func TestDrainsHideTheLocalClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if got, want := withQueue(t, fixedLine{skew: -7 * time.Second}).drainSecond(), 7*time.Second; got != want {
			t.Errorf("with the line's clock, the drain is at %v, want %v", got, want)
		}

		seconds := map[time.Duration]bool{}
		for range 200 {
			seconds[withQueue(t, nil).drainSecond().Truncate(time.Second)] = true
		}
		if len(seconds) < 20 {
			t.Errorf("without the line's clock, 200 drains are in %d of the 30 seconds, want nearly all", len(seconds))
		}
	})
}

func TestCongestedLineConfirmsAQueue(t *testing.T) {
	const ms = time.Millisecond
	for _, test := range []struct {
		name       string
		congested  bool
		roundTrips []time.Duration
		want       windowState
	}{
		{"a queue", true, []time.Duration{1600 * ms, 1800 * ms}, limited},
		{"the same without the line", false, []time.Duration{1600 * ms, 1800 * ms}, unlimited},
		{"peers that are not slow", true, []time.Duration{1200 * ms, 1300 * ms, 1400 * ms}, unlimited},
		{"the end of a pause", true, []time.Duration{6000 * ms, 1000 * ms}, unlimited},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := &windowDriver{link: fixedLine{congested: test.congested}, start: time.Now()}
			d.period(time.Second)
			d.period(test.roundTrips...)
			if d.state != test.want {
				t.Errorf("%s: state = %v, want %v", test.name, d.state, test.want)
			}
		})
	}
}

// TestBaseStopsRising has other Stacks that keep the queue filled during each drain.
func TestBaseStopsRising(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := withQueue(t, nil)
		for range time.Hour / minPeriod {
			d.period(d.base + targetDelay)
		}
		if want := time.Second + maxTotalRise; d.base > want || d.state != limited {
			t.Errorf("after an hour: base %v and state %v, want at most %v and limited", d.base, d.state, want)
		}
	})
}

// TestFewPeersEndTheLimit also checks that a slow bottleneck, whose refusals leave few peers, keeps it longer.
func TestFewPeersEndTheLimit(t *testing.T) {
	for _, test := range []struct {
		name           string
		refusing, want time.Duration
	}{
		{"without refusals", 0, 11 * time.Second},
		{"after the last refusal", 8 * time.Second, 18 * time.Second},
		{"with endless refusals", time.Hour, 31 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := withQueue(t, fixedLine{})
			var lasted time.Duration
			for d.state == limited && lasted < time.Minute {
				time.Sleep(time.Second)
				lasted += time.Second
				now := time.Since(d.start)
				if lasted <= test.refusing {
					d.refusedAt = now
				}
				d.onAck(ackSample{packets: 1, sentAt: now - time.Second, rtt: time.Second}, newcomerLimit.peers, d.link, now)
			}
			if lasted != test.want {
				t.Errorf("%s: the limit lasted %v, want %v", test.name, lasted, test.want)
			}
		})
	}
}

// TestWaitingPagesAreABacklog has a bottleneck so slow that no stream has tried to send for seconds.
func TestWaitingPagesAreABacklog(t *testing.T) {
	c := crowd{window: sharedWindow{state: limited}, backlog: 3 * expectedPackets, backlogPeers: 3}
	if c.refuses(true, 5*time.Second) {
		t.Error("a newcomer is refused while no page waits")
	}
	c.pages = make(turns, 3)
	if !c.refuses(true, 5*time.Second) {
		t.Error("a newcomer is accepted behind three waiting pages")
	}
}

// TestSlowestPeersAreNoQueue ends a crowd, whose last acks are those of its slowest peers.
func TestSlowestPeersAreNoQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &windowDriver{link: fixedLine{}, start: time.Now(), hasSpareRoom: true}
		d.period(time.Second, 2*time.Second, 2*time.Second)
		if d.state != suspected {
			t.Fatalf("state after two slow periods = %v, want suspected", d.state)
		}
		time.Sleep(5 * time.Second)
		if d.period(time.Second, time.Second); d.state != unlimited {
			t.Errorf("state after no stream has waited = %v, want unlimited", d.state)
		}
	})
}

// TestEmptyDrainConfirmsNothing has tunnels that have become so slow that no data is sent during the drain.
func TestEmptyDrainConfirmsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow = 3 * time.Second
		d := &windowDriver{link: fixedLine{}, start: time.Now()}
		d.period(time.Second, slow, slow)
		d.sendsNoData = true
		if d.period(slices.Repeat([]time.Duration{slow}, 30)...); d.state != suspected {
			t.Fatalf("state after a drain without data = %v, want suspected", d.state)
		}
		d.sendsNoData = false
		if d.period(slow, slow); d.state != unlimited || d.base != slow {
			t.Errorf("state after the next data = %v with a base of %v, want unlimited and %v", d.state, d.base, slow)
		}
	})
}

func TestDrainRefusesNobody(t *testing.T) {
	c := crowd{window: sharedWindow{state: limited, peakRate: 100, drainAt: time.Minute}, backlog: 150, backlogPeers: 5, pages: make(turns, 5)}
	c.window.acked.Add(time.Now(), 60)
	if !c.refuses(true, time.Minute-time.Second) {
		t.Error("a newcomer is accepted behind 5 s of pages")
	}
	if c.refuses(true, time.Minute+time.Second) {
		t.Error("a newcomer is refused because a drain has lowered the rate")
	}
}

func TestLateAcksOfAPauseAreNoGrowth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &windowDriver{link: fixedLine{}, start: time.Now()}
		d.period(time.Second, 2*time.Second, 2*time.Second)
		for range 2 {
			d.sample(ackSample{packets: 1, rtt: time.Second})
			d.period(5 * time.Second)
		}
		if d.state != suspected {
			t.Errorf("state after slow acks among fast ones = %v, want suspected", d.state)
		}
	})
}
