package balancer

import (
	"time"

	"github.com/onelease/onelease/i2p"
)

// noteFound records a LeaseSet from the netDB that another program has signed with the Destination's
// key. Every leader commits a date before it signs, so no LeaseSet of ours is newer than the state.
func (b *Balancer) noteFound(ls *i2p.LeaseSet2) {
	issued := b.issuer.Issued()
	if issued.LastSeq == 0 || ls.Published.Unix() <= int64(issued.LastPublished) || b.Retired() {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.cfg.Now()
	if b.foreignFoundLocked(now) == 0 {
		b.log.Warn("another program publishes this Destination", "published", ls.Published)
	}
	b.foreignAt = now
}

// foreignFoundLocked returns controlpb.Status.ForeignFoundMs.
func (b *Balancer) foreignFoundLocked(now time.Time) int64 {
	if b.foreignAt.IsZero() || now.Sub(b.foreignAt) > i2p.MaxLeaseSetLife {
		return 0
	}
	return b.foreignAt.UnixMilli()
}
