package site

import (
	"context"
	"slices"
	"time"

	"github.com/onelease/onelease/balancer/controlpb"
	"github.com/onelease/onelease/internal/lib/beat"
	"github.com/onelease/onelease/internal/ownrouter/fence"
)

// The leader knows whether the live copy is lost, and the services know whether they have its data. This file
// passes each on to the other.

const liveCopyInterval = 250 * time.Millisecond

// followLiveCopy consults the guard until ctx is canceled. That uses the disk, so no health report waits for it.
func (c *candidate) followLiveCopy(ctx context.Context) {
	select {
	case <-c.tenure.Known():
	case <-ctx.Done():
	}
	for ; ctx.Err() == nil; beat.Sleep(ctx, liveCopyInterval) {
		if live, known := c.liveCopy(); known {
			c.data.Store(new(c.guard.Follow(live)))
		}
	}
}

// liveCopy returns what the leader has last reported.
func (c *candidate) liveCopy() (live fence.LiveCopy, known bool) {
	status := c.client.Status()
	self := c.site.member.info
	choice := status.Site.GetChoice()
	switch {
	case !status.Exclusive:
		live.Place = fence.Shared
	case c.site.Host().Duty().Chosen && status.Owns: // a permit may be newer than the status
		live.Place = fence.Here
	case status.Site == nil:
		return live, false
	case choice.GetLost():
		live.Place = fence.Lost
		live.Directories = choice.DataDirectories
		live.Command = "onelease cluster choose " + self.Name
		if self.DestinationName != "" {
			live.Command += " --destination " + self.DestinationName
		}
	case choice.GetChosen() == self.Name:
		live.Place = fence.Here
	case choice.GetChosen() == "", slices.Contains(status.Site.GetPreference(), self.Name):
		live.Place = fence.Shared
	default:
		live.Place = fence.Elsewhere
	}
	return live, true
}

// addDataReport adds the guard's last report to the backend's.
func (c *candidate) addDataReport(h *controlpb.Health) {
	report := c.data.Load()
	if report == nil {
		return
	}
	h.DataDirectories = report.Directories
	switch {
	case !report.Prepared:
		h.Succession = controlpb.Health_SUCCESSION_PENDING
	case report.LacksData:
		h.Succession = controlpb.Health_SUCCESSION_BY_COMMAND
	default:
		h.Succession = controlpb.Health_SUCCESSION_AUTOMATIC
	}
}
