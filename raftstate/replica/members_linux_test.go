package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/raftstate/replica/cutfile"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

func (m *machine) wantVoters(want ...string) {
	m.Helper()
	if got := slices.Sorted(slices.Values(m.voters())); !slices.Equal(got, want) {
		m.Fatalf("voters = %q, want %q", got, want)
	}
}

func TestVotersComeInPairs(t *testing.T) {
	inGroup(t, 1, func(t *testing.T, g *group, a, b, c *machine) {
		b.join()
		c.isFull.Store(true)
		c.join()
		for range 30 {
			testkit.Must(a.member.SetMembers(t.Context(), []string{"a", "b", "c"}))
			time.Sleep(time.Second)
		}
		a.wantVoters("a")

		c.isFull.Store(false)
		a.settle(a, b, c)
		a.wantVoters("a", "b", "c")
		c.wantCopyOf(a)
	})
}

func TestTwoMachinesNeedATransfer(t *testing.T) {
	inGroup(t, 2, func(t *testing.T, g *group, a, b, _ *machine) {
		g.network.cut("b")
		a.confirm("f", "alone")
		g.wantNoLeader(b)
		for _, target := range []string{"b", "c"} {
			if err := a.member.Transfer(t.Context(), target); !errors.Is(err, ErrNotCurrent) || a.holder.Err() != nil {
				t.Fatalf("error of a transfer to %s = %v, want ErrNotCurrent, and the holder unharmed", target, err)
			}
		}

		g.network.heal("b")
		g.until("b is current", func() bool { return a.member.Status().Members[1].IsCurrent })
		testkit.Check(t, a.member.Transfer(t.Context(), "b"))
		if a.sync() == nil {
			t.Error("Sync after the transfer has succeeded, want an error")
		}

		b.hold()
		b.want("f", "alone")
		b.settle(a, b)
		b.wantVoters("b")
	})
}

func TestRemovedMachineIsReplacedOrTheGroupShrinks(t *testing.T) {
	inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
		d := g.machines[3]
		c.kill()
		d.join()
		a.settle(a, b, d)
		a.wantVoters("a", "b", "d")

		// Without b's vote, a would depend on the dead d.
		d.kill()
		time.Sleep(2 * contactTimeout)
		g.until("the group has shrunk", func() bool { return testkit.Must(a.member.SetMembers(t.Context(), []string{"a", "d"})) })
		a.wantVoters("a")
		a.confirm("f", "x")
	})
}

// TestLostFilesLoseTheirVote has a write that only a and b have. If b still counted, it would elect c, which lacks it.
func TestLostFilesLoseTheirVote(t *testing.T) {
	inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
		g.network.cut("c")
		a.confirm("f", "x")
		a.kill()
		b.kill()
		b.join()
		g.network.heal("c")
		g.wantNoLeader(b, c)

		a.start()
		g.takeOver(a).settle(a, b, c)
		a.wantVoters("a", "b", "c")
		b.wantCopyOf(a)
		a.want("f", "x")
	})
}

func TestFloorKeepsAnOldLogFromLeading(t *testing.T) {
	for _, informed := range []string{"b", "c", "bc"} {
		t.Run(informed, func(t *testing.T) {
			inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
				restore := b.saveImage()
				g.network.cut("c")
				g.takeOver(a).confirm("f", "x")
				floor := a.member.Status().Committed

				a.kill()
				b.kill()
				restore()
				if informed != "c" {
					b.floor = floor
				}
				if informed != "b" {
					c.member.RaiseFloor(floor)
				}
				b.start()
				g.network.heal("c")
				g.wantNoLeader(b, c)

				a.start()
				g.takeOver(a, b, c).want("f", "x")
			})
		})
	}
}

func TestOnlyVoterRespectsTheFloor(t *testing.T) {
	inGroup(t, 1, func(t *testing.T, g *group, a, _, _ *machine) {
		restore := a.saveImage()
		g.takeOver(a).confirm("f", "x")
		a.floor = a.member.Status().Committed
		a.kill()
		a.start() // its own floor is no obstacle

		a.kill()
		restore()
		if err := a.open(); !errors.Is(err, ErrBehind) {
			t.Errorf("error of Open = %v, want ErrBehind", err)
		}
	})
}

func TestMissedPromotionBlocksNoElection(t *testing.T) {
	inGroup(t, 2, func(t *testing.T, g *group, a, b, _ *machine) {
		header := raft.RPCHeader{ID: []byte(b.member.files.id)}
		testkit.Check(t, a.member.transport.admitCandidate(&header, 100))
		if got := raft.ServerID(header.ID); got != a.member.files.id {
			t.Errorf("the candidate is passed on as %s, want a voter", got)
		}
	})
}

// fillLog commits entries that have no effect, until the log could have been trimmed to a later part.
func (m *machine) fillLog() {
	target := m.member.Status().Committed + trailingEntries + 2*trimStep
	for range trailingEntries + 2*trimStep {
		m.member.raft.Apply([]byte{cutfile.Version, 0, 1}, 0)
	}
	m.until("the entries are applied", func() bool { return m.member.Status().Committed >= target })
	time.Sleep(5 * time.Second)
}

func TestLongAbsenceNeedsASnapshot(t *testing.T) {
	switches.SkipUnlessSlow(t)
	inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
		c.kill()
		missed, _ := a.member.files.log.bounds()
		a.confirm("f", randomText(100_000))
		a.fillLog()
		if first, _ := a.member.files.log.bounds(); first != missed {
			t.Errorf("the log begins at %d just after a snapshot was sent, want %d", first, missed)
		}

		time.Sleep(catchUpTimeout)
		a.fillLog()
		if first, last := a.member.files.log.bounds(); last-first > trailingEntries+trimStep {
			t.Errorf("the log runs from %d to %d, want about %d entries", first, last, trailingEntries)
		}

		c.start()
		c.wantCopyOf(a)
		c.kill()
		c.start()
		b.kill()
		a.confirm("g", "x")
		c.wantCopyOf(a)
	})
}

func (m *machine) withholdSnapshots(from *machine) {
	m.member.transport.followers.update(from.member.files.id, func(f *follower) {
		f.failedAt = time.Now()
		f.snapshotDelay = time.Hour
	})
}

// TestSnapshotMayBeNewerThanItsDescription has cuts between Raft's choice of a snapshot and the copy.
func TestSnapshotMayBeNewerThanItsDescription(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		inGroup(t, 1, func(t *testing.T, g *group, a, b, _ *machine) {
			b.join()
			a.withholdSnapshots(b)
			testkit.Must(a.member.SetMembers(t.Context(), []string{"a", "b"}))
			meta := (&snapshotStore{m: a.member}).current()
			a.confirm("f", "one")
			a.confirm("f", "two")

			request := raft.InstallSnapshotRequest{
				RPCHeader:          raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(a.member.files.id), Addr: []byte("a")},
				SnapshotVersion:    meta.Version,
				Term:               a.holder.Term(),
				LastLogIndex:       meta.Index,
				LastLogTerm:        meta.Term,
				Configuration:      raft.EncodeConfiguration(meta.Configuration),
				ConfigurationIndex: meta.ConfigurationIndex,
			}
			testkit.Check(t, a.member.transport.sendTree(b.member.files.id, "b", request, new(raft.InstallSnapshotResponse)))
			if restarts {
				b.kill()
				b.start()
			}

			a.kill() // the next leader asks again where b stands
			a.start()
			a.withholdSnapshots(b)
			g.takeOver(a).confirm("f", "three")
			b.wantCopyOf(a)
		})
	}
}

func TestStalledSnapshotIsRepeated(t *testing.T) {
	inGroup(t, 1, func(t *testing.T, g *group, a, b, _ *machine) {
		a.confirm("f", randomText(1<<20))
		g.network.set(func() { g.network.rate = 30_000 })
		b.join()
		testkit.Must(a.member.SetMembers(t.Context(), []string{"a", "b"}))
		g.until("the snapshot arrives", func() bool { return len(testkit.Files(filepath.Join(b.dir, tempName))) > 0 })
		g.network.cut("b")
		time.Sleep(5 * time.Second)
		g.network.heal("b")

		a.confirm("g", "x")
		b.wantCopyOf(a)
	})
}

func TestFoundingIsAllOrNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newGroup(t).machines[0]
		a.write("f", "x")
		a.isFull.Store(true)
		if err := Found(t.Context(), a.config(), a.data, ""); !errors.Is(err, ErrNoSpace) {
			t.Errorf("error on a full disk = %v, want ErrNoSpace", err)
		}
		if err := a.open(); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("error of Open after that = %v, want fs.ErrNotExist", err)
		}

		a.isFull.Store(false)
		testkit.Check(t, os.MkdirAll(a.dir+".new/left-over", 0o700))
		testkit.Check(t, Found(t.Context(), a.config(), a.data, ""))
		for _, err := range []error{Found(t.Context(), a.config(), a.data, ""), Join(a.config())} {
			if !errors.Is(err, fs.ErrExist) {
				t.Errorf("error beside existing files = %v, want fs.ErrExist", err)
			}
		}

		a.name = "other"
		if err := a.open(); !errors.Is(err, ErrForeign) {
			t.Errorf("error of Open on another machine = %v, want ErrForeign", err)
		}
	})
}

func TestFoundingRefusesTooManyNames(t *testing.T) {
	switches.SkipUnlessSlow(t)
	a := newGroup(t).machines[0]
	a.write("f", "x")
	for i := range MaxNames {
		testkit.Check(t, os.Link(filepath.Join(a.data, "f"), filepath.Join(a.data, fmt.Sprint(i))))
	}
	if err := Found(t.Context(), a.config(), a.data, ""); !errors.Is(err, ErrTooLarge) {
		t.Errorf("error = %v, want ErrTooLarge", err)
	}
}

func TestRecoverAppliesTheWholeLog(t *testing.T) {
	inGroup(t, 3, func(t *testing.T, g *group, a, b, c *machine) {
		c.kill()
		a.confirm("f", "confirmed")
		g.network.cut("a") // before b learns of the commit
		applied := b.member.Status().Committed
		if applied == a.member.Status().Committed {
			t.Fatal("b has applied the cut, want it only in the log")
		}
		a.kill()
		b.kill()

		var cut Cut
		testkit.Check(t, Recover(t.Context(), b.config(), func(c Cut) (string, error) {
			cut = c
			return b.data, nil
		}))
		if cut.Names != 2 {
			t.Errorf("recovered cut = %+v, want two names", cut)
		}
		b.want("f", "confirmed")
		b.start()
		if got := b.member.Status().Committed; got != applied {
			t.Errorf("the old member has applied entry %d, want it unchanged at %d", got, applied)
		}
		b.kill()

		b.dir += "-2"
		testkit.Check(t, Found(t.Context(), b.config(), b.data, "v1"))
		b.start()
		b.hold()
		b.want("f", "confirmed")
	})
}
