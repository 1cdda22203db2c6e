package stock

import (
	"cmp"
	"fmt"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/raftstate/ledger"
)

// Rotation determines when the loss of a serving router causes a key rotation.
type Rotation string

// The rotation policies.
//
// After a router is lost, backends send each of its visitors a session ping (hello), which is the
// first message of a new session with the same key. The new session replaces the visitor's dead
// session only if the dead session is more than 120 s old. A key rotation makes visitors with
// younger sessions begin new sessions too, provided that they select a session by the LeaseSet's
// key before each message, as i2pd's I2CP clients do.
//
// However, a key rotation cuts off other visitors, even those of working routers: i2pd's SAM bridge
// keeps using the dead session, and i2pd 2.58 sends nothing on a new session until it has received
// a reply. The default is therefore RotateNever.
const (
	RotateNever      Rotation = "never"
	RotateAfterHello Rotation = "after-hello" // Timing.HelloTime after the loss
	RotateAtOnce     Rotation = "at-once"
)

// A Policy holds the fields of a balancer.Policy that apply to stock routers, with their defaults filled in.
type Policy struct {
	Tunnels, Hops, Leases      int
	ReattachTime, TakeoverTime time.Duration
	Timing
}

// Timing holds the fields of a balancer.Policy that apply only to stock routers. WithDefaults gives the
// defaults of zero fields.
type Timing struct {
	// MergedLife is the maximum lifetime of a lease in the published LeaseSet. It bounds how long a
	// visitor keeps using a failed router.
	MergedLife time.Duration
	// MergedRefresh is the interval at which an unchanged LeaseSet is published again.
	MergedRefresh time.Duration
	// PublishGap is the minimum interval between published LeaseSets.
	PublishGap time.Duration
	// FirstWait is the longest that the first LeaseSet waits for all serving routers.
	FirstWait time.Duration
	// HeadStart is the longest that the publishers' sessions wait for all serving routers.
	HeadStart time.Duration
	// OwnLife is the maximum lifetime of a lease in a per-router LeaseSet.
	OwnLife time.Duration
	// OwnRefresh is the interval at which an unchanged per-router LeaseSet is renewed.
	OwnRefresh time.Duration
	// RefugeOwnLife replaces OwnLife, if it is shorter, while there is a standby router.
	RefugeOwnLife time.Duration
	// RefugeTime is how long a standby router is listed after a loss.
	RefugeTime time.Duration
	// Rotation determines when keys are rotated; RotateNever if empty.
	Rotation Rotation
	// RotationGap is the minimum interval between key rotations.
	RotationGap time.Duration
	// HelloTime is how long RotateAfterHello waits.
	HelloTime time.Duration
	// AnswerTime is the longest that a router's request waits for a better LeaseSet.
	AnswerTime time.Duration
	// DrainLimit is how long a drained router serves its visitors before its frontend closes the
	// session.
	DrainLimit time.Duration
}

// defaultTiming holds the values that worked best with i2pd.
var defaultTiming = Timing{
	// With a lifetime of 75 s, the LeaseSet vanished from the floodfills.
	MergedLife: 150 * time.Second,
	// If refreshes are more than 41 s apart, none of i2pd's timers delays an urgent LeaseSet
	// that follows a refresh.
	MergedRefresh: 45 * time.Second,
	// i2pd delays a LeaseSet by 20 s if it arrives within 20 s of the last netDB store.
	PublishGap: 21 * time.Second,
	// A router takes about 27 s to build all its tunnels.
	FirstWait: 30 * time.Second,
	// A publisher builds its tunnels in the time that the serving routers need to build
	// their remaining tunnels.
	HeadStart: 10 * time.Second,
	// A silent visitor keeps its session for 90 s, and OwnRefresh is added to that. A longer
	// lifetime would keep visitors on a lost router for longer (see docs/other-modes/i2cp.md#failover).
	OwnLife: 100 * time.Second,
	// Not every message carries the LeaseSet, so it is renewed several times during the
	// lifetime of a lease.
	OwnRefresh: 10 * time.Second,
	// When a router is lost, the leases that its visitors hold are valid for another 65-75 s.
	// A visitor looks up the Destination in the netDB 51 s before its leases expire, which is
	// 14-24 s after the loss. By then the published LeaseSet lists the standby router.
	RefugeOwnLife: 75 * time.Second,
	// After this time, all sessions from before the loss are more than 120 s old, so a
	// session ping can replace them.
	RefugeTime: 130 * time.Second,
	// See RotateNever for why keys are not rotated.
	Rotation: RotateNever,
	// A stock router does not replace a session that is less than 120 s old.
	RotationGap: 130 * time.Second,
	// Session pings were measured to reconnect visitors within 1.6 s. The next ping is sent
	// at 2.1 s, and so uses the new key.
	HelloTime: 1800 * time.Millisecond,
	// i2pd closes a session whose request for a LeaseSet is not answered within 10 s.
	AnswerTime: 7 * time.Second,
	// The published LeaseSet that visitors hold expires within 150 s. The remaining time
	// lets downloads finish.
	DrainLimit: 10 * time.Minute,
}

// With returns t, overridden by the nonzero fields of r.
func (t Timing) With(r ledger.Policy) Timing {
	t.MergedLife = cmp.Or(r.MergedLife, t.MergedLife)
	t.MergedRefresh = cmp.Or(r.MergedRefresh, t.MergedRefresh)
	t.OwnLife = cmp.Or(r.OwnLife, t.OwnLife)
	t.OwnRefresh = cmp.Or(r.OwnRefresh, t.OwnRefresh)
	t.Rotation = cmp.Or(Rotation(r.Rotation), t.Rotation)
	t.DrainLimit = cmp.Or(r.DrainLimit, t.DrainLimit)
	return t
}

// WithDefaults returns t with its zero fields set to their defaults.
func (t Timing) WithDefaults() Timing {
	d := defaultTiming
	t.MergedLife = cmp.Or(t.MergedLife, d.MergedLife)
	t.MergedRefresh = cmp.Or(t.MergedRefresh, d.MergedRefresh)
	t.PublishGap = cmp.Or(t.PublishGap, d.PublishGap)
	t.FirstWait = cmp.Or(t.FirstWait, d.FirstWait)
	t.HeadStart = cmp.Or(t.HeadStart, d.HeadStart)
	t.OwnLife = cmp.Or(t.OwnLife, d.OwnLife)
	t.OwnRefresh = cmp.Or(t.OwnRefresh, d.OwnRefresh)
	t.RefugeOwnLife = cmp.Or(t.RefugeOwnLife, d.RefugeOwnLife)
	t.RefugeTime = cmp.Or(t.RefugeTime, d.RefugeTime)
	t.Rotation = cmp.Or(t.Rotation, d.Rotation)
	t.RotationGap = cmp.Or(t.RotationGap, d.RotationGap)
	t.HelloTime = cmp.Or(t.HelloTime, d.HelloTime)
	t.AnswerTime = cmp.Or(t.AnswerTime, d.AnswerTime)
	t.DrainLimit = cmp.Or(t.DrainLimit, d.DrainLimit)
	return t
}

// Check returns an error that names an invalid field. The defaults must be filled in.
func (t Timing) Check() error {
	switch {
	case t.MergedLife > i2p.MaxLeaseSetLife || t.OwnLife > i2p.MaxLeaseSetLife:
		return fmt.Errorf("policy MergedLife and OwnLife must be at most %v", i2p.MaxLeaseSetLife)
	case t.MergedRefresh >= t.MergedLife || t.OwnRefresh >= min(t.OwnLife, t.RefugeOwnLife):
		return fmt.Errorf("policy MergedRefresh and OwnRefresh must be shorter than the lifetimes that they renew")
	case t.PublishGap < 20*time.Second:
		return fmt.Errorf("policy PublishGap is %v: below 20 s, routers postpone publishing repeatedly", t.PublishGap)
	case t.RefugeTime < 0:
		return fmt.Errorf("policy RefugeTime is %v, want more than 0, or 0 for the default", t.RefugeTime)
	case t.AnswerTime >= 10*time.Second:
		return fmt.Errorf("policy AnswerTime is %v: i2pd closes a session that is not answered in 10 s", t.AnswerTime)
	case t.DrainLimit < 0:
		return fmt.Errorf("policy DrainLimit is %v, want more than 0, or 0 for the default", t.DrainLimit)
	}

	switch t.Rotation {
	case RotateNever, RotateAfterHello, RotateAtOnce:
		return nil
	}
	return fmt.Errorf("policy Rotation is %q, want %s, %s or %s", t.Rotation, RotateNever, RotateAfterHello, RotateAtOnce)
}

// perIssue is the time budgeted for each LeaseSet or fallback. The published date has a resolution
// of one second and must increase, so each LeaseSet uses up a date.
const perIssue = 1250 * time.Millisecond

// expiryMargin is slightly more than the 51 s before expiry at which i2pd replaces a lease.
const expiryMargin = 60 * time.Second

// perRouterRefresh returns the renewal interval for the per-router LeaseSets of the given number of
// routers, such that the published date does not run ahead of the clock. With up to eight routers,
// the LeaseSets are renewed every OwnRefresh, and some are issued without a fallback. With more
// routers, the interval is longer, and leaves enough dates for every LeaseSet to have a fallback.
func (t Timing) perRouterRefresh(members int) time.Duration {
	round := time.Duration(members) * perIssue
	if round <= t.OwnRefresh {
		return t.OwnRefresh
	}
	return 2 * round
}

// perRouterLifetime returns the lifetime of leases in per-router LeaseSets. It grows with perRouterRefresh, so
// that LeaseSets are renewed in time.
func (t Timing) perRouterLifetime(members int) time.Duration {
	return min(max(t.OwnLife, t.perRouterRefresh(members)+expiryMargin), i2p.MaxLeaseSetLife)
}

// drainRefresh is like perRouterRefresh, but for a drained router. Each LeaseSet of a drained router
// could pull back a visitor that has moved to another router, so these LeaseSets are renewed
// rarely, but still before visitors replace their leases.
func (t Timing) drainRefresh(members int) time.Duration {
	lifetime := t.perRouterLifetime(members)
	return max(t.perRouterRefresh(members), min(lifetime/3, lifetime-expiryMargin))
}
