package balancer

import (
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
)

// The schedule of lookups that these tests expect.
const (
	lookupDelay      = 15 * time.Second
	lookupRetryDelay = 10 * time.Second
	lookupTimeout    = time.Minute
)

// withLookups runs do with a balancer that monitors the netDB, a publisher, and two serving routers
// with tunnels. The first LeaseSet has just been published.
func withLookups(t *testing.T, do func(w *fixture, publisher, m1, m2 *testFrontend)) {
	inBubble(t, Policy{}, func(w *fixture) {
		w.stop()
		cfg := w.b.cfg
		cfg.LookEvery = LookEvery
		w.start(cfg)
		publisher, m1, m2 := w.attachThree()
		do(w, publisher, m1, m2)
	})
}

// lookupID returns the ID of an unread lookup request, or 0 if there is none.
func (c *testFrontend) lookupID() uint64 {
	id := uint64(0)
	for m := c.next(); m != nil; m = c.next() {
		if look := m.GetLook(); look != nil {
			id = look.GetId()
		}
	}
	return id
}

// awaitLookup waits for a lookup request and returns its ID.
func (c *testFrontend) awaitLookup(timeout time.Duration) uint64 {
	c.t.Helper()
	for deadline := time.Now().Add(timeout); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		if id := c.lookupID(); id != 0 {
			return id
		}
	}
	c.t.Fatalf("%s received no lookup request within %v", c.name, timeout)
	return 0
}

func (c *testFrontend) replyToLookup(reply *controlpb.LookReply) *controlpb.NetDB {
	c.t.Helper()
	c.send(&controlpb.FrontendMessage{Kind: &controlpb.FrontendMessage_LookReply{LookReply: reply}})
	return c.b.Status().GetNetDb()
}

// TestLookupsInTheNetDB checks that the serving routers take turns looking up the Destination,
// first shortly after publishing and then once a minute.
func TestLookupsInTheNetDB(t *testing.T) {
	withLookups(t, func(w *fixture, publisher, m1, m2 *testFrontend) {
		if s := w.b.Status(); s.GetNetDb() != nil || m1.lookupID() != 0 {
			t.Errorf("lookup started too early; netDB status = %v", s.GetNetDb())
		}
		id := m1.awaitLookup(lookupDelay + time.Second)
		if got := m2.replyToLookup(&controlpb.LookReply{Id: id, Found: true}); got != nil {
			t.Errorf("netDB status after another frontend's reply = %v, want nil", got)
		}
		if got := m1.replyToLookup(&controlpb.LookReply{Id: id + 7}); got != nil {
			t.Errorf("netDB status after a reply to another lookup = %v, want nil", got)
		}
		got := m1.replyToLookup(&controlpb.LookReply{Id: id, Found: true})
		if !got.GetFound() || got.GetBy() != "m1" || got.GetFoundMs() != got.GetAtMs() || got.GetMisses() != 0 {
			t.Errorf("netDB status = %v, want found by m1 with no misses", got)
		}
		start := time.Now()
		id = m2.awaitLookup(LookEvery + DefaultPolicy().MergedRefresh)
		if interval := time.Since(start); interval < LookEvery-time.Second {
			t.Errorf("next lookup after %v, want at least LookEvery", interval)
		}
		if got := m2.replyToLookup(&controlpb.LookReply{Id: id, Error: "no tunnels"}); got.GetFound() || got.GetMisses() != 0 || got.GetFoundMs() == 0 || got.GetError() != "no tunnels" {
			t.Errorf("netDB status after a lookup error = %v, want the error and no miss", got)
		}
		if publisher.lookupID() != 0 {
			t.Error("publisher received a lookup request although other routers are up")
		}
	})
}

// TestMissesAreCounted checks that another frontend retries soon after a miss, and that three
// consecutive misses are counted.
func TestMissesAreCounted(t *testing.T) {
	withLookups(t, func(w *fixture, _, m1, m2 *testFrontend) {
		for i, c := range []*testFrontend{m1, m2, m1} {
			start := time.Now()
			id := c.awaitLookup(lookupDelay + lookupRetryDelay + time.Second)
			if got := c.replyToLookup(&controlpb.LookReply{Id: id}); got.GetFound() || got.GetMisses() != uint32(i+1) || got.GetFoundMs() != 0 {
				t.Errorf("miss %d after %v: netDB status = %v, want it counted", i, time.Since(start), got)
			}
		}
		id := m2.awaitLookup(2 * LookEvery)
		if got := m2.replyToLookup(&controlpb.LookReply{Id: id, Found: true}); !got.GetFound() || got.GetMisses() != 0 {
			t.Errorf("netDB status = %v, want found with the misses reset", got)
		}
	})
}

// TestSilentFrontendIsSkipped checks that a lookup moves to another frontend if the first frontend
// does not reply or has detached.
func TestSilentFrontendIsSkipped(t *testing.T) {
	withLookups(t, func(w *fixture, _, m1, m2 *testFrontend) {
		m1.awaitLookup(lookupDelay + time.Second)
		id := m2.awaitLookup(lookupTimeout + lookupRetryDelay + time.Second)
		if got := w.b.Status().GetNetDb(); got.GetBy() != "m1" || got.GetError() == "" {
			t.Errorf("netDB status = %v, want a timeout error for m1", got)
		}
		m2.session.Detach()
		if got := m2.replyToLookup(&controlpb.LookReply{Id: id, Found: true}); got.GetFound() {
			t.Errorf("netDB status after a detached frontend's reply = %v, want it ignored", got)
		}
		m1.awaitLookup(lookupRetryDelay + DefaultPolicy().PublishGap + lookupDelay)
	})
}

// TestPublisherLooksUpIfAlone checks that a publisher is asked if no other router is up.
func TestPublisherLooksUpIfAlone(t *testing.T) {
	withLookups(t, func(w *fixture, publisher, m1, m2 *testFrontend) {
		m1.routerDown()
		m2.routerDown()
		publisher.awaitLookup(time.Minute)
	})
}

// TestNoLookups checks that there are no lookups without LookEvery.
func TestNoLookups(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		_, m1, m2 := w.attachThree()
		time.Sleep(3 * time.Minute)
		if m1.lookupID() != 0 || m2.lookupID() != 0 || w.b.Status().GetNetDb() != nil {
			t.Error("a lookup was made without LookEvery")
		}
	})
}

// TestStatusOfPublishing checks that Status shows which publishers have installed the last
// published LeaseSet, and each router's per-router LeaseSet.
func TestStatusOfPublishing(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		publisher, m1, _ := w.attachThree()
		s := w.b.Status()
		p := s.GetPublication()
		if len(p.GetPublishers()) != 1 || len(p.GetTakenBy()) != 0 || p.GetTakenMs() != 0 || time.Since(time.UnixMilli(p.GetAtMs())) > time.Second {
			t.Errorf("publication before installation = %v, want one publisher that has not installed it", p)
		}
		publisher.send(&controlpb.FrontendMessage{Kind: &controlpb.FrontendMessage_Installed{Installed: &controlpb.Installed{Seq: s.GetMerged().GetSeq()}}})
		if p := w.b.Status().GetPublication(); len(p.GetTakenBy()) != 1 || p.GetTakenBy()[0] != "p" || p.GetTakenMs() == 0 {
			t.Errorf("publication after installation = %v, want it installed by p", p)
		}
		if s.GetLeaderName() != "balancer-1" {
			t.Errorf("leader name = %q, want balancer-1", s.GetLeaderName())
		}
		m1.send(&controlpb.FrontendMessage{Kind: &controlpb.FrontendMessage_Heartbeat{
			Heartbeat: &controlpb.Heartbeat{ClockMs: time.Now().Add(2 * time.Second).UnixMilli()},
		}})
		for _, f := range w.b.Status().GetFrontends() {
			if member := f.GetName() != "p"; member != (f.GetListed() == 3) || member != (f.GetOwn().GetLeases() == 3) {
				t.Errorf("%s: %d leases listed, per-router LeaseSet %v; want 3 leases only for serving routers", f.GetName(), f.GetListed(), f.GetOwn())
			}
			if f.GetName() == "m1" && (!f.GetClockKnown() || f.GetClockOffMs() < 1990 || f.GetClockOffMs() > 2000) {
				t.Errorf("m1's clock: known = %v, offset = %d ms; want about 2000 ms", f.GetClockKnown(), f.GetClockOffMs())
			}
		}
	})
}

// TestNextLeaderLooksUp checks that a new leader looks up the Destination even before it has
// published anything, since an earlier leader's LeaseSet may have disappeared.
func TestNextLeaderLooksUp(t *testing.T) {
	withLookups(t, func(w *fixture, _, m1, _ *testFrontend) {
		w.replaceLeader()
		m1Again := w.attach("m1", true, false)
		m1Again.report(1, 3, false)
		m1Again.awaitLookup(lookupDelay + lookupRetryDelay + time.Second)
	})
}
