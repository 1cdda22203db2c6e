package assembly

import (
	"context"
	"time"

	"github.com/onelease/onelease/internal/syncs"
)

// continuesDownloads implements dispatch.Config.ContinuesDownloads. With one live copy, the next machine may have
// other data, and gets no request that was meant for its predecessor.
func (c *candidate) continuesDownloads() bool {
	return c.sharing.hasShared.Load() && !c.exclusive() && !syncs.IsClosed(c.leaving)
}

// hasLeader implements download.Duty.HasLeader.
func (c *candidate) hasLeader() bool { return c.client.Status().Leader != "" }

// minResignInterval keeps two machines that are off duty from passing the site back and forth.
const minResignInterval = time.Minute

// passOnDownloads makes the owner resign when it inherits a download that it does not serve, until ctx is canceled.
func (c *candidate) passOnDownloads(ctx context.Context) {
	var resignedAt time.Time
	for {
		select {
		case <-c.sharing.port.Downloads().Unwanted:
		case <-ctx.Done():
			return
		}
		if time.Since(resignedAt) >= minResignInterval && c.resignForDownloads(ctx) {
			resignedAt = time.Now()
		}
	}
}

// resignForDownloads resigns if this backend is the owner and has a successor. It reports whether it did.
func (c *candidate) resignForDownloads(ctx context.Context) bool {
	if !c.client.Status().Owns || !c.streamsSurvive() {
		return false
	}
	c.resign(ctx)
	return true
}

// releaseDownloads leaves a drained backend's downloads to their heir. The owner has none, so it resigns first.
func (s *Site) releaseDownloads(ctx context.Context) {
	o, ok := s.path.(*oneleasePath)
	if !ok || o.cluster == nil || o.cluster.sharing == nil {
		return
	}

	downloads := o.cluster.sharing.port.Downloads()
	if downloads.Streams().HasDownloads() && o.cluster.resignForDownloads(ctx) {
		downloads.AwaitHeir(ctx)
	}
	downloads.Streams().ReleaseDownloads()
}
