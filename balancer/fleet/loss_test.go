package fleet

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/switches"
)

// newLossRecorder returns an owner's side of its connection, which records the losses that it must announce.
func (w *world) newLossRecorder() func(*controlpb.ToOwner) {
	var last uint64
	return func(m *controlpb.ToOwner) {
		number := m.GetOrders().GetLastLoss()
		if number == 0 || number == last {
			return
		}
		last = number
		ls, _, err := i2p.ParseLeaseSet2(m.GetOrders().GetLeaseSet())
		if err != nil {
			w.t.Errorf("a loss was ordered without a valid LeaseSet: %v", err)
			return
		}

		w.mu.Lock()
		defer w.mu.Unlock()
		w.announced = append(w.announced, ls)
	}
}

func (w *world) announcements() []*i2p.LeaseSet2 {
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.announced)
}

func (w *world) tunnelsOf(i int) (leases []i2p.Lease) {
	w.do(func() {
		for _, t := range w.routers[i].tunnels {
			leases = append(leases, t.Lease)
		}
	})
	return leases
}

func TestLossesAreOrdered(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for name, test := range map[string]struct {
		event func(*world)
		want  int
	}{
		"a router is lost": {func(w *world) { w.setDown(1, true) }, 1},
		"a stop lasts":     {func(w *world) { w.beginStop(1) }, 1},
		"a router returns without its tunnels before it is missed": {func(w *world) { w.setDown(1, false) }, 1},
		"it is lost while there is no owner": {func(w *world) {
			w.do(w.owner.Detach)
			w.setDown(1, true)
			time.Sleep(time.Second)
			w.replaceOwner()
		}, 1},
		"the owner is lost while it announces": {func(w *world) {
			w.setDown(1, true)
			time.Sleep(3 * time.Second)
			w.replaceOwner()
		}, 2},
		"the owner changes later": {func(w *world) {
			w.setDown(1, true)
			time.Sleep(30 * time.Second)
			w.replaceOwner()
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			for _, at := range []time.Duration{3 * time.Minute, 8 * time.Minute, 9 * time.Minute, 580 * time.Second} {
				runWorld(t, 1, 3, func(w *world) {
					time.Sleep(at)
					lost := w.tunnelsOf(1)
					test.event(w)
					time.Sleep(time.Minute)

					got := w.announcements()
					if len(got) != test.want {
						w.t.Errorf("after %v: %d losses were ordered, want %d", at, len(got), test.want)
					}
					isLost := func(l i2p.Lease) bool { return slices.ContainsFunc(lost, l.SameTunnel) }
					for _, ls := range got {
						if slices.ContainsFunc(ls.Leases, isLost) {
							w.t.Errorf("after %v: the loss was ordered with a LeaseSet that has a lost lease", at)
						}
					}
				})
			}
		})
	}
}

// TestLossWaitsForItsLeaseSet checks that idle visitors are not sent a LeaseSet that still has the lost leases.
func TestLossWaitsForItsLeaseSet(t *testing.T) {
	runWorld(t, 1, 3, func(w *world) {
		time.Sleep(3 * time.Minute)
		lost := w.tunnelsOf(1)
		w.setSignError(errors.New("the commit has failed"))
		w.setDown(1, true)
		time.Sleep(5 * time.Second)
		w.setSignError(nil)
		time.Sleep(time.Minute)

		got := w.announcements()
		isLost := func(l i2p.Lease) bool { return slices.ContainsFunc(lost, l.SameTunnel) }
		if len(got) != 1 || slices.ContainsFunc(got[0].Leases, isLost) {
			w.t.Errorf("%d losses were ordered, want 1 with a LeaseSet that lacks the lost leases", len(got))
		}
	})
}

// TestLossAfterTheEndOfALease loses a router whose only lease in the LeaseSet has just ended.
func TestLossAfterTheEndOfALease(t *testing.T) {
	runWorld(t, 1, 3, func(w *world) {
		const victim = 2 // it has one lane
		time.Sleep(spreadTime)
		var lease i2p.Lease
		for hasEnded := false; !hasEnded; time.Sleep(time.Second) {
			leases := w.last().Leases
			for _, l := range leases {
				if slices.ContainsFunc(w.tunnelsOf(victim), l.SameTunnel) {
					lease = l
				}
			}
			hasEnded = time.Since(lease.End) > 0 && slices.ContainsFunc(leases, lease.SameTunnel)
		}
		w.setDown(victim, true)
		time.Sleep(3 * time.Second)

		got := w.announcements()
		if len(got) != 1 || slices.ContainsFunc(got[0].Leases, lease.SameTunnel) {
			w.t.Errorf("%d losses were ordered, want 1 with a LeaseSet that lacks the ended lease", len(got))
		}
	})
}

// TestPlannedChangesAreNoLoss checks that idle visitors are left alone while all their leases work.
func TestPlannedChangesAreNoLoss(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for name, event := range map[string]func(*world){
		"hours of renewals": func(*world) { time.Sleep(3 * time.Hour) },
		"another owner":     (*world).replaceOwner,
		"another leader":    (*world).elect,
		"a quick restart": func(w *world) {
			w.beginStop(1)
			w.setExited(1, true)
			time.Sleep(restartTimeout - 2*time.Second)
			w.setExited(1, false)
		},
		"a stop after a drain": func(w *world) {
			w.drain("r01", true)
			time.Sleep(time.Until(w.fleet.HeldTunnels()["r01"].ListedUntil))
			w.beginStop(1)
			w.setExited(1, true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWorld(t, 1, 3, func(w *world) {
				time.Sleep(9 * time.Minute)
				event(w)
				time.Sleep(time.Minute)
				if got := len(w.announcements()); got != 0 {
					w.t.Errorf("%d losses were ordered, want none", got)
				}
			})
		})
	}
}
