package balancer

import (
	"context"
	"slices"
	"testing"
	"time"
)

// TestRetire checks that nothing is published after Retire, and that each per-router LeaseSet is
// newer than the successor's last LeaseSet, so that a stream survives if its visitor looks up the
// Destination.
func TestRetire(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		publisher, m1, m2 := w.attachThree()
		for round := range 4 {
			wanted := time.Now().Truncate(time.Second)
			published := w.b.Retire(wanted)
			if published.Before(wanted) || published.After(wanted.Add(MaxAhead)) {
				t.Fatalf("round %d: Retire(%v) = %v, want at most MaxAhead later", round, wanted, published)
			}
			for _, m := range []*testFrontend{m1, m2} {
				if own := m.installed(); own == nil || !own.Published.After(published) || len(own.Leases) != 3 {
					t.Errorf("round %d: successor published %v and %s has %+v, want a newer LeaseSet with 3 leases", round, published, m.name, own)
				}
			}
			time.Sleep(45 * time.Second)
		}
		m1.report(1, 2, true)
		m1.installed()
		if ls := publisher.installed(); ls != nil {
			t.Errorf("published %+v after Retire, want nothing", ls)
		}
		if !w.b.Retired() || w.b.Status().GetMerged() != nil {
			t.Error("status still shows publishing after Retire")
		}
	})
}

// TestRetirePublishingMember checks a retired router that both serves and publishes. Such a router
// publishes every LeaseSet that it receives, so its LeaseSets must be older than the successor's,
// but must still be renewed in time for its visitors.
func TestRetirePublishingMember(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		router := w.attach("a", true, true)
		router.report(1, 3, true)
		last := router.installed()
		if last == nil {
			t.Fatal("no LeaseSet before Retire")
		}
		var successor time.Time
		for second := range 900 {
			if second%240 == 0 {
				successor = w.b.Retire(time.Now())
				router.report(1, 3, true)
			}
			if ls := router.installed(); ls != nil {
				if !ls.Published.After(last.Published) || !ls.Published.Before(successor) {
					t.Fatalf("after %d s: LeaseSet dated %v, want after %v and before the successor's %v", second, ls.Published, last.Published, successor)
				}
				last = ls
			}
			if remaining := time.Until(last.Expires); remaining < 50*time.Second {
				t.Fatalf("after %d s: the visitors' LeaseSet has %v left, want at least 50s", second, remaining)
			}
			time.Sleep(time.Second)
		}
	})
}

// TestPredecessor checks that a successor retires its predecessor before its first LeaseSet, and
// uses the date that the predecessor returns.
func TestPredecessor(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		grantedDate, calls := time.Now().Add(20*time.Second).Truncate(time.Second), 0
		w.stop()
		cfg := w.b.cfg
		cfg.Predecessor = func(_ context.Context, published time.Time) (time.Time, error) {
			calls++
			return slices.MaxFunc([]time.Time{published, grantedDate}, time.Time.Compare), nil
		}
		w.start(cfg)
		member := w.attach("m", true, false)
		publisher := w.attach("p", false, true)
		if calls > 0 {
			t.Error("Predecessor was called before there were tunnels")
		}
		member.report(1, 3, true)
		publisher.report(9, 1, true)
		time.Sleep(DefaultPolicy().FirstWait)
		if ls := publisher.installed(); ls == nil || ls.Published.Before(grantedDate) || calls == 0 {
			t.Errorf("Predecessor was called %d times and %+v was published, want a call and its date", calls, ls)
		}
	})
}
