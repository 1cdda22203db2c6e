package streaming

import (
	"fmt"
	"math"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/switches"
)

// settleTime lets the pages finish or fail that were accepted before the bottleneck showed.
const settleTime = time.Minute

// spreads are the factors by which the tests scale the profile's spread, since its value is an estimate.
var spreads = []float64{0.5, 1, 2}

// TestIdleSiteRefusesNobody lasts for ten minutes from the site's start. Unless ONELEASE_SOAK is set, it ends
// earlier at the higher rates.
func TestIdleSiteRefusesNobody(t *testing.T) {
	switches.SkipUnlessSlow(t)
	maxVisitors := 1500.0
	switch {
	case os.Getenv("ONELEASE_SOAK") != "":
		maxVisitors = math.Inf(1)
	case !switches.On(switches.Long):
		maxVisitors = 200
	}
	for _, perSecond := range []float64{0.2, 1, 5, 20} {
		for _, spread := range spreads {
			t.Run(fmt.Sprintf("%v a second, %v times the spread", perSecond, spread), func(t *testing.T) {
				if spread != 1 {
					switches.SkipUnlessLong(t) // hundreds of pages
				}
				runTown(t, townConfig{spread: spread}, func(t *testing.T, tn *town) {
					tn.expectNoOverload(perSecond, time.Duration(min(600, maxVisitors/perSecond))*time.Second)
				})
			})
		}
	}
}

// TestNewSiteRefusesNobody tries many first minutes, in which a few distant visitors can decide what the site
// measures.
func TestNewSiteRefusesNobody(t *testing.T) {
	switches.SkipUnlessSlow(t)
	forSeeds(t, []uint64{38, 39}, func(t *testing.T, seed uint64) {
		runTown(t, townConfig{spread: 2, seed: seed}, func(t *testing.T, tn *town) {
			tn.expectNoOverload(2, 40*time.Second)
		})
	})
}

// TestRetransmissionsAtANewSite has the highest share that distant visitors cause, and that of a short queue.
func TestRetransmissionsAtANewSite(t *testing.T) {
	for resent, wantLimit := range map[float64]bool{0.25: false, 0.4: true} {
		synctest.Test(t, func(t *testing.T) {
			w, start := newSharedWindow(), time.Now()
			for i := range 100 {
				time.Sleep(100 * time.Millisecond)
				now := time.Since(start)
				w.onAck(vote{peer: i2p.Hash{byte(i)}, firstSentAt: now, rtt: 2 * time.Second, resent: resent}, 2, peerCounts{}, now)
			}
			if w.limited != wantLimit {
				t.Errorf("limited with a share of %v = %v, want %v", resent, w.limited, wantLimit)
			}
		})
	}
}

// forSeeds runs a subtest for each of the hardest seeds, or with ONELEASE_SOAK for the first hundred.
func forSeeds(t *testing.T, hardest []uint64, test func(*testing.T, uint64)) {
	for seed := range uint64(100) {
		if os.Getenv("ONELEASE_SOAK") != "" || slices.Contains(hardest, seed) {
			t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { test(t, seed) })
		}
	}
}

// TestNoRefusalsBelowCapacity has the situations that resemble a full line.
func TestNoRefusalsBelowCapacity(t *testing.T) {
	switches.SkipUnlessLong(t) // thousands of pages
	pause := func(d time.Duration) func(*town) {
		return func(tn *town) {
			for left := d; left > 0; left -= 100 * time.Millisecond {
				tn.wire.set(func() { tn.site.distance = left })
				time.Sleep(100 * time.Millisecond)
			}
			tn.wire.set(func() { tn.site.distance = 0 })
		}
	}
	cut := func(d time.Duration) func(*town) {
		return func(tn *town) {
			tn.wire.set(func() { tn.wire.cut = true })
			time.Sleep(d)
			tn.wire.set(func() { tn.wire.cut = false })
		}
	}
	for name, disturb := range map[string]func(*town){
		"a pause of two seconds":  pause(2 * time.Second),
		"a pause of five seconds": pause(5 * time.Second),
		"a pause of 20 seconds":   pause(20 * time.Second),
		"a cut of five seconds":   cut(5 * time.Second),
		"a cut of 20 seconds":     cut(20 * time.Second),
		"slower tunnels":          func(tn *town) { tn.wire.set(func() { tn.site.distance = 1500 * time.Millisecond }) },
		"tunnels that lose 8 %":   func(tn *town) { tn.wire.set(func() { tn.wire.loss = 0.06 }) },
		"visitors that delay their acks": func(tn *town) {
			for range 100 {
				v := tn.newVisitor()
				tn.wire.set(func() { v.distance = 6 * time.Second })
				go tn.fetch(v, 10_000, time.Minute)
				time.Sleep(200 * time.Millisecond)
			}
		},
		"visitors that ack immediately": func(tn *town) {
			for range 20 {
				go tn.fetch(tn.visitorAt(time.Millisecond), 10_000, time.Minute)
				time.Sleep(time.Second)
			}
		},
		"a visitor with many streams": func(tn *town) {
			v := tn.newVisitor()
			for range 200 {
				go tn.fetch(v, 50_000, time.Minute)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			runTown(t, townConfig{rate: 1_000_000}, func(t *testing.T, tn *town) {
				time.AfterFunc(20*time.Second, func() { disturb(tn) })
				tn.expectNoOverload(0.2*tn.capacity(), 90*time.Second)
			})
		})
	}
}

// TestSlowPeersSlowNobodyElse has downloaders whose own tunnels are slow, and a few that begin to ack late.
func TestSlowPeersSlowNobodyElse(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for _, spread := range spreads {
		t.Run(fmt.Sprintf("%v times the spread", spread), func(t *testing.T) {
			if spread != 1 {
				switches.SkipUnlessLong(t) // long downloads
			}
			runTown(t, townConfig{spread: spread}, func(t *testing.T, tn *town) {
				const slowPeers, latePeers, duration = 20, 5, 3 * time.Minute
				for i := range slowPeers + latePeers {
					v := tn.newVisitor()
					tn.wire.set(func() {
						v.profile = tn.wire.profile
						v.profile.SlowShare = 1
					})
					if i < latePeers {
						time.AfterFunc(time.Minute, func() { tn.wire.set(func() { v.distance = 5 * time.Second }) })
					}
					go tn.fetch(v, 10<<20, duration)
				}
				for range duration / time.Second {
					time.AfterFunc(time.Duration(tn.random.Int64N(int64(duration))), func() {
						if tn.site.crowd.limiting.Load() {
							t.Error("the shared window is limited")
						}
					})
				}
				tn.expectNoOverload(0.5, duration)
			})
		})
	}
}

func TestCrowdKeepsTheLineBusy(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for _, test := range []struct {
		townConfig
		load     float64
		measured time.Duration
		minUse   float64 // lower where few pages decide it, or refusals and losses take a part of the line
	}{
		{townConfig{rate: 40_000, spread: 1}, 2, 2 * time.Minute, 0.7},
		{townConfig{rate: 150_000, spread: 0.5}, 2, 2 * time.Minute, 0.8},
		{townConfig{rate: 150_000, spread: 1}, 2, 2 * time.Minute, 0.8},
		{townConfig{rate: 150_000, spread: 2}, 2, 3 * time.Minute, 0.75},
		{townConfig{rate: 150_000, spread: 1}, 1.1, 100 * time.Second, 0.8},
		{townConfig{rate: 150_000, spread: 1}, 6, time.Minute, 0.7},
		{townConfig{rate: 150_000, spread: 1, queue: 2 * time.Second}, 2, 2 * time.Minute, 0.7},
		{townConfig{rate: 600_000, spread: 1}, 2, 30 * time.Second, 0.8},
	} {
		t.Run(fmt.Sprintf("%v times %d, %v times the spread, queue %v", test.load, test.rate, test.spread, test.queue), func(t *testing.T) {
			if test.rate > 40_000 {
				switches.SkipUnlessLong(t) // thousands of pages
			}
			crowd := func(t *testing.T, tn *town) summary { return tn.endureCrowd(test.load, test.measured) }
			runTowns(t, 3, test.townConfig, crowd, func(o summary) {
				if o.use < test.minUse || o.failed > o.served/20 || o.knownRefused > o.refused/10 {
					t.Errorf("got %v; want %.0f %%, and hardly any failures or refusals of known visitors", o, 100*test.minUse)
				}
			})
		})
	}
}

// endureCrowd offers a multiple of the capacity, and returns the summary of its last part. The overload must end with it.
func (tn *town) endureCrowd(load float64, measured time.Duration) summary {
	regulars := tn.regulars(30)
	tn.settleIn()
	start := time.Now()
	settled := settleTime
	if load > 2 { // its first seconds bring a minute of work
		settled += settleTime / 2
	}
	tn.offer(load*tn.capacity(), settled+measured, regulars, int(math.Ceil(load*2))|1)
	end := time.Now()
	if !tn.site.Stats().Overloaded {
		tn.t.Error("Overloaded = false during the crowd, want true")
	}
	time.Sleep(30 * time.Second)
	tn.expectNoOverload(0.3*tn.capacity(), 20*time.Second)

	tn.t.Log("at first:", tn.summarize(start, start.Add(settled)))
	o := tn.summarize(start.Add(settled), end)
	tn.t.Log("then:", o)
	return o
}

// TestMachinesShareALine has a crowd that lasts. Each machine sees only a small and uneven part of the traffic, and
// must not take the queue that the others cause for longer paths.
func TestMachinesShareALine(t *testing.T) {
	switches.SkipUnlessLong(t) // thousands of pages
	lasts := 6 * time.Minute
	if os.Getenv("ONELEASE_SOAK") != "" {
		lasts = 30 * time.Minute
	}
	for _, config := range []townConfig{
		{machines: 3, rate: 40_000, queue: messageLifetime},
		{machines: 3, rate: 110_000, queue: time.Minute},
		{machines: 5, rate: 110_000, queue: time.Minute, seed: 7},
	} {
		t.Run(fmt.Sprintf("%d machines on %d, queue %v", config.machines, config.rate, config.queue), func(t *testing.T) {
			runTown(t, config, func(t *testing.T, tn *town) {
				regulars := tn.regulars(60)
				tn.settleIn()
				tn.offer(0.3*tn.capacity(), time.Minute, regulars, 1)
				start := time.Now()
				tn.offer(2*tn.capacity(), lasts, regulars, 3)
				o := tn.summarize(start.Add(lasts/2), time.Now())
				t.Log(o)
				if o.use < 0.7 || o.failed > o.served/20 {
					t.Errorf("got %v; want 70 %%, and hardly any failures", o)
				}
			})
		})
	}
}

// TestSuddenCrowdIsRefusedInTime checks that machines accept no more pages than they can send before the visitors
// give up. Sending those would lower the rate of acks, and make the limit seem futile.
func TestSuddenCrowdIsRefusedInTime(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for seed := range uint64(3) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			if seed > 0 {
				switches.SkipUnlessLong(t) // hundreds of pages
			}
			config := townConfig{machines: 3, rate: 60_000, queue: time.Minute, patience: 30 * time.Second, seed: seed}
			runTown(t, config, func(t *testing.T, tn *town) {
				regulars := tn.regulars(60)
				tn.settleIn()
				tn.settleIn() // the rest of the first guess would overfill such a line
				start := time.Now()
				tn.offer(3*tn.capacity(), 2*time.Minute, regulars, 4)
				o := tn.summarize(start, time.Now())
				t.Log(o)
				if o.failed > o.served/3 {
					t.Errorf("got %v; want at most one failure for three served pages", o)
				}
			})
		})
	}
}

// TestStartInsideACrowd allows a site two minutes to find out that its line is full.
func TestStartInsideACrowd(t *testing.T) {
	switches.SkipUnlessLong(t) // thousands of pages
	for _, config := range []townConfig{{machines: 1, rate: 80_000}, {machines: 3, rate: 80_000}} {
		t.Run(fmt.Sprint(config.machines, " machines"), func(t *testing.T) {
			runTown(t, config, func(t *testing.T, tn *town) {
				start, settled := time.Now(), time.Now().Add(2*time.Minute)
				tn.offer(2*tn.capacity(), 5*time.Minute, nil, 0)
				o := tn.summarize(settled, time.Now())
				t.Log("at first:", tn.summarize(start, settled))
				t.Log("then:", o)
				if o.use < 0.7 || o.failed > o.served/20 {
					t.Errorf("got %v; want 70 %%, and hardly any failures", o)
				}
			})
		})
	}
}

// TestSlowerLineIsNoticed has a line that loses most of its bandwidth, as to another program's upload.
func TestSlowerLineIsNoticed(t *testing.T) {
	switches.SkipUnlessLong(t) // thousands of pages
	config := townConfig{rate: 2_000_000, queue: time.Minute, patience: 30 * time.Second}
	slowDown := func(t *testing.T, tn *town) summary {
		tn.settleIn()
		tn.expectNoOverload(12, 20*time.Second)
		tn.wire.set(func() { tn.wire.rate = 60_000 })
		start := time.Now()
		tn.offer(6, 90*time.Second, nil, 0)
		o := tn.summarize(start, time.Now())
		t.Log(o)

		tn.wire.set(func() { tn.wire.rate = config.rate })
		tn.offer(6, 45*time.Second, nil, 0)
		tn.expectNoOverload(6, 20*time.Second)
		return o
	}
	runTowns(t, 8, config, slowDown, func(o summary) {
		if o.failed > o.served/2 {
			t.Errorf("got %v; want two thirds of the accepted pages served", o)
		}
	})
}

// TestBurstOnAFreeLineIsServed has a backlog as long as that of TestSuddenCrowdIsRefusedInTime.
func TestBurstOnAFreeLineIsServed(t *testing.T) {
	switches.SkipUnlessSlow(t)
	forSeeds(t, []uint64{4, 29}, func(t *testing.T, seed uint64) {
		runTown(t, townConfig{spread: 2, seed: seed}, func(t *testing.T, tn *town) {
			start := time.Now()
			tn.offer(60, time.Second, nil, 0)
			tn.offer(2, 25*time.Second, nil, 0)
			if o := tn.summarize(start, time.Now()); o.refused > 0 {
				t.Errorf("got %v; want no refusal", o)
			}
		})
	})
}

// TestWavesAreNoSlowerLine has visitors that arrive while the slowest ones of an earlier wave have all the votes.
func TestWavesAreNoSlowerLine(t *testing.T) {
	switches.SkipUnlessLong(t) // a thousand pages
	forSeeds(t, []uint64{17, 25}, func(t *testing.T, seed uint64) {
		runTown(t, townConfig{spread: 2, seed: seed}, func(t *testing.T, tn *town) {
			start := time.Now()
			for _, gap := range []time.Duration{10 * time.Second, 25 * time.Second} {
				tn.offer(7, 20*time.Second, nil, 0)
				time.Sleep(gap)
				tn.offer(2, 15*time.Second, nil, 0)
			}
			if o := tn.summarize(start, time.Now()); o.refused > 0 {
				t.Errorf("got %v; want no refusal", o)
			}
		})
	})
}

// TestLongQueueIsNotDistance lowers the rate under a limit, while the delay stays.
func TestLongQueueIsNotDistance(t *testing.T) {
	for rtt, wantLimit := range map[time.Duration]bool{6 * time.Second: false, 15 * time.Second: true} {
		synctest.Test(t, func(t *testing.T) {
			w, start := newSharedWindow(), time.Now()
			w.limited, w.limitedRate = true, 100
			for i := 0; i < 300 && w.limited; i++ {
				time.Sleep(100 * time.Millisecond)
				now := time.Since(start)
				w.waitedAt = now
				w.onAck(vote{peer: i2p.Hash{byte(i)}, firstSentAt: now, rtt: rtt}, 2, peerCounts{}, now)
			}
			if w.limited != wantLimit {
				t.Errorf("limited at a round trip of %v = %v, want %v", rtt, w.limited, wantLimit)
			}
		})
	}
}

// TestQueueOnSomePathsBeginsLimit checks that the limit needs most peers to be late, and a crowd that is sent more
// than it acks.
func TestQueueOnSomePathsBeginsLimit(t *testing.T) {
	for _, test := range []struct {
		name       string
		latePeers  int     // of votingPeers
		sentPerAck float64 // packets
		wantLimit  bool
	}{
		{"most peers are late", 10, 2, true},
		{"a few peers are late", 6, 2, false},
		{"the end of a burst", 10, 0, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			w, start := newSharedWindow(), time.Now()
			w.usual = tally{mean: 2 * time.Second, slow: 3 * time.Second}
			for i := range 100 {
				time.Sleep(100 * time.Millisecond)
				now := time.Since(start)
				v := vote{peer: i2p.Hash{byte(i % votingPeers)}, firstSentAt: now, rtt: 2 * time.Second}
				if i%votingPeers < test.latePeers {
					v.rtt = 6 * time.Second
				}
				w.waitedAt = now
				w.sent.Add(time.Now(), test.sentPerAck)
				w.onAck(v, 1, peerCounts{}, now)
			}
			if w.limited != test.wantLimit {
				t.Errorf("%s: limited = %t, want %t", test.name, w.limited, test.wantLimit)
			}
		})
	}
}

// TestFewPeersRevealALongQueue has a limit under which too few peers ack for a vote. The window must shrink if they
// are very late. Otherwise it must stay, so that it collects the missing votes.
func TestFewPeersRevealALongQueue(t *testing.T) {
	const peers, earlierRate = 5, 8
	for rtt, wantShrunk := range map[time.Duration]bool{6 * time.Second: false, 20 * time.Second: true} {
		synctest.Test(t, func(t *testing.T) {
			w, start := newSharedWindow(), time.Now()
			w.peakRate, w.limitedRate = earlierRate, earlierRate
			w.change(true, w.ideal(), 0)
			before := w.packets
			for i := range 80 {
				time.Sleep(votePeriod)
				now := time.Since(start)
				w.waitedAt = now
				w.onAck(vote{peer: i2p.Hash{byte(i % peers)}, firstSentAt: now, rtt: rtt}, 1, peerCounts{}, now)
			}
			if hasShrunk := w.packets < before*2/3; hasShrunk != wantShrunk {
				t.Errorf("window at a round trip of %v = %.0f packets, after %.0f; want shrunk = %t", rtt, w.packets, before, wantShrunk)
			}
		})
	}
}

// TestAcceptedDelayStartsNoLimit has the backlog that a futile limit leaves behind.
func TestAcceptedDelayStartsNoLimit(t *testing.T) {
	w, backlog := newSharedWindow(), peerCounts{packets: 170, peers: 11}
	w.usual.slow = initialRTO
	w.peakRate, w.votes = 22, []vote{{rtt: 5500 * time.Millisecond}}
	if !w.isBackedUp(backlog, 0) {
		t.Error("isBackedUp with an unusual delay = false, want true")
	}
	w.lowest = tally{fast: 3800 * time.Millisecond, mean: 5 * time.Second}
	w.acceptDelay()
	if w.isBackedUp(backlog, 0) {
		t.Error("isBackedUp with an accepted delay = true, want false")
	}
}

// TestNoLoadShedding also checks that the overload is still reported.
func TestNoLoadShedding(t *testing.T) {
	switches.SkipUnlessSlow(t)
	runTown(t, townConfig{rate: 40_000, limits: Limits{NoLoadShedding: true}}, func(t *testing.T, tn *town) {
		tn.settleIn()
		start, stop := time.Now(), tn.watchOverload()
		tn.offer(2*tn.capacity(), settleTime, nil, 0)
		o := tn.summarize(start, time.Now())
		if overloaded := stop(); o.refused > 0 || overloaded == 0 {
			t.Errorf("got %v, and an overload for %d s; want no refusal, but an overload", o, overloaded)
		}
	})
}

// TestLongerPathsEndTheLimit makes all paths so much longer that they pass for a queue.
func TestLongerPathsEndTheLimit(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for _, extra := range []time.Duration{3 * time.Second, 5 * time.Second} {
		t.Run(extra.String(), func(t *testing.T) {
			forSeeds(t, []uint64{2, 19, 29}, func(t *testing.T, seed uint64) {
				runTown(t, townConfig{seed: seed}, func(t *testing.T, tn *town) {
					tn.settleIn()
					tn.offer(2, 30*time.Second, nil, 0)
					tn.wire.set(func() { tn.site.distance = extra })
					tn.offer(2, 90*time.Second, nil, 0)
					tn.expectNoOverload(2, 30*time.Second)
				})
			})
		})
	}
}

// TestCrowdLeavesDownloadsRunning also checks that downloads alone make no page fail. They fill the line, so
// pages that happen to arrive together can exceed the newcomers' limit.
func TestCrowdLeavesDownloadsRunning(t *testing.T) {
	switches.SkipUnlessSlow(t)
	runTowns(t, 3, townConfig{rate: 150_000}, pagesBesideDownloads, func(o summary) {
		if o.refused > o.served/20 || o.median > 8*time.Second {
			t.Errorf("beside downloads: %v; want hardly any refused, and a mean median of at most 8 s", o)
		}
	})
}

// pagesBesideDownloads offers a few pages during 30 downloads, and then a crowd. It returns the summary of those few.
func pagesBesideDownloads(t *testing.T, tn *town) summary {
	tn.settleIn()
	var downloads sync.WaitGroup
	defer downloads.Wait()
	var dropped atomic.Int32
	for range 30 {
		v := tn.newVisitor()
		downloads.Go(func() {
			err := tn.fetch(v, 400_000, 5*time.Minute)
			var isDropped bool
			tn.wire.set(func() { isDropped = len(v.dropped) > 0 })
			if isDropped && dropped.Add(1) == 1 {
				return // like a page, it can lose both copies of a first packet
			}
			if err != nil {
				t.Errorf("download: %v", err)
			}
		})
	}
	time.Sleep(20 * time.Second)

	start := time.Now()
	tn.offer(0.3*tn.capacity(), 30*time.Second, nil, 0)
	o := tn.summarize(start, time.Now())
	t.Log(o)
	if o.failed > min(o.dropped, 1) {
		t.Errorf("beside downloads: %v; want no failure", o)
	}
	tn.offer(2*tn.capacity(), time.Minute, nil, 0)
	return o
}

// TestWaitingPagesAreABacklog has a bottleneck so slow that no stream has tried to send for seconds.
func TestWaitingPagesAreABacklog(t *testing.T) {
	c := crowd{window: sharedWindow{limited: true}, backlog: peerCounts{3 * expectedPackets, 3}}
	if c.refuses(true, 5*time.Second) {
		t.Error("a newcomer is refused while no page waits")
	}
	c.pages = make(turns, 3)
	if !c.refuses(true, 5*time.Second) {
		t.Error("a newcomer is accepted behind three waiting pages")
	}
}
