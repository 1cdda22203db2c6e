package balancer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/balancer/fleet"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/rtt"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A frontend is the leader's record of a frontend. Balancer.mu guards it.
//
//	unknown --Hello--> attached --stream lost--> away --Hello--> attached
//	                                               \--ReattachTime--> lost
type frontend struct {
	name      string
	member    bool
	publisher bool
	refuge    bool // a standby router, not listed with the serving routers; see openRefugeLocked

	attached   bool
	detachedAt time.Time // when the stream closed, if not attached
	stream     *controlStream
	reported   bool                        // the frontend has reported its pool since it attached
	backends   *controlpb.AttachedBackends // nil if the frontend has not reported them

	clockKnown  bool
	clockOffset time.Duration // the difference from our clock; see clock

	up              bool
	silent          bool // the router does not respond, but has kept its session
	leases          []i2p.Lease
	needsRenewal    bool          // the per-router LeaseSet needs renewal
	requestedAt     time.Time     // when the router started waiting for a LeaseSet; zero if it is not waiting
	sessionPending  bool          // a publisher is waiting until there is something to publish
	inverted        bool          // the router publishes with dontPublishLeaseSet=true
	minHops         int           // see controlpb.SessionRequest
	roundTrip       time.Duration // as measured by the frontend
	hybrid          bool          // the router supports encryption types 5 to 7
	publishesLatest bool          // the router needs no delay between two LeaseSets
	drainUntil      time.Time     // when the router's session is to be closed; zero if it is not draining

	perRouter    *signedLeaseSet // the per-router LeaseSet
	perRouterAt  time.Time
	delayedUntil time.Time // when perRouter is to be sent; zero if it has been sent
	fallbackAt   time.Time // when the router last got a fallback
	sentSeq      uint64    // sequence number of the last LeaseSet sent on the stream
	installedSeq uint64
	installError string // the error in the frontend's last Installed reply

	probe   chan *controlpb.ProbeReply // buffered; delivers the reply to the caller of Probe
	probeID uint64
}

// hasVisitors reports whether the router may have visitors.
func (f *frontend) hasVisitors() bool { return f.member && f.up }

// isDraining reports whether new visitors should use other routers.
func (f *frontend) isDraining() bool { return !f.drainUntil.IsZero() }

// canBeListed reports whether the router's leases belong in the published LeaseSet.
func (f *frontend) canBeListed() bool { return f.isMember() && f.up && !f.isDraining() }

// isMember reports whether f's router is a serving router, and not a standby router.
func (f *frontend) isMember() bool { return f.member && !f.refuge }

// awaitsFirstLeaseSet reports whether the router is waiting for its first LeaseSet, in which case its
// frontend has no earlier LeaseSet to install.
func (f *frontend) awaitsFirstLeaseSet() bool { return f.perRouter == nil && !f.requestedAt.IsZero() }

// perRouterDue returns when the per-router LeaseSet is due: immediately if its tunnels, key epoch or key
// types have changed, and otherwise at its next renewal.
func (f *frontend) perRouterDue(now time.Time, refresh time.Duration, epoch uint64, types []i2p.CryptoType) time.Time {
	if f.perRouter == nil || f.needsRenewal || f.perRouter.epoch != epoch || !slices.Equal(f.perRouter.types, types) {
		return now
	}
	return f.perRouterAt.Add(refresh)
}

// installLocked sends a LeaseSet to the frontend. If the frontend is not attached, a per-router
// LeaseSet is kept until it attaches.
func (f *frontend) installLocked(s *signedLeaseSet, now time.Time) {
	if !s.merged() {
		f.setPerRouterLocked(s, now)
		f.delayedUntil = time.Time{}
	}
	if !f.attached {
		return
	}
	f.requestedAt = time.Time{}
	f.sentSeq = s.Install.Seq
	f.sendLocked(&controlpb.BalancerMessage{Kind: &controlpb.BalancerMessage_Install{Install: s.Install}})
}

func (f *frontend) setPerRouterLocked(s *signedLeaseSet, now time.Time) {
	f.perRouter = s
	f.perRouterAt = now
	f.needsRenewal = false
	if s.Fallback != nil {
		f.fallbackAt = now
	}
}

// sendLocked queues a message for the frontend. If its queue is full, the stream is closed, and
// the frontend attaches again if it is alive.
func (f *frontend) sendLocked(m *controlpb.BalancerMessage) {
	if f.attached {
		f.stream.send(m)
	}
}

func (b *Balancer) namesLocked() []string { return slices.Sorted(maps.Keys(b.frontends)) }

func (b *Balancer) countLocked(match func(*frontend) bool) int {
	n := 0
	for _, f := range b.frontends {
		if match(f) {
			n++
		}
	}
	return n
}

// setPoolLocked applies a reported pool.
func (b *Balancer) setPoolLocked(f *frontend, up, requested bool, leases []i2p.Lease, now time.Time) {
	wasUp := f.up
	b.tunnelsKept = b.tunnelsKept || (!f.reported && up && shareTunnels(f.leases, leases))
	f.needsRenewal = f.needsRenewal || !sameTunnels(f.leases, leases)
	f.up = up
	f.leases = leases
	f.reported = true
	if requested && f.requestedAt.IsZero() {
		f.requestedAt = now
	}
	if wasUp && !up {
		b.handleLossLocked(f, now)
	}
	if f.isMember() && up && len(leases) > 0 && b.firstPoolAt.IsZero() {
		b.firstPoolAt = now
	}
}

// handleLossLocked handles the loss of a router. It may plan a key rotation.
func (b *Balancer) handleLossLocked(f *frontend, now time.Time) {
	f.up = false
	f.leases = nil
	f.perRouter = nil
	f.requestedAt = time.Time{}
	f.delayedUntil = time.Time{}
	b.log.Warn("frontend lost its router", "frontend", f.name, "attached", f.attached)
	if !f.member || b.countLocked((*frontend).hasVisitors) == 0 {
		return
	}

	b.renewAllLocked()
	if f.refuge {
		return // rotating the serving routers' key does not help a standby router's visitors
	}

	b.planRotationLocked(now)
	if !f.isDraining() { // the loss of a drained router is planned
		b.openRefugeLocked(now)
	}
}

// renewAllLocked makes all per-router LeaseSets due immediately. The visitors of a lost router hold
// that router's last LeaseSet, and accept another router's LeaseSet only if it is newer.
func (b *Balancer) renewAllLocked() {
	for _, f := range b.frontends {
		f.needsRenewal = true
	}
}

// planRotationLocked schedules a key rotation after the loss of a router, unless the last rotation
// was recent. Stock routers do not replace recently created sessions, so a second new key would cut
// off the visitors of all routers until their next netDB lookup.
func (b *Balancer) planRotationLocked(now time.Time) {
	if !b.rotatedAt.IsZero() && now.Before(b.rotatedAt.Add(b.policy.RotationGap)) {
		return
	}
	switch b.policy.Rotation {
	case RotateAtOnce:
		b.rotateAt = now
	case RotateAfterHello:
		b.rotateAt = now.Add(b.policy.HelloTime)
	}
}

// expireDetached marks frontends as lost if they have not reattached in time.
func (b *Balancer) expireDetached(ctx context.Context, now time.Time) {
	b.mu.Lock()
	var lost []string
	for name, f := range b.frontends {
		if !f.attached && f.up && !now.Before(b.lostAtLocked(f)) {
			b.handleLossLocked(f, now)
			lost = append(lost, name)
		}
	}
	b.mu.Unlock()
	for _, name := range lost {
		if _, err := b.issuer.Apply(ctx, ledger.ReportPool(name, ledger.Pool{})); err != nil {
			b.log.Warn("cannot record router loss", "frontend", name, "err", err)
		}
	}
}

// lostAtLocked returns when a frontend that is not attached counts as lost.
func (b *Balancer) lostAtLocked(f *frontend) time.Time {
	if f.stream != nil {
		return f.detachedAt.Add(rtt.Reconnect(b.policy.ReattachTime, f.roundTrip))
	}
	// The frontend was attached to an earlier leader, so its round-trip time is unknown. Assume the
	// longest round-trip time of the known frontends.
	var maxRoundTrip time.Duration
	for _, other := range b.frontends {
		maxRoundTrip = max(maxRoundTrip, other.roundTrip)
	}
	return b.takeoverDeadline.Add(rtt.Silence(0, maxRoundTrip) + rtt.Reconnect(0, maxRoundTrip))
}

// sameTunnels reports whether a and b have the same tunnels, in any order.
func sameTunnels(a, b []i2p.Lease) bool {
	known := tunnelsOf(a)
	return len(a) == len(b) && !slices.ContainsFunc(b, func(l i2p.Lease) bool { return !known[keyOf(l)] })
}

// shareTunnels reports whether a and b have a tunnel in common.
func shareTunnels(a, b []i2p.Lease) bool { return anyListed(a, tunnelsOf(b)) }

func tunnelsOf(leases []i2p.Lease) map[tunnelKey]bool {
	tunnels := map[tunnelKey]bool{}
	for _, l := range leases {
		tunnels[keyOf(l)] = true
	}
	return tunnels
}

// Errors returned by Drain, besides those of the Store.
var (
	// ErrUnknownFrontend means that no frontend of that name was ever attached.
	ErrUnknownFrontend = ledger.ErrUnknownFrontend
	// ErrNotMember means that the frontend's router only publishes, or is a standby router. New
	// visitors do not use such a router, and no other router could take over a standby router's
	// visitors.
	ErrNotMember = errors.New("frontend is not a member and needs no drain: stop it directly, or if it is a publisher, once another publishes")
	// ErrLastMember means that no other router could serve new visitors.
	ErrLastMember = fleet.ErrLastRouter
)

// drainTimeout bounds the commit of a drain.
const drainTimeout = 5 * time.Second

// Drain takes a serving router out of service, or returns it to service. Within Policy.PublishGap
// the router leaves the published LeaseSet, so that new visitors use others. Its per-router
// LeaseSet is still renewed for current visitors. After Policy.DrainLimit its frontend closes the
// session until the drain is undone. Drains are replicated, so they survive elections and restarts.
// Drain is idempotent.
//
// On Onelease routers replies move immediately, and the router's leases stay listed until they
// expire, so that the netDB does not show the drain.
//
// Only the leader can drain. The errors are those above and those of package ledger.
func (b *Balancer) Drain(name string, on bool) error {
	b.rolesMu.Lock()
	defer b.rolesMu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	if routerFleet := b.fleet.Load(); routerFleet != nil {
		if err := routerFleet.Drain(name, on, func() error { return b.commitOwnDrain(ctx, name, on) }); err != nil {
			return fmt.Errorf("drain %.80q: %w", name, err)
		}
		return nil
	}
	roles, err := b.rolesAfter(name, on)
	if err != nil {
		return fmt.Errorf("drain %.80q: %w", name, err)
	}
	if b.drained(name) == on {
		return nil
	}
	if _, err := b.issuer.Apply(ctx, ledger.PutFrontend(name, b.hash, roles)); err != nil {
		return fmt.Errorf("drain %.80q: %w", name, err)
	}
	b.log.Info("drain state changed", "frontend", name, "draining", on)
	b.setDrain(name, on)
	return nil
}

// DrainFast is like Drain, but also removes an Onelease router's leases from the LeaseSet
// immediately. Anybody who watches the LeaseSet can then infer that there are several routers. On
// stock routers every drain is fast.
func (b *Balancer) DrainFast(name string) error {
	err := b.Drain(name, true)
	if routerFleet := b.fleet.Load(); err == nil && routerFleet != nil {
		routerFleet.Unlist(name)
	}
	return err
}

// drained reports whether the frontend is drained in the replicated state, which records it as a
// frontend without roles.
func (b *Balancer) drained(name string) bool {
	f, known := b.cfg.Store.State().Frontends[name]
	return known && f.Destination == b.hash && f.Roles == ledger.Roles{}
}

// rolesAfter validates a Drain request, and returns the roles to commit for the frontend.
func (b *Balancer) rolesAfter(name string, on bool) (ledger.Roles, error) {
	var none ledger.Roles
	if !b.cfg.Store.Leader().Self {
		return none, ledger.ErrNotLeader
	}
	known, ok := b.cfg.Store.State().Frontends[name]
	if !ok || known.Destination != b.hash {
		return none, fmt.Errorf("%w: there are %s", ErrUnknownFrontend, b.knownNames())
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	f := b.frontends[name]
	switch {
	case on == (known.Roles == none):
		return known.Roles, nil
	case !on && f != nil:
		return ledger.Roles{Member: f.member, Publisher: f.publisher}, nil
	case !on: // the frontend will report its role
		return ledger.Roles{Member: true}, nil
	case !known.Roles.Member:
		return none, ErrNotMember
	case b.countLocked(func(o *frontend) bool { return o != f && o.canBeListed() && len(o.leases) > 0 }) == 0:
		return none, ErrLastMember
	}
	return none, nil
}

// knownNames lists the frontends' names for an error message.
func (b *Balancer) knownNames() string {
	var names []string
	for name, f := range b.cfg.Store.State().Frontends {
		if f.Destination == b.hash {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return "none yet"
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// setDrain applies a committed drain or undrain. It renews all per-router LeaseSets, the drained
// router's first, because visitors move only for a newer LeaseSet.
func (b *Balancer) setDrain(name string, on bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f := b.frontends[name]
	if f == nil {
		return
	}
	f.drainUntil = time.Time{}
	if on {
		f.drainUntil = b.cfg.Now().Add(b.policy.DrainLimit)
	}
	b.sendDrainLocked(f)
	b.renewAllLocked()
	b.wake()
}

// resumeDrainLocked restores the drain of a frontend that has just attached. When a frontend first
// attaches to this leader, it supplies the deadline that the previous leader set.
func (b *Balancer) resumeDrainLocked(f *frontend, firstAttach, drained bool, untilMs int64) {
	limit := b.cfg.Now().Add(b.policy.DrainLimit)
	switch {
	case !drained:
		f.drainUntil = time.Time{}
	case untilMs != 0 && firstAttach:
		f.drainUntil = earlier(b.issuer.Local(time.UnixMilli(untilMs), b.cfg.Now()), limit)
	case !f.isDraining():
		f.drainUntil = limit
	}
	if drained || untilMs != 0 {
		b.sendDrainLocked(f)
	}
}

func (b *Balancer) sendDrainLocked(f *frontend) {
	f.sendLocked(&controlpb.BalancerMessage{Kind: &controlpb.BalancerMessage_Drain{
		Drain: &controlpb.Drain{Draining: f.isDraining(), UntilMs: b.drainUntilMsLocked(f)},
	}})
}

// drainUntilMsLocked returns drainUntil in the control protocol's form.
func (b *Balancer) drainUntilMsLocked(f *frontend) int64 {
	if !f.isDraining() {
		return 0
	}
	return b.issuer.Date(f.drainUntil).UnixMilli()
}

// listFilterLocked returns a filter for the routers whose leases are to be published. The filter
// selects the standby router while refugeOpenLocked is true. Otherwise it selects the serving
// routers that are not drained, and includes drained routers only if no other serving router has
// leases.
func (b *Balancer) listFilterLocked(now time.Time) func(*frontend) bool {
	if b.refugeOpenLocked(now) {
		return (*frontend).isReadyRefuge
	}
	if b.countLocked(func(f *frontend) bool { return f.canBeListed() && len(f.leases) > 0 }) > 0 {
		return (*frontend).canBeListed
	}
	return func(f *frontend) bool { return f.isMember() && f.up }
}

// listsRemovedLocked reports whether listed has tunnels that are no longer to be published.
func (b *Balancer) listsRemovedLocked(now time.Time, listed map[tunnelKey]bool) bool {
	isListed := b.listFilterLocked(now)
	for _, f := range b.frontends {
		if !isListed(f) && anyListed(f.leases, listed) {
			return true
		}
	}
	return false
}

// drainingFirstLocked returns all names, with the drained routers first.
func (b *Balancer) drainingFirstLocked() []string {
	var draining, others []string
	for _, name := range b.namesLocked() {
		if b.frontends[name].isDraining() {
			draining = append(draining, name)
		} else {
			others = append(others, name)
		}
	}
	return append(draining, others...)
}

// drainDelay is how long a drained router's LeaseSet is held back after the newer LeaseSets of the
// other routers are sent. A session ping may be moving a visitor with another router's previous
// LeaseSet. The delay lets that visitor receive that router's new LeaseSet first, so that a reply
// from the drained router cannot pull the visitor back to an unknown session.
const drainDelay = 5 * time.Second

// canDelay reports whether the next per-router LeaseSet can wait for drainDelay. It cannot if the
// router has no LeaseSet, or has requested one.
func (f *frontend) canDelay() bool {
	return f.isDraining() && f.perRouter != nil && f.requestedAt.IsZero()
}

// sendDelayed sends the LeaseSets whose delay has passed.
func (b *Balancer) sendDelayed(now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, f := range b.frontends {
		if !f.delayedUntil.IsZero() && !f.delayedUntil.After(now) {
			f.installLocked(f.perRouter, f.perRouterAt)
		}
	}
}

// renewListedLocked is like renewAllLocked, but skips the drained routers.
func (b *Balancer) renewListedLocked() {
	for _, f := range b.frontends {
		f.needsRenewal = f.needsRenewal || !f.isDraining()
	}
}

// perRouterRefreshLocked returns how often the per-router LeaseSet is renewed.
func (b *Balancer) perRouterRefreshLocked(f *frontend, members int) time.Duration {
	if f.isDraining() || f.publisher { // a publisher has a per-router LeaseSet only after Retire
		return b.effectivePolicyLocked().drainRefresh(members)
	}
	return b.policy.perRouterRefresh(members)
}
