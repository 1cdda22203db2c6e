package balancer

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

// refugeRouter is the standby router's number for report.
const refugeRouter = 7

func (w *fixture) attachRefuge() *testFrontend {
	w.t.Helper()
	c := w.attachWith(&controlpb.Hello{Version: controlVersion, Name: "refuge", Refuge: true})
	c.report(refugeRouter, 3, true)
	return c
}

// withRefuge is like attachThree, but also attaches a standby router. It returns after PublishGap,
// so that the next LeaseSet is published immediately.
func (w *fixture) withRefuge() (publisher, m1, m2, refuge *testFrontend) {
	w.t.Helper()
	publisher, m1, m2 = w.attachThree()
	refuge = w.attachRefuge()
	time.Sleep(DefaultPolicy().PublishGap)
	for _, c := range []*testFrontend{publisher, m1, m2} {
		c.installed()
	}
	return publisher, m1, m2, refuge
}

// checkKey fails unless ls has the key of the given epoch.
func (w *fixture) checkKey(ls *i2p.LeaseSet2, epoch uint64) {
	w.t.Helper()
	key, err := w.b.cfg.Keys.EpochKey(epoch)
	if err != nil {
		w.t.Fatal(err)
	}
	if !bytes.Equal(ls.Keys[0].Key, key.PublicKey().Bytes()) {
		w.t.Errorf("LeaseSet does not have the key of epoch %d", epoch)
	}
}

// checkListed fails unless the next published LeaseSet has the leases of exactly these routers, and
// the key of the given epoch.
func (publisher *testFrontend) checkListed(epoch uint64, routers ...byte) {
	publisher.t.Helper()
	ls := publisher.installed()
	if ls == nil {
		publisher.t.Fatal("nothing was published, want a new published LeaseSet")
	}
	publisher.checkKey(ls, epoch)
	listed := gateways(ls)
	for _, router := range routers {
		if listed[router] != 3 {
			publisher.t.Errorf("%d leases listed for router %d, want 3", listed[router], router)
		}
		delete(listed, router)
	}
	if len(listed) > 0 {
		publisher.t.Errorf("unexpected leases by router: %v", listed)
	}
}

// checkStaysListed repeats checkListed at each refresh for the duration d.
func (publisher *testFrontend) checkStaysListed(d time.Duration, epoch uint64, routers ...byte) {
	publisher.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(DefaultPolicy().MergedRefresh) {
		publisher.checkListed(epoch, routers...)
	}
}

// TestRefugeServesNobody checks that without a loss the standby router is not listed, its
// per-router LeaseSets have the next epoch's key, and no other LeaseSet waits for it.
func TestRefugeServesNobody(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		refuge := w.attachWith(&controlpb.Hello{Version: controlVersion, Name: "refuge", Refuge: true})
		publisher, m1, _ := w.attachThree() // fails if the first LeaseSet waits for the standby router
		w.checkKey(m1.installed(), 0)
		refuge.report(refugeRouter, 3, true)
		own := refuge.installed()
		if own == nil || gateways(own)[refugeRouter] != 3 {
			t.Fatalf("standby router's LeaseSet = %+v, want its 3 leases", own)
		}
		w.checkKey(own, 1)
		time.Sleep(DefaultPolicy().MergedRefresh)
		publisher.checkListed(0, 1, 2)
		s := w.b.Status()
		if f := s.GetFrontends()[3]; !f.GetRefuge() || f.GetMember() || s.GetRefugeUntilMs() != 0 {
			t.Errorf("status = %v, want a standby router that is not listed", s)
		}
	})
}

// TestRefugeIsNoMember checks that the first published LeaseSet needs a serving router.
func TestRefugeIsNoMember(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		publisher := w.attach("p", false, true)
		w.attachRefuge()
		publisher.report(9, 1, true)
		time.Sleep(time.Minute)
		if ls := publisher.installed(); ls != nil {
			t.Errorf("published %+v with only a standby router, want nothing", ls)
		}
	})
}

// TestLossOpensTheRefuge checks that after a loss only the standby router is listed for RefugeTime,
// and then the serving routers are listed again. No router's key changes, and all routers receive
// per-router LeaseSets that are newer than the published LeaseSet.
func TestLossOpensTheRefuge(t *testing.T) {
	const refugeTime = 133 * time.Second // does not coincide with the renewal of another LeaseSet
	inBubble(t, Policy{Timing: Timing{RefugeTime: refugeTime}}, func(w *fixture) {
		publisher, m1, m2, refuge := w.withRefuge()
		m2.routerDown()
		publisher.checkListed(1, refugeRouter)
		if until := time.UnixMilli(w.b.Status().GetRefugeUntilMs()); time.Until(until).Round(time.Second) != refugeTime {
			t.Errorf("standby router is listed until %v, want RefugeTime from now", until)
		}
		merged := w.publishedAt()
		for c, epoch := range map[*testFrontend]uint64{m1: 0, refuge: 1} {
			own := c.installed()
			w.checkKey(own, epoch)
			if !own.Published.After(merged) {
				t.Errorf("per-router LeaseSet of %s is not newer than the published one", c.name)
			}
		}
		end := time.Now().Add(refugeTime)
		time.Sleep(DefaultPolicy().MergedRefresh)
		publisher.checkStaysListed(time.Until(end)-DefaultPolicy().MergedRefresh, 1, refugeRouter)
		time.Sleep(time.Until(end))
		publisher.checkListed(0, 1)
		w.checkKey(refuge.installed(), 1)
		if s := w.b.Status(); s.GetEpoch() != 0 || s.GetRefugeUntilMs() != 0 {
			t.Errorf("status = %v, want epoch 0 and the standby router unlisted", s)
		}
	})
}

// publishedAt returns the date of the published LeaseSet.
func (w *fixture) publishedAt() time.Time {
	return time.Unix(w.b.Status().GetMerged().GetPublished(), 0)
}

// TestRefugeSwitchesKeepTheGap checks that switching to the standby router waits only for
// PublishGap.
func TestRefugeSwitchesKeepTheGap(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		publisher, m1, m2, _ := w.withRefuge()
		m1.report(1, 2, true) // triggers a publication
		publisher.installed()
		m2.routerDown()
		if ls := publisher.installed(); ls != nil {
			t.Error("published within PublishGap")
		}
		time.Sleep(DefaultPolicy().PublishGap)
		publisher.checkListed(1, refugeRouter)
	})
}

func TestSecondLossKeepsTheRefugeOpen(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		publisher, m1, m2, _ := w.withRefuge()
		m3 := w.attach("m3", true, false)
		m3.report(3, 3, true)
		m2.routerDown()
		time.Sleep(100 * time.Second)
		m3.routerDown()
		time.Sleep(100 * time.Second)
		publisher.checkListed(1, refugeRouter)
		m1.report(1, 3, true)
		time.Sleep(30*time.Second + DefaultPolicy().PublishGap)
		publisher.checkListed(0, 1)
	})
}

// TestRefugeThatIsDown checks that after a loss a standby router is listed only while it has
// tunnels.
func TestRefugeThatIsDown(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		publisher, _, m2, refuge := w.withRefuge()
		refuge.routerDown()
		if w.b.Status().GetRefugeUntilMs() != 0 {
			t.Error("losing the standby router started RefugeTime")
		}
		m2.routerDown()
		publisher.checkListed(0, 1)
		refuge.report(refugeRouter, 3, true)
		time.Sleep(DefaultPolicy().PublishGap)
		publisher.checkListed(1, refugeRouter)
		refuge.routerDown()
		time.Sleep(DefaultPolicy().PublishGap)
		publisher.checkListed(0, 1)
	})
}

// TestNoRefugeBeforeTheFirstLeaseSet checks that a session lost during startup does not activate
// the standby router, since the lost router had no visitors.
func TestNoRefugeBeforeTheFirstLeaseSet(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		w.attachRefuge()
		publisher, m1, m2 := w.attach("p", false, true), w.attach("m1", true, false), w.attach("m2", true, false)
		m1.report(1, 3, true)
		m2.report(2, 1, true)
		m2.routerDown()
		m2.report(2, 3, true)
		publisher.report(9, 1, true)
		publisher.checkListed(0, 1, 2)
	})
}

// TestDrainOpensNoRefuge checks that a drain does not count as a loss, and that a standby router
// cannot be drained, since no other router can take over its visitors.
func TestDrainOpensNoRefuge(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		publisher, _, m2, _ := w.withRefuge()
		w.drain("m2", true)
		publisher.checkListed(0, 1)
		m2.routerDown()
		time.Sleep(DefaultPolicy().MergedRefresh)
		publisher.checkListed(0, 1)
		if err := w.b.Drain("refuge", true); !errors.Is(err, ErrNotMember) {
			t.Errorf("Drain of the standby router = %v, want ErrNotMember", err)
		}
	})
}

// TestRefugeIsNoReplacement checks that a standby router does not allow draining the last serving
// router.
func TestRefugeIsNoReplacement(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		w.withRefuge()
		w.drain("m2", true)
		if err := w.b.Drain("m1", true); !errors.Is(err, ErrLastMember) {
			t.Errorf("Drain of the last serving router = %v, want ErrLastMember", err)
		}
	})
}

// TestRefugeWithoutMembers checks that the standby router stays listed while no other router is up.
func TestRefugeWithoutMembers(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		publisher, m1, m2, refuge := w.withRefuge()
		m1.routerDown()
		m2.routerDown()
		time.Sleep(DefaultPolicy().RefugeTime + time.Minute)
		refuge.report(refugeRouter, 3, true)
		publisher.installed()
		time.Sleep(DefaultPolicy().MergedRefresh)
		publisher.checkListed(1, refugeRouter)
		m1.report(1, 3, true)
		time.Sleep(DefaultPolicy().PublishGap)
		publisher.checkListed(0, 1)
	})
}

// TestNoRefugeBesideAMemberThatPublishes checks that the standby router is not used if a router
// both serves and publishes, because that router would send the standby router's leases to its
// visitors.
func TestNoRefugeBesideAMemberThatPublishes(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		publisher, _, m2, _ := w.withRefuge()
		both := w.attach("both", true, true)
		both.report(4, 3, true)
		publisher.installed()
		m2.routerDown()
		time.Sleep(DefaultPolicy().PublishGap)
		publisher.checkListed(0, 1) // the router with both roles is a spare
	})
}

// perRouterRemaining returns the remaining lifetime of c's per-router LeaseSet.
func (c *testFrontend) perRouterRemaining() time.Duration {
	all := c.b.Status().GetFrontends()
	i := slices.IndexFunc(all, func(f *controlpb.FrontendStatus) bool { return f.GetName() == c.name })
	return time.Until(time.Unix(all[i].GetOwn().GetExpires(), 0))
}

// TestOwnLifeWithRefuge checks that with a standby router, per-router LeaseSets expire soon enough
// that a lost router's visitors look up the Destination in time.
func TestOwnLifeWithRefuge(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		_, m1, m2, refuge := w.withRefuge()
		w.drain("m2", true)
		for second := range 120 {
			for _, c := range []*testFrontend{m1, refuge} {
				if ls := c.installed(); ls != nil && time.Until(ls.Leases[0].End) > 76*time.Second {
					t.Fatalf("leases of %s have %v left, want at most 76s", c.name, time.Until(ls.Leases[0].End))
				}
			}
			for _, c := range []*testFrontend{m1, m2, refuge} {
				if remaining := c.perRouterRemaining(); remaining < 56*time.Second {
					t.Fatalf("after %d s the LeaseSet of %s has %v left, want at least 56s to avoid the fallback", second, c.name, remaining)
				}
			}
			time.Sleep(time.Second)
		}
	})
}

// TestNextLeaderKnowsTheRefuge checks that a new leader lists the serving routers, knows the
// standby router, and treats a missing frontend like any other loss.
func TestNextLeaderKnowsTheRefuge(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		publisher, m1, _, _ := w.withRefuge()
		publisherLeases, m1Leases := ctlwire.LeaseMessages(publisher.leases), ctlwire.LeaseMessages(m1.leases)
		w.replaceLeader()
		if f := w.b.Status().GetFrontends()[3]; !f.GetRefuge() {
			t.Errorf("new leader's frontend status = %v, want a standby router", f)
		}
		publisher, m1 = publisher.reattach(publisherLeases), m1.reattach(m1Leases)
		w.checkKey(w.attachRefuge().installed(), 1)
		time.Sleep(DefaultPolicy().TakeoverTime + DefaultPolicy().PublishGap)
		publisher.checkListed(1, refugeRouter)

		w.replaceLeader()
		publisher = publisher.reattach(publisherLeases)
		m1.reattach(m1Leases)
		w.attachRefuge()
		time.Sleep(DefaultPolicy().TakeoverTime + DefaultPolicy().PublishGap)
		publisher.checkListed(0, 1)
	})
}

// TestRefugeNeedsTheOldKey checks that a standby router is refused if key rotation is enabled,
// because rotation would give its key to the other routers.
func TestRefugeNeedsTheOldKey(t *testing.T) {
	inBubble(t, Policy{Timing: Timing{Rotation: RotateAfterHello}}, func(w *fixture) {
		_, err := w.tryAttach(&controlpb.Hello{Version: controlVersion, Name: "refuge", Refuge: true})
		if status.Code(err) != codes.FailedPrecondition {
			t.Errorf("attach with key rotation = %v, want FailedPrecondition", err)
		}
	})
}

// TestRefusedRefugeKeepsTheFleet checks that only a stock router that may attach displaces the Fleet.
func TestRefusedRefugeKeepsTheFleet(t *testing.T) {
	inBubble(t, Policy{Timing: Timing{Rotation: RotateAfterHello}}, func(w *fixture) {
		before := testkit.Must(w.b.Fleet())

		if _, err := w.tryAttach(&controlpb.Hello{Version: controlVersion, Name: "refuge", Refuge: true}); err == nil {
			t.Fatal("attach with key rotation succeeded, want a refusal")
		}
		if after := w.b.fleet.Load(); after != before {
			t.Errorf("Fleet after the refusal = %p, want the earlier one, %p", after, before)
		}
	})
}

func TestRefugeHasNoOtherRole(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		for _, hello := range []*controlpb.Hello{
			{Version: controlVersion, Name: "refuge", Refuge: true, Member: true},
			{Version: controlVersion, Name: "refuge", Refuge: true, Publisher: true},
		} {
			if err := w.b.checkHello(w.ctx, hello); status.Code(err) != codes.InvalidArgument {
				t.Errorf("checkHello(%v) = %v, want InvalidArgument", hello, err)
			}
		}
	})
}
