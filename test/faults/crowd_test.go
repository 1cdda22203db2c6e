package faults

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/test/testkit/linetest"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// Congestion is not a failure. "make bench-crowd" measures the same with real routers.

const (
	crowdLine     = 120_000 // bytes per second
	meanPage      = 27_500
	crowdPatience = time.Minute
	// crowdSize is the number of visitors for each machine. It makes a visitor's requests rare enough for its own tunnel.
	crowdSize = 40
)

// A crowd is a set of visitors that request pages at a fixed rate, whatever the site does.
type crowd struct {
	site     *mt.Site
	visitors []*mt.Visitor
	requests int
	pages    sync.WaitGroup

	mu sync.Mutex
	crowdCounts
}

type crowdCounts struct{ bytes, served, refused, failed int }

// newCrowd returns visitors of the profile that have loaded a page.
func newCrowd(w *mt.World, site *mt.Site, size int, profile netprofile.Profile) *crowd {
	c := newStrangers(w, site, size, profile)
	for _, v := range c.visitors {
		c.pages.Go(func() { _, _ = v.Get(site, crowdPatience) }) // a failure only leaves a newcomer
		time.Sleep(200 * time.Millisecond)
	}
	c.pages.Wait()
	return c
}

// newStrangers is like newCrowd, but the site has not met them.
func newStrangers(w *mt.World, site *mt.Site, size int, profile netprofile.Profile) *crowd {
	c := &crowd{site: site}
	for seed := range uint64(size) {
		c.visitors = append(c.visitors, w.NewPublicVisitor(profile, seed))
	}
	time.Sleep(20 * time.Second) // for their tunnels
	return c
}

// offer requests pages of 5 to 50 kB, and returns the counts of those that end meanwhile.
func (c *crowd) offer(perSecond float64, d time.Duration) crowdCounts {
	c.takeCounts()
	pause := time.Duration(float64(time.Second) / perSecond)
	for range int(d / pause) {
		i := c.requests
		c.requests++
		v, size := c.visitors[i%len(c.visitors)], 5000+5000*((7*i+i/len(c.visitors))%10)
		c.pages.Go(func() {
			_, err := v.GetLarge(c.site, size, crowdPatience)
			c.count(size, err)
		})
		time.Sleep(pause)
	}
	return c.takeCounts()
}

func (c *crowd) count(size int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err == nil:
		c.served++
		c.bytes += size
	case errors.Is(err, syscall.ECONNREFUSED):
		c.refused++
	default:
		c.failed++
	}
}

func (c *crowd) takeCounts() crowdCounts {
	c.mu.Lock()
	defer c.mu.Unlock()
	counts := c.crowdCounts
	c.crowdCounts = crowdCounts{}
	return counts
}

// capacity returns the bytes of pages per second that would fill a line, from their cost at a low rate.
func (c *crowd) capacity(line *linetest.Line, rate int) float64 {
	const duration = 10 * time.Second
	time.Sleep(duration) // for earlier streams to close
	start := line.Sent()
	time.Sleep(duration)
	idle := float64(line.Sent()-start) / duration.Seconds()

	start, begun := line.Sent(), time.Now()
	size := c.offer(1.5, 2*duration).bytes
	c.pages.Wait()
	size += c.takeCounts().bytes
	time.Sleep(3 * time.Second)
	cost := (float64(line.Sent()-start) - idle*time.Since(begun).Seconds()) / float64(size)
	return (float64(rate) - idle) / cost
}

// roles describes what congestion must not change.
func roles(w *mt.World, site *mt.Site) string {
	leader, owner := w.Leader(), w.Owner(site)
	if leader == nil || owner == nil {
		return "no leader or no owner"
	}
	var losses uint64
	for _, r := range owner.Backend(site).OwnStatus().Routers {
		losses += r.Losses
	}
	return fmt.Sprintf("leader %s, owner %s, %d lost routers, %d new connections", leader.Name, owner.Name, losses, w.Dials.Load())
}

func reportsOverload(w *mt.World) bool {
	for _, m := range w.Machines {
		if overloadWarning(m) != "" {
			return true
		}
	}
	return false
}

// TestIdleClusterRefusesNobody begins with the site's first visitor.
func TestIdleClusterRefusesNobody(t *testing.T) {
	tests := []idleTest{{3, 1, 3, 90 * time.Second}}
	if os.Getenv("ONELEASE_SOAK") != "" {
		tests = nil
		for _, machines := range []int{1, 3} {
			for _, spread := range []float64{0.5, 1, 2} {
				tests = append(tests, idleTest{machines, spread, 0.2, 10 * time.Minute}, idleTest{machines, spread, 3, 10 * time.Minute})
			}
			tests = append(tests, idleTest{machines, 1, 20, 10 * time.Minute})
		}
	}
	for _, test := range tests {
		t.Run(fmt.Sprintf("%+v", test), func(t *testing.T) {
			t.Parallel()
			runWorld(t, test.run)
		})
	}
}

type idleTest struct {
	machines          int
	spread, perSecond float64
	duration          time.Duration
}

func (test idleTest) run(t *testing.T, w *mt.World) {
	site := w.NewSite("notes")
	w.StartCluster(test.machines, site)
	c := newStrangers(w, site, max(crowdSize*test.machines, int(15*test.perSecond)), netprofile.Public().ScaleSpread(test.spread))
	const step = 5 * time.Second // as long as the status remembers an overload
	var total crowdCounts
	for range test.duration / step {
		got := c.offer(test.perSecond, step)
		total.served, total.refused, total.failed = total.served+got.served, total.refused+got.refused, total.failed+got.failed
		if reportsOverload(w) {
			t.Errorf("a status reports an overload after %d pages", total.served)
		}
	}
	c.pages.Wait()
	t.Logf("%+v", total)
	if total.refused > 0 || total.failed > 1+total.served/50 {
		t.Errorf("got %+v, want no refusal and hardly a failure", total)
	}
}

// TestMostDistantVisitor includes the handshake, and the paths that the site tries meanwhile.
func TestMostDistantVisitor(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("notes")
		w.StartCluster(3, site)
		v := newStrangers(w, site, 1, netprofile.Profile{RoundTrip: netprofile.MaxRoundTrip, Rate: 50_000}).visitors[0]
		for _, size := range []int{20_000, 200_000, 20_000} {
			start := time.Now()
			if _, err := v.GetLarge(site, size, 10*netprofile.MaxRoundTrip); err != nil {
				t.Errorf("page of %d bytes: %v", size, err)
			}
			t.Logf("%d bytes took %v", size, time.Since(start))
		}
	})
}

// TestRefusedVisitorIsNotCopied uses a closed port, which sends the same reset as an overload.
func TestRefusedVisitorIsNotCopied(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("notes")
		w.StartCluster(3, site)
		copies := func() int {
			time.Sleep(15 * time.Second)
			return w.Machines[1].Backend(site).OwnStatus().Copies
		}
		v, before := w.NewVisitor(), copies()
		if _, err := v.Host().DialContext(t.Context(), "tcp", site.Address()+":81"); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Fatalf("dial of a closed port = %v, want a refusal", err)
		}
		if got := copies() - before; got != 0 {
			t.Errorf("sessions copied after a refusal = %d, want 0", got)
		}
		v.Await(site, "", time.Minute)
		if got := copies() - before; got != 1 {
			t.Errorf("sessions copied after a page = %d, want 1", got)
		}
		w.Machines[0].Kill()
		v.Await(site, "", time.Minute) // a lost session would take two minutes
	})
}

// TestNoLoadShedding sets the key of that name. In TestCrowdIsNoFailure the same crowd meets refusals.
func TestNoLoadShedding(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("notes")
		for range 2 {
			w.NewMachine(site).File.Table(site).Settings = "no-load-shedding = true"
		}
		w.StartAll()
		c := newStrangers(w, site, 2*crowdSize, netprofile.Public())
		defer c.pages.Wait()
		w.Machines[0].Edge.Line.SetRate(crowdLine)
		for overloaded, steps := 0, 0; overloaded < 4; steps++ {
			if got := c.offer(2*crowdLine/meanPage, 5*time.Second); got.refused > 0 || steps == 24 {
				t.Fatalf("got %+v, and %d reports of an overload in %d steps; want an overload without refusals", got, overloaded, steps)
			}
			if reportsOverload(w) {
				overloaded++
			}
		}
	})
}

// TestCrowdIsNoFailure measures only about a hundred pages, and leaves room for chance. With ONELEASE_SOAK
// it measures ten times as many, and requires the targets. The site has only just started, so it gets two minutes
// to find out that its line is full.
func TestCrowdIsNoFailure(t *testing.T) {
	rate, settling, measured, chance := crowdLine, 2*time.Minute, 40*time.Second, 0.2
	visitors := 300 // so many that each page is a visit of its own, which may be refused
	if os.Getenv("ONELEASE_SOAK") != "" {
		rate, settling, measured, chance = 200_000, 2*time.Minute, 4*time.Minute, 0
		visitors = 500
	}
	for _, test := range []struct {
		name       string
		lines      []int // by machine
		oneAtATime []string
		target     float64 // the part of the capacity that complete pages use
	}{
		{"one machine", []int{rate}, nil, 0.8},
		{"three machines", []int{rate, rate, rate}, nil, 0.7},
		{"a live copy", []int{rate, rate, rate}, []string{"m1", "m2"}, 0.7},
		{"slow lines of the other machines", []int{0, rate / 3, rate / 3}, nil, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			runWorld(t, func(t *testing.T, w *mt.World) {
				site := w.NewSite("notes", test.oneAtATime...)
				w.StartCluster(len(test.lines), site)
				c := newCrowd(w, site, visitors, netprofile.Public())
				defer c.pages.Wait()
				line := &w.Machines[0].Edge.Line
				capacity := c.capacity(line, rate)
				twice := 2 * capacity / meanPage
				for i, rate := range test.lines {
					w.Machines[i].Edge.Line.SetRate(rate)
				}
				before := roles(w, site)

				t.Logf("at first: %+v", c.offer(twice, settling))
				got := c.offer(twice, measured)
				use := float64(got.bytes) / (capacity * measured.Seconds())
				t.Logf("then: %+v, which is %.0f %% of the capacity", got, 100*use)
				ownerIsLimit, minUse := test.lines[0] > 0, test.target-chance
				if ownerIsLimit && (use < minUse || got.refused == 0 || got.failed > got.served/2) {
					t.Errorf("at twice the capacity: %+v and %.0f %% use, want %.0f %%, refusals and few failures", got, 100*use, 100*minUse)
				}
				for tries := 0; !reportsOverload(w); tries++ { // a queue can be empty for a moment
					if tries == 10 {
						t.Fatal("no status reports the overload")
					}
					c.offer(twice, 5*time.Second)
				}

				c.pages.Wait()
				time.Sleep(15 * time.Second)
				if !ownerIsLimit {
					time.Sleep(time.Minute) // the slow machines got an equal share, which is several times their capacity
				}
				if got := c.offer(0.5, 20*time.Second); got.refused+got.failed > 0 {
					t.Errorf("after the crowd has left: %+v, want only served pages", got)
				}
				w.Await("the end of the warning", time.Minute, func() bool { return !reportsOverload(w) })
				if after := roles(w, site); after != before {
					t.Errorf("after the crowd: %s; want as before: %s", after, before)
				}
			})
		})
	}
}

// TestCrowdUsesAllRouters checks that pages leave through every machine's tunnels, and that those of a
// lone visitor leave through the owner's.
func TestCrowdUsesAllRouters(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("notes")
		w.StartCluster(3, site)
		shares := func() map[string]float64 {
			shares, total := map[string]float64{}, 0.0
			routers := w.Owner(site).Backend(site).OwnStatus().Routers
			for _, r := range routers {
				total += float64(r.Traffic.BytesOut)
			}
			for _, r := range routers {
				shares[r.Name] = float64(r.Traffic.BytesOut) / total
			}
			return shares
		}

		lone := newCrowd(w, site, 1, netprofile.Profile{}) // a loss would change its path
		lone.offer(0.2, time.Minute)
		lone.pages.Wait()
		if got := shares(); got["m1.edge"] < 0.9 {
			t.Errorf("shares of a lone visitor's bytes = %v, want all at m1", got)
		}

		many := newCrowd(w, site, 45, netprofile.Public())
		many.offer(2, 45*time.Second)
		many.pages.Wait()
		for name, share := range shares() {
			if share < 0.05 || share > 0.7 {
				t.Errorf("router %s sent %.0f %% of a crowd's bytes, want about a third", name, 100*share)
			}
		}
	})
}
