package assembly

import (
	"context"
	"time"

	"github.com/onelease/onelease/internal/retry"
)

// SharedKeysHint is the advice for a Destination that is open on several Hostings.
const SharedKeysHint = "separate bridges that share a key overwrite each other's LeaseSet, and do not fail over; " +
	"use the service sam: onelease up --cluster with --builtin sam"

// duplicatePollInterval is how often a Destination's balancer is asked what its lookups have found.
const duplicatePollInterval = 10 * time.Second

// startDuplicateCheck looks for another program with the same keys. The warnings do not name the
// Destination, which is private to its user.
func (d *Hosted) startDuplicateCheck() {
	upkeep := &d.site.upkeep
	switch {
	case !d.keysSupplied || d.unpublished:
	case d.site.spec.OwnRouters():
		upkeep.Go(func() { d.watchDuplicate(upkeep.ctx) })
	case d.published == 0: // otherwise the netDB has this Hosting's last LeaseSet
		upkeep.Go(func() { d.checkAlreadyPublished(upkeep.ctx) })
	}
}

// watchDuplicate follows the lookups with which Onelease routers verify a publication.
func (d *Hosted) watchDuplicate(ctx context.Context) {
	for retry.Sleep(ctx, duplicatePollInterval) {
		b := d.site.Balancer()
		found := b != nil && b.Status().GetForeignFoundMs() != 0
		if wasFound := d.duplicated.Swap(found); found && !wasFound {
			d.hosting.log.Warn("another program publishes the Destination of a session", "hint", SharedKeysHint)
		}
	}
}

// checkAlreadyPublished is for stock routers, which reveal only whether a LeaseSet exists. That means
// something only until the Destination has one of its own.
func (d *Hosted) checkAlreadyPublished(ctx context.Context) {
	_, err := d.hosting.Lookup(ctx, d.hash.Base32())
	if err == nil && d.site.store.State().Destination(d.hash).LastSeq == 0 {
		d.hosting.log.Warn("the Destination of a new session is already in the netDB, from another bridge or from a run in the last ten minutes", "hint", SharedKeysHint)
	}
}

// Duplicates returns the number of Destinations for which the netDB has recently had a newer LeaseSet
// from another program with the same keys. It is 0 on stock routers, which do not show LeaseSets.
func (h *Hosting) Duplicates() (n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, d := range h.hosted {
		if d.duplicated.Load() {
			n++
		}
	}
	return n
}
