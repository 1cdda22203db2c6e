package faults

import (
	"errors"
	"net/http"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// An order is a POST within its stream's SYN. The referee fails any test in which one is executed twice.

// orderTimeout is longer than a visitor repeats its SYN.
const orderTimeout = 3 * time.Minute

// orderFaults are the faults that make a visitor repeat its SYN.
var orderFaults = []trouble{paused, cutOff, offline, {"killed", killedProcess}}

// runOrderFaults runs a test for each role of a machine, and each of orderFaults.
func runOrderFaults(t *testing.T, test func(c *webCluster, victim *mt.Machine, fault disturbance)) {
	switches.SkipUnlessLong(t) // simulates a cluster for minutes
	for seed, role := range victimRoles {
		for _, fault := range orderFaults {
			t.Run(role.name+"/"+fault.name, func(t *testing.T) {
				t.Parallel()
				mt.Run(t, uint64(seed), func(t *testing.T, w *mt.World) {
					c := newFileCluster(t, w, 3)
					w.StartAll()
					victim := c.assign(role, uint64(seed))
					time.Sleep(time.Minute)
					test(c, victim, fault.disturb)
				})
			})
		}
	}
}

// sendAround gives a machine a fault for 40 s. Its visitors send requests from just before until just after the
// fault's beginning.
func (c *webCluster) sendAround(method string, victim *mt.Machine, fault disturbance) []mt.Outcome {
	const (
		visitors = 4
		interval = 250 * time.Millisecond
		lead     = 2 * time.Second
	)
	var all []*mt.Visitor
	for range visitors {
		all = append(all, c.visitorOf(victim))
	}

	requests := make([]mt.Outcome, 2*lead/interval)
	var sending sync.WaitGroup
	for i := range requests {
		sending.Go(func() {
			time.Sleep(time.Duration(i) * interval)
			requests[i] = all[i%visitors].Send(c.site, method, orderTimeout)
		})
	}
	time.Sleep(lead)
	disturb(c.World, fault, 40*time.Second, victim)
	sending.Wait()
	time.Sleep(aftermath)
	return requests
}

// checkOrder checks that an order has succeeded or was reset.
func (c *webCluster) checkOrder(order mt.Outcome) {
	c.t.Helper()
	if order.Err != nil {
		c.t.Logf("an order failed after %v", order.Took)
	}
	isReset := errors.Is(order.Err, syscall.ECONNRESET) || errors.Is(order.Err, syscall.ECONNREFUSED)
	if order.Err != nil && !isReset {
		c.t.Errorf("an order ended with %q after %v, want a response or a reset", order.Err, order.Took)
	}
}

func TestOrdersAroundAFault(t *testing.T) {
	runOrderFaults(t, func(c *webCluster, victim *mt.Machine, fault disturbance) {
		for _, order := range c.sendAround(http.MethodPost, victim, fault) {
			c.checkOrder(order)
		}
	})
}

// TestFaultAtAnOrdersExecution has a fault that begins once the application has an order, so its response is lost.
func TestFaultAtAnOrdersExecution(t *testing.T) {
	runOrderFaults(t, (*webCluster).disturbAtExecution)
}

// TestLiveCopysFaultAtAnOrdersExecution is like TestFaultAtAnOrdersExecution for an owner without witnesses.
func TestLiveCopysFaultAtAnOrdersExecution(t *testing.T) {
	for _, fault := range orderFaults {
		t.Run(fault.name, func(t *testing.T) {
			t.Parallel()
			runWorld(t, func(t *testing.T, w *mt.World) {
				c := newFileCluster(t, w, 3, "m1", "m2")
				w.StartAll()
				time.Sleep(time.Minute)
				c.disturbAtExecution(w.Machines[0], fault.disturb)
			})
		})
	}
}

func (c *webCluster) disturbAtExecution(victim *mt.Machine, fault disturbance) {
	v := c.visitorOf(victim)
	began := make(chan struct{})
	victim.Application(c.site).OnExecution(sync.OnceFunc(func() {
		fault(c.World, victim, true)
		close(began)
	}))

	done := make(chan mt.Outcome)
	go func() { done <- v.Send(c.site, http.MethodPost, orderTimeout) }()
	<-began
	time.Sleep(time.Minute)
	fault(c.World, victim, false)
	c.checkOrder(<-done)
	time.Sleep(aftermath)
}

// TestPagesAroundAFault checks that a GET within a SYN fails over.
func TestPagesAroundAFault(t *testing.T) {
	runOrderFaults(t, func(c *webCluster, victim *mt.Machine, fault disturbance) {
		pages := c.sendAround(http.MethodGet, victim, fault)
		var waits []time.Duration
		for _, page := range pages[len(pages)/2:] { // the earlier ones may have a part of their response
			if page.Err != nil || page.Took > 30*time.Second {
				c.t.Errorf("a page ended with %v after %v, want a response before the machine is back", page.Err, page.Took)
			}
			waits = append(waits, page.Took)
		}
		slices.Sort(waits)
		c.t.Logf("median wait: %v; longest: %v", waits[len(waits)/2], waits[len(waits)-1])
	})
}

// TestOrderTakesOneRoundTrip checks when an order is as quick as a page, and when it waits for its visitor's answer.
func TestOrderTakesOneRoundTrip(t *testing.T) {
	for name, oneAtATime := range map[string][]string{"all machines": nil, "one at a time": {"m1", "m2"}} {
		t.Run(name, func(t *testing.T) {
			runWorld(t, func(t *testing.T, w *mt.World) {
				c := newFileCluster(t, w, 3, oneAtATime...)
				w.StartAll()
				time.Sleep(time.Minute)
				c.expectOrderDelay("in a healthy cluster", 0, medianProfile.RoundTrip/8)
				if oneAtATime != nil {
					return
				}

				testkit.Check(t, c.Owner(c.site).Restart())
				time.Sleep(time.Minute)
				c.expectOrderDelay("after the owner's restart", 0, medianProfile.RoundTrip/8)

				lostLink(w, c.Owner(c.site), true)
				time.Sleep(time.Minute)
				c.expectOrderDelay("while a former owner is cut off", medianProfile.RoundTrip/2, 2*medianProfile.RoundTrip)
				time.Sleep(12 * time.Minute)
				c.expectOrderDelay("once its leases have expired", 0, medianProfile.RoundTrip/8)
			})
		})
	}
}

// expectOrderDelay checks by how much the quickest order of each of some visitors is slower than its quickest page.
func (c *webCluster) expectOrderDelay(when string, least, most time.Duration) {
	c.t.Helper()
	for seed := range uint64(4) {
		v := c.NewPublicVisitor(medianProfile, seed)
		quickest := map[string]time.Duration{http.MethodGet: orderTimeout, http.MethodPost: orderTimeout}
		for range 4 {
			for method, took := range quickest {
				r := v.Send(c.site, method, orderTimeout)
				testkit.Check(c.t, r.Err)
				quickest[method] = min(took, r.Took)
			}
		}
		v.Leave()

		delay := max(0, quickest[http.MethodPost]-quickest[http.MethodGet])
		c.t.Logf("%s, an order is slower than a page by %v", when, delay)
		if delay < least || delay > most {
			c.t.Errorf("%s, an order is slower than a page by %v, want %v to %v", when, delay, least, most)
		}
	}
}

// TestOrdersWithoutAMajority checks that an owner in doubt still serves orders.
func TestOrdersWithoutAMajority(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		c := &webCluster{w, t, w.NewSite(upprocess.MainSite)}
		w.StartCluster(3, c.site)
		owner := c.Owner(c.site)
		v := c.visitorOf(owner)
		for _, m := range w.Machines {
			if m != owner {
				m.Kill()
			}
		}

		v.Await(c.site, owner.Name, recoveryLimit)
		if order := v.Send(c.site, http.MethodPost, orderTimeout); order.Err != nil {
			t.Errorf("an order ended with %v, want a response", order.Err)
		}
	})
}
