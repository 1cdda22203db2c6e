package fleet

import (
	"slices"
	"time"
)

// A lost machine's leases must leave the LeaseSet together and immediately, or visitors wait. So that this does not
// show a cluster, a failed tunnel often has the same effect, on any number of routers. A machine's return changes
// nothing, unless visitors would depend on one router.

// coverLossesLocked makes a tunnel's failure look like the loss of a machine, if the schedule says so.
func (f *Fleet) coverLossesLocked(failed *slot, now time.Time) {
	if slices.ContainsFunc(f.loss.leases, failed.lease.SameTunnel) { // its router is really lost
		return
	}
	if machines := f.pool.schedule.PretendedMachines(failed.Slot); machines > 0 {
		f.withdrawShareLocked(failed.Lane, machines, now)
	}
}

// welcomeBackLocked handles the routers that work again after they have lost their leases. The renewals return
// their lanes to them. Only if another router has all leases are those lanes withdrawn, as after a failed tunnel.
func (f *Fleet) welcomeBackLocked(now time.Time) {
	p := &f.pool
	for i, r := range p.homes {
		if !r.displaced || !r.works() {
			continue
		}

		r.displaced = false
		hasAll := func(other *router) bool { return other != r && p.listedOn(other) == p.listed() }
		if slices.ContainsFunc(f.routers, hasAll) {
			f.withdrawShareLocked(i, len(p.homes), now)
		}
	}
}

// withdrawShareLocked unlists the leases that a lane's home has in a cluster of that many machines, unless no other
// lease would remain. Their tunnels keep receiving.
func (f *Fleet) withdrawShareLocked(lane, machines int, now time.Time) {
	p := &f.pool
	var share []int
	for i := lane % machines; i < len(p.lanes); i += machines {
		if p.lanes[i].current != nil {
			share = append(share, i)
		}
	}
	if len(share) == p.listed() {
		return
	}

	for _, i := range share {
		f.withdrawLocked(i, now)
	}
}
