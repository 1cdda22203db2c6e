package balancer

import (
	"bytes"
	"errors"
	"log/slog"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"pgregory.net/rapid"

	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/ownrouter/ctlwire"
	_ "github.com/onelease/onelease/internal/testkit/seeded"
	"github.com/onelease/onelease/raftstate"
)

var epochStart = time.Unix(1_800_000_000, 0)

// leaseOf returns a lease of a router's tunnel n that ends after life.
func leaseOf(router, n int, left time.Duration) i2p.Lease {
	return i2p.Lease{Gateway: i2p.Hash{byte(router), byte(n)}, Tunnel: uint32(router*100 + n), End: epochStart.Add(left)}
}

func poolOf(router, leases int, left time.Duration) pool {
	p := pool{}
	for n := range leases {
		p.leases = append(p.leases, leaseOf(router, n, left))
	}
	return p
}

func TestChooseFourRoutersThreeTunnels(t *testing.T) {
	var pools []pool
	for router := range 4 {
		pools = append(pools, poolOf(router, 3, 5*time.Minute))
	}
	if got := choose(pools, epochStart, time.Minute, 0); len(got) != 12 {
		t.Errorf("%d leases, want all 12 of 4 routers with 3 tunnels", len(got))
	}
}

func TestChooseListsShortLeasesOnlyWhenNothingElseIsLeft(t *testing.T) {
	short, long := poolOf(0, 2, 30*time.Second), poolOf(1, 2, 5*time.Minute)
	got := choose([]pool{short, long}, epochStart, time.Minute, 0)
	if len(got) != 2 || got[0].Gateway[0] != 1 {
		t.Errorf("chose %v, want the two long leases", got)
	}
	if got := choose([]pool{short}, epochStart, time.Minute, 0); len(got) != 2 {
		t.Errorf("chose %v, want the short leases since there are no others", got)
	}
}

func TestChooseListsEveryRouterInTurn(t *testing.T) {
	var pools []pool
	for router := range 100 {
		pools = append(pools, poolOf(router, 16, 5*time.Minute))
	}
	seen := map[byte]bool{}
	for turn := range 100 {
		for _, l := range choose(pools, epochStart, time.Minute, turn) {
			seen[l.Gateway[0]] = true
		}
	}
	if len(seen) != 100 {
		t.Errorf("%d routers were listed in 100 turns, want all 100", len(seen))
	}
}

func TestChooseIsFair(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		pools := drawPools(t)
		chosen := choose(pools, epochStart, time.Minute, rapid.IntRange(0, 1000).Draw(t, "turn"))
		if len(chosen) > i2p.MaxLeases {
			t.Fatalf("%d leases", len(chosen))
		}
		checkFair(t, pools, chosen)
	})
}

func drawPools(t *rapid.T) []pool {
	var pools []pool
	for router := range rapid.IntRange(0, 40).Draw(t, "routers") {
		var p pool
		for n := range rapid.IntRange(0, 18).Draw(t, "tunnels") {
			left := time.Duration(rapid.IntRange(-60, 600).Draw(t, "seconds left")) * time.Second
			p.leases = append(p.leases, leaseOf(router, n, left))
		}
		pools = append(pools, p)
	}
	return pools
}

// checkFair fails if an expired lease was chosen, if one was chosen twice, or if a router has two
// more leases listed than another one that has more.
func checkFair(t *rapid.T, pools []pool, chosen []i2p.Lease) {
	count, seen := map[byte]int{}, map[tunnelKey]bool{}
	least := epochStart
	for _, l := range chosen {
		if !l.End.After(epochStart) || seen[keyOf(l)] {
			t.Fatalf("lease %v had expired, or came twice", l)
		}
		seen[keyOf(l)] = true
		count[l.Gateway[0]]++
		if l.End.After(epochStart.Add(time.Minute)) {
			least = epochStart.Add(time.Minute)
		}
	}
	for router, p := range pools {
		have := len(longest(p.leases, least))
		for other, n := range count {
			if got := count[byte(router)]; got < have && n > got+1 {
				t.Fatalf("router %d has %d of %d leases listed, router %d has %d", router, got, have, other, n)
			}
		}
	}
}

func TestClipLeavesTheOriginalAlone(t *testing.T) {
	leases := []i2p.Lease{leaseOf(0, 0, time.Minute), leaseOf(0, 1, time.Hour)}
	got := clip(leases, epochStart.Add(2*time.Minute))
	if got[0].End != epochStart.Add(time.Minute) || got[1].End != epochStart.Add(2*time.Minute) {
		t.Errorf("clipped to %v", got)
	}
	if leases[1].End != epochStart.Add(time.Hour) {
		t.Error("clip changed its argument")
	}
}

// refugeRouter is the standby router's number for leaseOf.
const refugeRouter = 7

func (w *bench) attachRefuge() *caller {
	w.t.Helper()
	c := w.attachWith(&controlpb.Hello{Version: controlVersion, Name: "refuge", Refuge: true})
	c.report(refugeRouter, 3, true)
	return c
}

// withRefuge is three with a standby router. It returns after PublishGap, so that the next
// LeaseSet is published at once.
func (w *bench) withRefuge() (publisher, m1, m2, refuge *caller) {
	w.t.Helper()
	publisher, m1, m2 = w.three()
	refuge = w.attachRefuge()
	time.Sleep(DefaultPolicy().PublishGap)
	for _, c := range []*caller{publisher, m1, m2} {
		c.installed()
	}
	return publisher, m1, m2, refuge
}

// hasKey fails unless ls has the key of that epoch.
func (w *bench) hasKey(ls *i2p.LeaseSet2, epoch uint64) {
	w.t.Helper()
	key, err := w.b.cfg.Keys.EpochKey(epoch)
	if err != nil {
		w.t.Fatal(err)
	}
	if !bytes.Equal(ls.Keys[0].Key, key.PublicKey().Bytes()) {
		w.t.Errorf("LeaseSet with another key than that of epoch %d", epoch)
	}
}

// lists fails unless the next published LeaseSet has the leases of exactly these routers, and the
// key of that epoch.
func (publisher *caller) isMember(epoch uint64, routers ...byte) {
	publisher.t.Helper()
	ls := publisher.installed()
	if ls == nil {
		publisher.t.Fatal("nothing was published")
	}
	publisher.hasKey(ls, epoch)
	listed := gateways(ls)
	for _, router := range routers {
		if listed[router] != 3 {
			publisher.t.Errorf("%d leases of router %d", listed[router], router)
		}
		delete(listed, router)
	}
	if len(listed) > 0 {
		publisher.t.Errorf("also listed: %v", listed)
	}
}

// stays fails if a LeaseSet with other routers' leases is published in that time.
func (publisher *caller) stays(d time.Duration, epoch uint64, routers ...byte) {
	publisher.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(DefaultPolicy().MergedRefresh) {
		publisher.isMember(epoch, routers...)
	}
}

// Without a loss the standby router is not listed, its own LeaseSets have the next epoch's key,
// and no other LeaseSet waits for it.
func TestRefugeServesNobody(t *testing.T) {
	inBubble(t, Policy{}, func(w *bench) {
		refuge := w.attachWith(&controlpb.Hello{Version: controlVersion, Name: "refuge", Refuge: true})
		publisher, m1, _ := w.three() // fails if the first LeaseSet waits for the refuge
		w.hasKey(m1.installed(), 0)
		refuge.report(refugeRouter, 3, true)
		own := refuge.installed()
		if own == nil || gateways(own)[refugeRouter] != 3 {
			t.Fatalf("own LeaseSet of the refuge: %+v", own)
		}
		w.hasKey(own, 1)
		time.Sleep(DefaultPolicy().MergedRefresh)
		publisher.isMember(0, 1, 2)
		s := w.b.Status()
		if f := s.GetFrontends()[3]; !f.GetRefuge() || f.GetMember() || s.GetRefugeUntilMs() != 0 {
			t.Errorf("status %v", s)
		}
	})
}

// The first published LeaseSet needs a serving router.
func TestRefugeIsNoMember(t *testing.T) {
	inBubble(t, Policy{}, func(w *bench) {
		publisher := w.attach("p", false, true)
		w.attachRefuge()
		publisher.report(9, 1, true)
		time.Sleep(time.Minute)
		if ls := publisher.installed(); ls != nil {
			t.Errorf("published: %+v", ls)
		}
	})
}

// After a loss only the standby router is listed, for RefugeTime, and then the others again.
// Their keys do not change, and all get LeaseSets that are newer than the published one.
func TestLossOpensTheRefuge(t *testing.T) {
	const open = 133 * time.Second // does not end with the renewal of another LeaseSet
	inBubble(t, Policy{RefugeTime: open}, func(w *bench) {
		publisher, m1, m2, refuge := w.withRefuge()
		m2.routerDown()
		publisher.isMember(1, refugeRouter)
		if until := time.UnixMilli(w.b.Status().GetRefugeUntilMs()); time.Until(until).Round(time.Second) != open {
			t.Errorf("until %v", until)
		}
		merged := w.publishedAt()
		for c, epoch := range map[*caller]uint64{m1: 0, refuge: 1} {
			own := c.installed()
			w.hasKey(own, epoch)
			if !own.Published.After(merged) {
				t.Errorf("own LeaseSet of %s is not newer than the merged one", c.f.name)
			}
		}
		end := time.Now().Add(open)
		time.Sleep(DefaultPolicy().MergedRefresh)
		publisher.stays(time.Until(end)-DefaultPolicy().MergedRefresh, 1, refugeRouter)
		time.Sleep(time.Until(end))
		publisher.isMember(0, 1)
		w.hasKey(refuge.installed(), 1)
		if s := w.b.Status(); s.GetEpoch() != 0 || s.GetRefugeUntilMs() != 0 {
			t.Errorf("status %v", s)
		}
	})
}

// publishedAt returns the date of the published LeaseSet.
func (w *bench) publishedAt() time.Time {
	w.b.mu.Lock()
	defer w.b.mu.Unlock()
	return w.b.merged.leaseSet.Published
}

// Both changes wait for PublishGap only.
func TestRefugeSwitchesKeepTheGap(t *testing.T) {
	inBubble(t, Policy{}, func(w *bench) {
		publisher, m1, m2, _ := w.withRefuge()
		m1.report(1, 2, true) // publishes
		publisher.installed()
		m2.routerDown()
		if ls := publisher.installed(); ls != nil {
			t.Error("published within the gap")
		}
		time.Sleep(DefaultPolicy().PublishGap)
		publisher.isMember(1, refugeRouter)
	})
}

func TestSecondLossKeepsTheRefugeOpen(t *testing.T) {
	inBubble(t, Policy{}, func(w *bench) {
		publisher, m1, m2, _ := w.withRefuge()
		m3 := w.attach("m3", true, false)
		m3.report(3, 3, true)
		m2.routerDown()
		time.Sleep(100 * time.Second)
		m3.routerDown()
		time.Sleep(100 * time.Second)
		publisher.isMember(1, refugeRouter)
		m1.report(1, 3, true)
		time.Sleep(30*time.Second + DefaultPolicy().PublishGap)
		publisher.isMember(0, 1)
	})
}

// A standby router without tunnels is not listed after a loss, but as soon as it has some.
func TestRefugeThatIsDown(t *testing.T) {
	inBubble(t, Policy{}, func(w *bench) {
		publisher, _, m2, refuge := w.withRefuge()
		refuge.routerDown()
		if w.b.Status().GetRefugeUntilMs() != 0 {
			t.Error("the loss of the standby router lists a standby router")
		}
		m2.routerDown()
		publisher.isMember(0, 1)
		refuge.report(refugeRouter, 3, true)
		time.Sleep(DefaultPolicy().PublishGap)
		publisher.isMember(1, refugeRouter)
		refuge.routerDown()
		time.Sleep(DefaultPolicy().PublishGap)
		publisher.isMember(0, 1)
	})
}

// A session that is lost while routers start had no visitors.
func TestNoRefugeBeforeTheFirstLeaseSet(t *testing.T) {
	inBubble(t, Policy{}, func(w *bench) {
		w.attachRefuge()
		publisher, m1, m2 := w.attach("p", false, true), w.attach("m1", true, false), w.attach("m2", true, false)
		m1.report(1, 3, true)
		m2.report(2, 1, true)
		m2.routerDown()
		m2.report(2, 3, true)
		publisher.report(9, 1, true)
		publisher.isMember(0, 1, 2)
	})
}

// A drain is no loss. A standby router cannot be drained, since no other can take over its
// visitors.
func TestDrainOpensNoRefuge(t *testing.T) {
	inBubble(t, Policy{}, func(w *bench) {
		publisher, _, m2, _ := w.withRefuge()
		w.drain("m2", true)
		publisher.isMember(0, 1)
		m2.routerDown()
		time.Sleep(DefaultPolicy().MergedRefresh)
		publisher.isMember(0, 1)
		if err := w.b.Drain("refuge", true); !errors.Is(err, ErrNotMember) {
			t.Errorf("drain of the refuge: %v", err)
		}
	})
}

// A standby router does not make it possible to drain the last serving router.
func TestRefugeIsNoReplacement(t *testing.T) {
	inBubble(t, Policy{}, func(w *bench) {
		w.withRefuge()
		w.drain("m2", true)
		if err := w.b.Drain("m1", true); !errors.Is(err, ErrLastMember) {
			t.Errorf("drain of the last member: %v", err)
		}
	})
}

// The standby router is listed while there is no other.
func TestRefugeWithoutMembers(t *testing.T) {
	inBubble(t, Policy{}, func(w *bench) {
		publisher, m1, m2, refuge := w.withRefuge()
		m1.routerDown()
		m2.routerDown()
		time.Sleep(DefaultPolicy().RefugeTime + time.Minute)
		refuge.report(refugeRouter, 3, true)
		publisher.installed()
		time.Sleep(DefaultPolicy().MergedRefresh)
		publisher.isMember(1, refugeRouter)
		m1.report(1, 3, true)
		time.Sleep(DefaultPolicy().PublishGap)
		publisher.isMember(0, 1)
	})
}

// A router that serves and publishes would send the standby router's leases to its visitors.
func TestNoRefugeBesideAMemberThatPublishes(t *testing.T) {
	inBubble(t, Policy{}, func(w *bench) {
		publisher, _, m2, _ := w.withRefuge()
		both := w.attach("both", true, true)
		both.report(4, 3, true)
		publisher.installed()
		m2.routerDown()
		time.Sleep(DefaultPolicy().PublishGap)
		publisher.isMember(0, 1, 4)
	})
}

// ownLeft returns how long the caller's own LeaseSet is still valid.
func (c *caller) ownLeft() time.Duration {
	c.b.mu.Lock()
	defer c.b.mu.Unlock()
	return time.Until(c.f.own.leaseSet.Expires)
}

// With a standby router, visitors of a lost one look the Destination up in time.
func TestOwnLifeWithRefuge(t *testing.T) {
	inBubble(t, Policy{}, func(w *bench) {
		_, m1, m2, refuge := w.withRefuge()
		w.drain("m2", true)
		for second := range 120 {
			for _, c := range []*caller{m1, refuge} {
				if ls := c.installed(); ls != nil && time.Until(ls.Leases[0].End) > 76*time.Second {
					t.Fatalf("leases of %s have %v left", c.f.name, time.Until(ls.Leases[0].End))
				}
			}
			for _, c := range []*caller{m1, m2, refuge} {
				if left := c.ownLeft(); left < 56*time.Second {
					t.Fatalf("after %d s the LeaseSet of %s has %v left: the fallback is used", second, c.f.name, left)
				}
			}
			time.Sleep(time.Second)
		}
	})
}

// A new leader lists the serving routers, knows the standby router, and handles a lost frontend
// as any other loss.
func TestNextLeaderKnowsTheRefuge(t *testing.T) {
	inBubble(t, Policy{}, func(w *bench) {
		publisher, m1, _, _ := w.withRefuge()
		atPublisher, atM1 := ctlwire.LeaseMessages(publisher.f.leases), ctlwire.LeaseMessages(m1.f.leases)
		w.succeed()
		if f := w.b.Status().GetFrontends()[3]; !f.GetRefuge() {
			t.Errorf("the next leader has %v", f)
		}
		publisher, m1 = publisher.again(atPublisher), m1.again(atM1)
		w.hasKey(w.attachRefuge().installed(), 1)
		time.Sleep(DefaultPolicy().TakeoverTime + DefaultPolicy().PublishGap)
		publisher.isMember(1, refugeRouter)

		w.succeed()
		publisher = publisher.again(atPublisher)
		m1.again(atM1)
		w.attachRefuge()
		time.Sleep(DefaultPolicy().TakeoverTime + DefaultPolicy().PublishGap)
		publisher.isMember(0, 1)
	})
}

// Key rotation would give the standby router's key to the others.
func TestRefugeNeedsTheOldKey(t *testing.T) {
	inBubble(t, Policy{Rotation: RotateAfterHello}, func(w *bench) {
		_, _, err := w.b.attach(w.ctx, &controlpb.Hello{Version: controlVersion, Name: "refuge", Refuge: true})
		if status.Code(err) != codes.FailedPrecondition {
			t.Errorf("with rotation: %v", err)
		}
	})
}

func TestRefugeHasNoOtherRole(t *testing.T) {
	inBubble(t, Policy{}, func(w *bench) {
		for _, hello := range []*controlpb.Hello{
			{Version: controlVersion, Name: "refuge", Refuge: true, Member: true},
			{Version: controlVersion, Name: "refuge", Refuge: true, Publisher: true},
		} {
			if err := w.b.checkHello(w.ctx, hello); status.Code(err) != codes.InvalidArgument {
				t.Errorf("%v: %v", hello, err)
			}
		}
	})
}

// BenchmarkMergeAndSign makes a published LeaseSet without its commit: it chooses 16 leases of
// 100 routers with 16 tunnels each, builds the LeaseSet and signs it.
func BenchmarkMergeAndSign(b *testing.B) {
	keys, err := i2p.GenerateKeys()
	if err != nil {
		b.Fatal(err)
	}
	store, err := raftstate.Open(raftstate.Config{ID: "balancer-1", InMemory: true, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		b.Fatal(err)
	}
	defer store.Close()
	leader, err := New(Config{Keys: keys, Store: store})
	if err != nil {
		b.Fatal(err)
	}
	var pools []pool
	for router := range 100 {
		pools = append(pools, poolOf(router, i2p.MaxLeases, 5*time.Minute))
	}
	for turn := 0; b.Loop(); turn++ {
		d := pendingLeaseSet{leases: choose(pools, epochStart, minLeaseLifetime, turn), lifetime: leader.policy.MergedLife}
		made, _, err := leader.build([]pendingLeaseSet{d}, epochStart)
		if err != nil {
			b.Fatal(err)
		}
		if err := leader.sign(&made[0], 1); err != nil {
			b.Fatal(err)
		}
	}
}
