package balancer

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
)

// idleInterval is the time between steps while nothing is due.
const idleInterval = time.Hour

// minLeaseLifetime is the remaining lifetime that a lease needs to be published. From 51 s before a
// lease expires, i2pd switches to other leases and queries the netDB.
const minLeaseLifetime = 60 * time.Second

// plan returns the LeaseSets that are due at now, and when to plan again.
func (b *Balancer) plan(now time.Time) ([]pendingLeaseSet, time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	issued := b.issuer.Issued()
	next := b.startPublishersLocked(now)
	for _, due := range b.dueTimesLocked(now) {
		next = earlier(next, due)
	}
	if !b.canDateLocked(now, issued) {
		return nil, next
	}
	var pending []pendingLeaseSet
	d, ok := b.planMergedLocked(now, &next, issued)
	if ok {
		if f := b.takingOverLocked(now, issued); f != nil {
			pending = append(pending, d.perRouterCopy(f))
		}
		// A new visitor holds the published LeaseSet, and accepts a per-router LeaseSet only if it
		// is newer, so the per-router LeaseSets are renewed too.
		pending = append(pending, d)
		b.renewListedLocked()
	}
	return append(pending, b.planPerRouterLocked(now, &next, issued, ok && b.merged == nil)...), next
}

// typesOf returns the key types for a LeaseSet. The hybrid argument reports whether all of the
// LeaseSet's routers support types 5 to 7. All must support them, because a visitor uses the first
// type that it knows, whichever router it reaches.
func (b *Balancer) typesOf(hybrid bool) []i2p.CryptoType {
	if !hybrid {
		return []i2p.CryptoType{i2p.CryptoX25519}
	}
	return append(slices.Clone(b.cfg.EncryptionTypes), i2p.CryptoX25519)
}

// allHybridLocked reports whether the published LeaseSet may have types 5 to 7. Publishers count
// too: Java I2P closes the session of a client whose LeaseSet has an unknown key type.
func (b *Balancer) allHybridLocked() bool {
	return b.countLocked(func(f *frontend) bool { return f.up && !f.hybrid }) == 0
}

// dueTimesLocked returns the times at which work other than a LeaseSet is due.
func (b *Balancer) dueTimesLocked(now time.Time) []time.Time {
	var dues []time.Time
	if !b.rotateAt.IsZero() {
		dues = append(dues, b.rotateAt)
	}
	if b.refugeUntil.After(now) {
		dues = append(dues, b.refugeUntil)
	}
	if !b.netDB.due.IsZero() {
		dues = append(dues, b.netDB.due)
	}
	for _, f := range b.frontends {
		if !f.attached && f.up {
			dues = append(dues, b.lostAtLocked(f))
		}
		if !f.delayedUntil.IsZero() {
			dues = append(dues, f.delayedUntil)
		}
	}
	return dues
}

// minLeaseEndLocked returns the earliest expiry with which a lease can be listed: it must outlast
// the last published date of this step.
func (b *Balancer) minLeaseEndLocked(now time.Time, issued ledger.Destination) time.Time {
	_, published := issued.Next(b.issuer.Earliest(now))
	return time.Unix(int64(published), 0).Add(time.Duration(2*len(b.frontends)+2) * time.Second)
}

// planPerRouterLocked returns the per-router LeaseSets that are due. The LeaseSets of drained routers
// come first and make those of the other routers due, so that the other routers' LeaseSets are
// newer. Otherwise a drained router's LeaseSet could pull back a visitor that has moved.
//
// Normally a LeaseSet is postponed if its published date would be far ahead of the clock. If first
// is set, the LeaseSets follow the first published LeaseSet and are not postponed, since replies to
// new visitors are lost without them.
func (b *Balancer) planPerRouterLocked(now time.Time, next *time.Time, issued ledger.Destination, first bool) []pendingLeaseSet {
	members := b.countLocked((*frontend).hasVisitors)
	lifetime := b.effectivePolicyLocked().perRouterLifetime(members)
	notBefore := b.issuer.Local(time.Unix(int64(issued.LastPublished), 0).Add(-MaxAhead), now)
	minEnd := b.minLeaseEndLocked(now, issued)
	var pending []pendingLeaseSet
	for _, name := range b.drainingFirstLocked() {
		f := b.frontends[name]
		if f.publisher && !b.issuer.Retired() {
			f.perRouter = nil // the published LeaseSet has replaced any perRouterCopy
			continue
		}
		if !f.hasVisitors() {
			continue
		}
		epoch := f.epoch(issued)
		types := b.typesOf(f.hybrid)
		due := f.perRouterDue(now, b.perRouterRefreshLocked(f, members), epoch, types)
		if !first && !f.awaitsFirstLeaseSet() {
			due = later(due, notBefore)
		}
		if due.After(now) {
			*next = earlier(*next, due)
			continue
		}
		if leases := longestLived(f.leases, minEnd); len(leases) > 0 {
			leases = leases[:min(len(leases), i2p.MaxLeases)]
			needsFallback := (f.perRouter == nil || f.perRouter.Fallback == nil) && now.Sub(f.fallbackAt) > time.Duration(members)*overdueInterval
			pending = append(pending, pendingLeaseSet{
				frontend:      name,
				leases:        leases,
				lifetime:      lifetime,
				epoch:         epoch,
				types:         types,
				needsFallback: needsFallback,
			})
			if f.isDraining() {
				b.renewListedLocked()
			}
		}
	}
	return pending
}

// planMergedLocked returns the published LeaseSet if it is due.
func (b *Balancer) planMergedLocked(now time.Time, next *time.Time, issued ledger.Destination) (pendingLeaseSet, bool) {
	publishers := b.countLocked(func(f *frontend) bool { return f.publisher && f.attached && f.up })
	pools := b.poolsLocked(now)
	epoch := b.mergedEpochLocked(now, issued)
	turn := int(b.publishes)
	if len(pools) <= b.policy.Leases {
		turn = 0 // all routers fit, and rotating the leases would only cause a publication
	}

	leases := chooseLeases(pools, b.minLeaseEndLocked(now, issued), minLeaseLifetime, turn)
	leases = leases[:min(len(leases), b.maxLeasesLocked())]
	if publishers == 0 || len(leases) == 0 || b.issuer.Retired() {
		return pendingLeaseSet{}, false
	}

	// The published LeaseSet is issued rarely, so it always comes with a fallback.
	d := pendingLeaseSet{
		leases:        leases,
		lifetime:      b.policy.MergedLife,
		epoch:         epoch,
		types:         b.typesOf(b.allHybridLocked()),
		needsFallback: true,
	}
	if due := b.mergedDueLocked(now, d, issued); due.After(now) {
		*next = earlier(*next, due)
		return pendingLeaseSet{}, false
	}
	return d, true
}

func (b *Balancer) maxLeasesLocked() int { return cmp.Or(b.policy.Leases, i2p.MaxLeases) }

// mergedDueLocked returns when d, the next published LeaseSet, is due.
func (b *Balancer) mergedDueLocked(now time.Time, d pendingLeaseSet, issued ledger.Destination) time.Time {
	if !b.mergedAt.IsZero() && b.takingOverLocked(now, issued) != nil {
		return b.mergedAt.Add(minPublishInterval) // session pings need the new router's leases
	}
	if b.merged != nil {
		if b.changedLocked(now, d) {
			return b.mergedAt.Add(b.publishGapLocked())
		}
		return b.mergedAt.Add(b.policy.MergedRefresh)
	}
	earliest := b.mergedAt.Add(b.publishGapLocked())
	if b.readyLocked() && b.allReportedLocked() {
		return later(now, earliest)
	}
	due := b.firstPoolAt.Add(b.policy.FirstWait)
	switch {
	case b.firstPoolAt.IsZero():
		return now.Add(idleInterval)
	case b.tunnelsKept: // an earlier leader's last LeaseSet is still valid
		due = later(b.takeoverDeadline, earliest)
	}
	for _, f := range b.frontends {
		if f.publisher && !f.requestedAt.IsZero() {
			due = earlier(due, f.requestedAt.Add(b.policy.AnswerTime))
		}
	}
	return due
}

// minPublishInterval is the minimum interval between published LeaseSets if all publishers skip
// outdated LeaseSets. Java I2P publishes the newest LeaseSet once a minute, so a delayed LeaseSet
// could miss that publication.
const minPublishInterval = 2 * time.Second

func (b *Balancer) publishGapLocked() time.Duration {
	if b.countLocked(func(f *frontend) bool { return f.publisher && f.up && !f.publishesLatest }) > 0 {
		return b.policy.PublishGap
	}
	return min(minPublishInterval, b.policy.PublishGap)
}

// changedLocked reports whether d differs from the last published LeaseSet in more than dates.
func (b *Balancer) changedLocked(now time.Time, d pendingLeaseSet) bool {
	old := b.merged.leases
	if b.merged.epoch != d.epoch || !slices.Equal(b.merged.types, d.types) || len(old) != len(d.leases) {
		return true
	}
	listed := tunnelsOf(old)
	if b.listsRemovedLocked(now, listed) {
		return true
	}
	if len(b.poolsLocked(now)) > b.maxLeasesLocked() {
		return false // each LeaseSet lists different leases, so only the refresh interval makes it due
	}
	return slices.ContainsFunc(d.leases, func(l i2p.Lease) bool { return !listed[keyOf(l)] })
}

// tunnelKey identifies a tunnel.
type tunnelKey struct {
	gateway i2p.Hash
	tunnel  uint32
}

func keyOf(l i2p.Lease) tunnelKey { return tunnelKey{l.Gateway, l.Tunnel} }

// readyLocked reports whether all expected serving routers have all their tunnels. Drained routers
// need no tunnels to count as ready.
func (b *Balancer) readyLocked() bool {
	readyRouters := b.countLocked(func(f *frontend) bool {
		return f.isMember() && (f.isDraining() || (f.up && len(f.leases) >= b.policy.Tunnels))
	})
	servingRouters := b.countLocked((*frontend).isMember)
	return readyRouters > 0 && readyRouters >= max(servingRouters, b.cfg.Expect)
}

// allReportedLocked reports whether all frontends of an earlier leader have attached and reported.
func (b *Balancer) allReportedLocked() bool {
	return b.countLocked(func(f *frontend) bool { return f.isMember() && f.up && !f.reported }) == 0
}

// poolsLocked returns the pools for the published LeaseSet, sorted by their frontends' names.
func (b *Balancer) poolsLocked(now time.Time) []pool {
	var pools []pool
	for _, f := range b.listedLocked(now) {
		pools = append(pools, pool{f.name, f.leases})
	}
	return pools
}

// A pool holds the leases of one router.
type pool struct {
	frontend string
	leases   []i2p.Lease
}

// chooseLeases picks up to i2p.MaxLeases leases for the published LeaseSet, round-robin and longest-lived
// first, so that the routers' shares differ by at most one while they have leases. Leases that
// expire within minLifetime are used only if no router has a longer-lived lease. If there are more
// pools than fit, turn selects the first pool, so that every router is listed eventually.
func chooseLeases(pools []pool, now time.Time, minLifetime time.Duration, turn int) []i2p.Lease {
	if chosen := roundRobin(pools, now.Add(minLifetime), turn); len(chosen) > 0 {
		return chosen
	}
	return roundRobin(pools, now, turn)
}

// roundRobin takes leases from the pools in turn, until the LeaseSet is full or no lease is left
// that expires after the given time.
func roundRobin(pools []pool, after time.Time, turn int) []i2p.Lease {
	sorted := make([][]i2p.Lease, 0, len(pools))
	for i := range pools {
		if leases := longestLived(pools[(i+turn)%len(pools)].leases, after); len(leases) > 0 {
			sorted = append(sorted, leases)
		}
	}
	chosen := make([]i2p.Lease, 0, i2p.MaxLeases)
	for round := 0; len(chosen) < i2p.MaxLeases; round++ {
		prevLen := len(chosen)
		for _, leases := range sorted {
			if round < len(leases) && len(chosen) < i2p.MaxLeases {
				chosen = append(chosen, leases[round])
			}
		}
		if len(chosen) == prevLen {
			break
		}
	}
	return chosen
}

// longestLived returns the leases that expire after the given time, latest expiry first.
func longestLived(leases []i2p.Lease, after time.Time) []i2p.Lease {
	alive := make([]i2p.Lease, 0, len(leases))
	for _, l := range leases {
		if l.End.After(after) {
			alive = append(alive, l)
		}
	}
	slices.SortFunc(alive, func(a, b i2p.Lease) int { return b.End.Compare(a.End) })
	return alive
}

// sortByTunnel sorts leases by tunnel ID, so that their order does not reveal which leases belong
// to the same router. The same set of leases always sorts into the same order.
func sortByTunnel(leases []i2p.Lease) {
	slices.SortFunc(leases, func(a, b i2p.Lease) int {
		return cmp.Or(cmp.Compare(a.Tunnel, b.Tunnel), slices.Compare(a.Gateway[:], b.Gateway[:]))
	})
}

// A standby router (refuge) serves no visitors until a router is lost. Then the published LeaseSet
// lists only the standby router:
//
//	serving routers listed --one is lost--> standby router listed --RefugeTime--> serving routers listed
//	                                         \--another is lost--/ (RefugeTime restarts)
//
// The standby router uses a different key, that of the next epoch. If no session ping reaches a
// visitor of the lost router, the visitor keeps using its dead session until it looks up the
// Destination in the netDB. The visitor's router selects the session by the LeaseSet's key, so with
// the old key it would keep using the dead session even after the lookup. With a different key it
// begins a new session. Visitors of the other routers do not look up the Destination, and so notice
// nothing. The standby router keeps the visitors that it has taken over, because its per-router
// LeaseSets always contain its own key.
//
// A leader that takes over while the standby router is listed lists the serving routers again,
// since the loss is not recorded in the replicated state. If a router is lost together with the
// leader, the new leader handles it like any other loss.

// isReadyRefuge reports whether this is a standby router that can accept visitors.
func (f *frontend) isReadyRefuge() bool { return f.refuge && f.up && len(f.leases) > 0 }

// epoch returns the key epoch of the router's per-router LeaseSets.
func (f *frontend) epoch(issued ledger.Destination) uint64 {
	if f.refuge {
		return issued.Epoch + 1
	}
	return issued.Epoch
}

// openRefugeLocked lists the standby router, if any, after a loss. Before the first published
// LeaseSet there are no visitors, and a lost session only means that a router is still starting.
func (b *Balancer) openRefugeLocked(now time.Time) {
	if b.mergedAt.IsZero() {
		return
	}
	b.refugeUntil = now.Add(b.policy.RefugeTime)
	if b.refugeOpenLocked(now) {
		b.log.Info("standby router listed", "until", b.refugeUntil)
	}
}

// refugeOpenLocked reports whether the standby router is to be listed: for a time after a loss, or
// while no serving router has tunnels. It is never listed if a serving router is also a publisher:
// that router sends the published LeaseSet to its visitors, and a different key would cut them off
// from their sessions.
func (b *Balancer) refugeOpenLocked(now time.Time) bool {
	if b.policy.Rotation != RotateNever || b.countLocked((*frontend).isReadyRefuge) == 0 {
		return false
	}
	if b.countLocked(func(f *frontend) bool { return f.publisher && f.hasVisitors() }) > 0 {
		return false
	}
	return now.Before(b.refugeUntil) || b.countLocked(func(f *frontend) bool { return f.isMember() && f.up && len(f.leases) > 0 }) == 0
}

// mergedEpochLocked returns the key epoch of the published LeaseSet.
func (b *Balancer) mergedEpochLocked(now time.Time, issued ledger.Destination) uint64 {
	if b.refugeOpenLocked(now) {
		return issued.Epoch + 1
	}
	return issued.Epoch
}

// effectivePolicyLocked returns the effective policy. A standby router shortens the lifetime of
// per-router LeaseSets.
func (b *Balancer) effectivePolicyLocked() Policy {
	p := b.policy
	if b.countLocked(func(f *frontend) bool { return f.refuge }) > 0 {
		p.OwnLife = min(p.OwnLife, p.RefugeOwnLife)
	}
	return p
}

// checkRefuge refuses a standby router if the policy rotates keys. A standby router uses the key of
// the next epoch, and a rotation would give the same key to the serving routers.
func (b *Balancer) checkRefuge(hello *controlpb.Hello) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if hello.GetRefuge() && b.policy.Rotation != RotateNever {
		return status.Errorf(codes.FailedPrecondition, "frontend %.80q is a refuge, and the policy Rotation is %q: a refuge needs %q", hello.GetName(), b.policy.Rotation, RotateNever)
	}
	return nil
}
