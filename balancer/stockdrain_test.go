package balancer

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/raftstate/ledger"
)

// drained returns the newest unread Drain message, or nil if there is none.
func (c *testFrontend) drained() *controlpb.Drain {
	var newest *controlpb.Drain
	for m := c.next(); m != nil; m = c.next() {
		if m.GetDrain() != nil {
			newest = m.GetDrain()
		}
	}
	return newest
}

// attachThree attaches a publisher and two serving routers with three tunnels each. It returns
// after the first published LeaseSet.
func (w *fixture) attachThree() (publisher, m1, m2 *testFrontend) {
	publisher, m1, m2 = w.attach("p", false, true), w.attach("m1", true, false), w.attach("m2", true, false)
	m1.report(1, 3, true)
	m2.report(2, 3, true)
	publisher.report(9, 1, true)
	if ls := publisher.installed(); ls == nil || len(ls.Leases) != 6 {
		w.t.Fatalf("first published LeaseSet = %+v, want 6 leases", ls)
	}
	return publisher, m1, m2
}

func (w *fixture) drain(name string, on bool) {
	w.t.Helper()
	if err := w.b.Drain(name, on); err != nil {
		w.t.Fatal(err)
	}
}

// TestDrain checks that a drained router leaves the published LeaseSet, keeps its per-router
// LeaseSet, and is listed again after the drain.
func TestDrain(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		publisher, _, m2 := w.attachThree()
		w.drain("m2", true)
		if d := m2.drained(); !d.GetDraining() || time.Until(time.UnixMilli(d.GetUntilMs())).Round(time.Second) != 10*time.Minute {
			t.Errorf("Drain message = %v, want draining for 10m", d)
		}
		if s := w.b.Status().GetFrontends()[1]; !s.GetDraining() || s.GetDrainUntilMs() == 0 {
			t.Errorf("frontend status = %v, want draining with a deadline", s)
		}
		time.Sleep(DefaultPolicy().PublishGap)
		if ls := publisher.installed(); ls == nil || gateways(ls)[2] != 0 || gateways(ls)[1] != 3 {
			t.Errorf("published LeaseSet during the drain = %+v, want only m1's leases", ls)
		}
		m2.report(2, 2, true) // a tunnel change renews its per-router LeaseSet but publishes nothing
		if ls := m2.installed(); ls == nil || gateways(ls)[2] != 2 {
			t.Errorf("drained router's LeaseSet = %+v, want its 2 leases", ls)
		}
		time.Sleep(DefaultPolicy().PublishGap)
		if ls := publisher.installed(); ls != nil {
			t.Errorf("published %+v, want nothing for a drained router's change", ls)
		}
		w.drain("m2", false)
		if d := m2.drained(); d == nil || d.GetDraining() || d.GetUntilMs() != 0 {
			t.Errorf("Drain message = %v, want the drain canceled", d)
		}
		if ls := publisher.installed(); ls == nil || gateways(ls)[2] != 2 {
			t.Errorf("published LeaseSet after the drain = %+v, want m2's 2 leases", ls)
		}
	})
}

// TestDrainedIsNeverNewest checks that the other routers' LeaseSets are always newer than the
// drained router's. A migrating visitor holds the drained router's last LeaseSet and accepts only a
// newer LeaseSet, and a later LeaseSet of the drained router must not move the visitor back.
func TestDrainedIsNeverNewest(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		_, m1, m2 := w.attachThree()
		m3 := w.attach("m3", true, false)
		m3.report(3, 3, true)
		newest := map[*testFrontend]time.Time{}
		var remaining time.Duration
		check := func() {
			t.Helper()
			for _, c := range []*testFrontend{m1, m2, m3} {
				if ls := c.installed(); ls != nil {
					newest[c] = ls.Published
					if c == m2 {
						remaining = time.Until(ls.Expires)
					}
				}
			}
			if !newest[m1].After(newest[m2]) || !newest[m3].After(newest[m2]) {
				t.Fatalf("drained router's LeaseSet is dated %v, want older than the others' %v and %v", newest[m2], newest[m1], newest[m3])
			}
		}
		w.drain("m2", true)
		refreshes := 0
		for second := range 300 {
			last := newest[m2]
			check()
			if newest[m2].After(last) {
				refreshes++
			}
			remaining -= time.Second
			if remaining < 50*time.Second {
				t.Fatalf("drained router's LeaseSet has %v left, want at least 50s", remaining)
			}
			if second%100 == 50 {
				m2.report(2, 2+second%3, true)
			}
			time.Sleep(time.Second)
		}
		if refreshes > 15 {
			t.Errorf("drained router got %d LeaseSets in 5 minutes, want at most 15", refreshes)
		}
	})
}

// TestDrainedRouterGetsItsLeaseSetLater checks that the drained router's new LeaseSet is delayed,
// so that a migrating visitor first receives the other router's newer LeaseSet.
func TestDrainedRouterGetsItsLeaseSetLater(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		_, m1, m2 := w.attachThree()
		m1.installed() // discard the LeaseSets from before the drain
		m2.installed()
		w.drain("m2", true)
		synctest.Wait()
		if other, drained := m1.installed(), m2.installed(); other == nil || drained != nil {
			t.Errorf("immediately after Drain: other router got %v, drained router %v; want only the other's", other, drained)
		}
		const drainDelay = 5 * time.Second
		time.Sleep(drainDelay)
		synctest.Wait()
		if m2.installed() == nil {
			t.Errorf("drained router has no LeaseSet after %v", drainDelay)
		}
		m2.report(2, 2, true)
		synctest.Wait()
		if m2.installed() == nil {
			t.Error("drained router's request for a LeaseSet was not answered")
		}
	})
}

func TestDrainRefuses(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		w.attachThree()
		err := w.b.Drain("m9", true)
		if !errors.Is(err, ErrUnknownFrontend) || !strings.HasSuffix(err.Error(), "there are m1, m2, p") {
			t.Errorf("Drain of an unknown name = %v, want ErrUnknownFrontend listing the frontends", err)
		}
		if err := w.b.Drain("p", true); !errors.Is(err, ErrNotMember) {
			t.Errorf("Drain of the publisher = %v, want ErrNotMember", err)
		}
		w.drain("m2", true)
		w.drain("m2", true)
		if err := w.b.Drain("m1", true); !errors.Is(err, ErrLastMember) {
			t.Errorf("Drain of the last serving router = %v, want ErrLastMember", err)
		}
		w.drain("m1", false) // a no-op, since m1 was not drained
		if got := w.b.Status().GetFrontends(); got[0].GetDraining() || !got[1].GetDraining() {
			t.Errorf("frontends = %v, want only m2 draining", got)
		}
	})
}

// TestDrainedTakesOverFromTheLast checks that a drained router is listed if no other router is up.
func TestDrainedTakesOverFromTheLast(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		publisher, m1, _ := w.attachThree()
		w.drain("m2", true)
		time.Sleep(DefaultPolicy().PublishGap)
		publisher.installed()
		m1.routerDown()
		w.drain("m2", true) // already drained
		time.Sleep(DefaultPolicy().PublishGap)
		if ls := publisher.installed(); ls == nil || gateways(ls)[2] != 3 {
			t.Errorf("published LeaseSet = %+v, want the drained router's 3 leases", ls)
		}
	})
}

// TestDrainWithManyRouters checks that draining a listed router promptly removes it from the
// published LeaseSet, even when there are more routers than a LeaseSet has leases.
func TestDrainWithManyRouters(t *testing.T) {
	inBubble(t, Policy{Tunnels: 1}, func(w *fixture) {
		publisher := w.attach("p", false, true)
		for i := range 20 {
			w.attach("m"+string(rune('a'+i)), true, false).report(i, 1, true)
		}
		publisher.report(99, 1, true)
		listed := gateways(publisher.installed())
		for router := range listed {
			w.drain("m"+string(rune('a'+router)), true)
			time.Sleep(DefaultPolicy().PublishGap)
			if ls := publisher.installed(); ls == nil || gateways(ls)[router] != 0 {
				t.Errorf("published LeaseSet = %+v, want one without the drained router", ls)
			}
			return
		}
	})
}

// TestDrainOutlivesTheLeader checks that a new leader keeps a drain's deadline, and that a frontend
// that missed the end of a drain is notified when it attaches.
func TestDrainOutlivesTheLeader(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		_, _, m2 := w.attachThree()
		w.drain("m2", true)
		deadline := m2.drained().GetUntilMs()
		time.Sleep(time.Minute)
		w.replaceLeader()
		m2 = w.attachDrained("m2", deadline)
		if d := m2.drained(); !d.GetDraining() || d.GetUntilMs() != deadline {
			t.Errorf("new leader did not keep deadline %d: Drain message = %v", deadline, d)
		}
		m2.session.Detach()
		m1 := w.attach("m1", true, false)
		m1.report(1, 3, true)
		w.drain("m2", false)
		if d := w.attachDrained("m2", deadline).drained(); d == nil || d.GetDraining() {
			t.Errorf("Drain message after the drain ended = %v, want not draining", d)
		}
		synctest.Wait()
		if d := m1.drained(); d != nil {
			t.Errorf("another frontend got %v, want no Drain message", d)
		}
	})
}

// attachDrained attaches a frontend whose Hello reports a drain in progress.
func (w *fixture) attachDrained(name string, untilMs int64) *testFrontend {
	w.t.Helper()
	return w.attachWith(&controlpb.Hello{Version: controlVersion, Name: name, Member: true, DrainUntilMs: untilMs})
}

func TestDrainNeedsALeader(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		w.attachThree()
		w.store.Close()
		if err := w.b.Drain("m2", true); !errors.Is(err, ledger.ErrNotLeader) && !errors.Is(err, ledger.ErrClosed) {
			t.Errorf("Drain with a closed store = %v, want ErrNotLeader or ErrClosed", err)
		}
		for _, f := range w.b.Status().GetFrontends() {
			if f.GetDraining() {
				t.Error("frontend is draining although nothing was committed")
			}
		}
	})
}
