package replica

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/raftstate/replica/changes"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

func TestConfirmedWriteOutlivesItsHolder(t *testing.T) {
	inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
		a.confirm("f", "one")
		term := a.holder.Term()
		g.network.cut("a")
		lostAt := time.Now()

		next := g.takeOver(b, c)
		next.want("founded", "yes")
		next.want("f", "one")
		next.confirm("f", "two")
		if took := time.Since(lostAt); took > 15*time.Second || next.holder.Term() <= term {
			t.Errorf("the successor has the term %d after %v, want one above %d within 15 s", next.holder.Term(), took, term)
		}

		g.network.heal("a")
		a.wantCopyOf(next)
	})
}

func TestLoneHolderConfirmsNothing(t *testing.T) {
	inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
		g.network.cut("a")
		a.write("f", "unconfirmed")
		for range 2 { // the second call finds no new change
			if err := a.sync(); !errors.Is(err, ErrNotLeader) {
				t.Fatalf("error of Sync = %v, want ErrNotLeader", err)
			}
		}

		next := g.takeOver(b, c)
		g.network.heal("a")
		next.settle(a, b, c)
		testkit.Check(t, next.member.Transfer(t.Context(), "a"))
		a.hold()
		a.want("f", "")
	})
}

// TestReaderWaitsForARunningCut has a reply that may show a write which a cut has taken, but not yet committed.
func TestReaderWaitsForARunningCut(t *testing.T) {
	inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
		g.network.cut("a")
		a.write("f", "unconfirmed")
		go a.sync()
		synctest.Wait()

		if err := a.sync(); err == nil {
			t.Error("Sync during a cut that fails has succeeded, want an error")
		}
	})
}

func TestWaitersShareACut(t *testing.T) {
	inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
		g.network.set(func() { g.network.delay = 75 * time.Millisecond })
		a.holder.Suspend() // until all wait
		a.write("f", "x")
		var waiters sync.WaitGroup
		for range 20 {
			waiters.Go(func() {
				if hasWaited, err := a.holder.Sync(t.Context()); !hasWaited || err != nil {
					t.Errorf("Sync = %t, %v, want a wait without an error", hasWaited, err)
				}
			})
		}
		synctest.Wait()
		a.holder.Resume("v1")
		waiters.Wait()

		if stats := a.holder.Stats(); stats.Cuts != 1 || a.freezes.Load() != 1 || stats.Busiest != "f" {
			t.Errorf("stats = %+v after %d freezes, want one cut of f", stats, a.freezes.Load())
		}
	})
}

func TestCalmGroupDoesNothing(t *testing.T) {
	inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
		g.network.set(func() { g.network.delay = 150 * time.Millisecond })
		before := a.member.Status()
		for i := range 20 {
			paused := []string{"b", "c"}[i%2]
			g.network.cut(paused)
			time.Sleep(5 * time.Second)
			a.want("founded", "yes")
			if hasWaited, err := a.holder.Sync(t.Context()); hasWaited || err != nil {
				t.Fatalf("Sync after a read = %t, %v, want no wait", hasWaited, err)
			}
			testkit.Must(a.member.SetMembers(t.Context(), []string{"a", "b", "c"}))
			g.network.heal(paused)
			time.Sleep(30 * time.Second)
		}

		after := a.member.Status()
		if after.Term != before.Term || after.Committed != before.Committed || a.freezes.Load() > 0 {
			t.Errorf("status = %+v after %d freezes, want %+v without any", after, a.freezes.Load(), before)
		}
	})
}

// The pauses come at every phase of the heartbeats, and hit the holder too.
func TestPausesCauseNoTakeover(t *testing.T) {
	inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
		g.network.set(func() { g.network.delay = 150 * time.Millisecond })
		term := a.member.Status().Term
		for i := range 60 {
			g.network.pause([]string{"a", "b", "c"}[i%3], 5*time.Second)
			if i%2 == 0 {
				a.confirm("f", strconv.Itoa(i))
			}
			time.Sleep(10*time.Second + time.Duration(i)*37*time.Millisecond)
		}

		for _, m := range []*machine{a, b, c} {
			if got := m.member.Status().Term; got != term {
				t.Errorf("term = %d, want still %d", got, term)
			}
		}
		testkit.Check(t, a.holder.Err())
	})
}

func TestChangesAreCutWithoutSync(t *testing.T) {
	inGroup(t, 2, func(t *testing.T, g *group, a, b, _ *machine) {
		a.write("f", "x")
		time.Sleep(2 * idleInterval)
		b.wantCopyOf(a)
	})
}

func TestIdleCutsFreezeATenth(t *testing.T) {
	inGroup(t, 1, func(t *testing.T, g *group, a, _, _ *machine) {
		h := testkit.Must(a.member.Lead(t.Context()))
		testkit.Check(t, h.Checkout(a.data, func(context.Context) (func(), error) {
			time.Sleep(time.Second)
			return func() {}, nil
		}))
		h.Resume("v1")

		time.Sleep(time.Second / 2)
		for range 100 {
			a.write("log", randomText(10))
			time.Sleep(time.Second)
		}
		if frozen := h.Stats().Frozen; frozen > 10*time.Second || frozen < 5*time.Second {
			t.Errorf("frozen for %v of 100 s, want nearly a tenth", frozen)
		}
	})
}

func TestSuspendedChangesAreLostWithTheHolder(t *testing.T) {
	inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
		a.holder.Suspend()
		a.write("f", "trial")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := a.holder.Sync(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("error of Sync while suspended = %v, want a timeout", err)
		}

		a.kill()
		next := g.takeOver(b, c)
		next.want("f", "")

		next.holder.Resume("v2")
		testkit.Check(t, next.sync())
		if label := next.member.Status().Cut.Label; label != "v2" {
			t.Errorf("label after Sync = %q, want v2", label)
		}
	})
}

func TestFailedFreezeConfirmsNothing(t *testing.T) {
	inGroup(t, 1, func(t *testing.T, g *group, a, _, _ *machine) {
		failure := errors.New("it does not stop")
		failures := make(chan error, 1)
		failures <- failure
		close(failures)
		a.holder = testkit.Must(a.member.Lead(t.Context()))
		testkit.Check(t, a.holder.Checkout(a.data, func(context.Context) (func(), error) { return func() {}, <-failures }))
		a.holder.Resume("v1")

		a.write("f", "x")
		if err := a.sync(); !errors.Is(err, failure) {
			t.Fatalf("error of Sync = %v, want that of the freeze", err)
		}
		testkit.Check(t, a.sync())
		a.wantCopyOf(a)
	})
}

func TestVanishedDataIsCheckedOutAgain(t *testing.T) {
	inGroup(t, 1, func(t *testing.T, g *group, a, _, _ *machine) {
		testkit.Check(t, os.RemoveAll(a.data))
		if err := a.sync(); !errors.Is(err, changes.ErrVanished) || a.holder.Err() == nil {
			t.Fatalf("error of Sync = %v, want ErrVanished, and the holder's end", err)
		}
		a.hold()
		a.want("founded", "yes")
	})
}

// TestSecondCheckoutUndoesATrial replaces the directory while the holder is suspended, as a refused release does.
func TestSecondCheckoutUndoesATrial(t *testing.T) {
	inGroup(t, 1, func(t *testing.T, g *group, a, _, _ *machine) {
		a.confirm("f", "one")
		a.holder.Suspend()
		a.write("f", "on trial")
		testkit.Check(t, os.Rename(a.data, a.data+".displaced"))

		testkit.Check(t, a.holder.Checkout(a.data, func(context.Context) (func(), error) { return func() {}, nil }))
		a.want("f", "one")
		a.holder.Resume("")
		a.confirm("f", "two")
	})
}

func TestDailyAuditRepairs(t *testing.T) {
	switches.SkipUnlessSlow(t)
	inGroup(t, 1, func(t *testing.T, g *group, a, _, _ *machine) {
		outside := filepath.Join(a.data, "..", "outside")
		testkit.Check(t, os.Link(filepath.Join(a.data, "founded"), outside)) // no watch sees this
		testkit.Check(t, os.WriteFile(outside, []byte("changed"), 0o600))

		time.Sleep(auditInterval + time.Minute)
		if stats := a.holder.Stats(); stats.Missed != 1 {
			t.Errorf("stats = %+v, want one missed change", stats)
		}
		a.wantCopyOf(a)
	})
}

func TestSlowLineCarriesALargeCut(t *testing.T) {
	inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
		g.network.set(func() { g.network.rate = 30_000 })
		a.confirm("f", randomText(2<<20))
		b.wantCopyOf(a)
	})
}

func TestUnfinishedCutIsDiscarded(t *testing.T) {
	inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
		old := randomText(3 << 20)
		a.confirm("f", old)
		a.awaitCopies(b, c)
		before := b.member.Status().Committed

		g.network.set(func() { g.network.rate = 100_000 })
		a.write("f", randomText(3<<20))
		a.write("g", randomText(3<<20))
		g.until("a part is committed", func() bool { return b.member.Status().Committed > before })
		g.network.cut("a")

		next := g.takeOver(b, c)
		next.want("f", old)
		next.want("g", "")
		next.confirm("h", "x")
		next.wantCopyOf(next)
	})
}

// TestOrdinaryDayCausesNoTakeover has a visitor every second, of whom one in 20 writes, and a pause every minute.
func TestOrdinaryDayCausesNoTakeover(t *testing.T) {
	switches.SkipUnlessLong(t)
	inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
		g.network.set(func() { g.network.delay = 150 * time.Millisecond })
		random := rand.New(rand.NewPCG(1, 0))
		term := a.member.Status().Term
		upTo := func(limit time.Duration) time.Duration { return time.Duration(random.Int64N(int64(limit))) }

		pauseAt := time.Now()
		for end := time.Now().Add(24 * time.Hour); time.Now().Before(end); time.Sleep(upTo(2 * time.Second)) {
			if time.Now().After(pauseAt) {
				g.network.pause(g.machines[random.IntN(3)].name, 5*time.Second)
				pauseAt = time.Now().Add(10*time.Second + upTo(100*time.Second))
			}
			if random.IntN(20) == 0 {
				a.write("f", time.Now().String())
			}
			testkit.Check(t, a.sync())
		}

		for _, m := range []*machine{a, b, c} {
			if got := m.member.Status().Term; got != term {
				t.Errorf("term of %s = %d, want still %d", m.name, got, term)
			}
			m.wantCopyOf(a)
		}
	})
}
