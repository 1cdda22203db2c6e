package assembly

import (
	"context"
	"slices"
	"time"

	"github.com/onelease/onelease/backend/fence"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/internal/beat"
	"github.com/onelease/onelease/internal/plaintext"
)

// The leader knows where the live copy is, and the services know whether they have data. This file passes each on to
// the other.

const liveCopyInterval = 250 * time.Millisecond

// followLiveCopy consults the guard until ctx is canceled. That uses the disk, so no health report waits for it.
func (c *candidate) followLiveCopy(ctx context.Context) {
	select {
	case <-c.tenure.Known():
	case <-ctx.Done():
	}
	for ; ctx.Err() == nil; beat.Sleep(ctx, liveCopyInterval) {
		report := c.guard.Follow(c.liveCopy())
		c.site.Host().SetLacksData(report.LacksData)
		c.data.Store(&report)
	}
}

// liveCopy returns what the leader has last reported.
func (c *candidate) liveCopy() fence.LiveCopy {
	status := c.client.Status()
	self := c.site.member.info
	choice := status.Site.GetChoice()
	unsettled := status.Site.GetUnsettled()
	live := fence.LiveCopy{
		Chosen:    choice.GetChosen(),
		Copy:      choice.GetCopy(),
		HasData:   choice.GetDataDirectories() > 0 || unsettled != nil,
		IsDrained: c.site.Host().Duty().Drained,
		Command:   "onelease cluster choose " + self.Name,
		Group:     status.Site.GetGroup(),
		Self:      self.Name,
		HasPermit: status.Exclusive && status.Owns && c.hasPermit(),
	}
	if unix := roster.LastBackup(status.Site, time.Now()); unix != nil && *unix != 0 {
		live.LastBackup = time.Unix(*unix, 0)
	}
	for _, b := range status.Site.GetBackends() {
		live.Backends = append(live.Backends, b.GetName())
	}
	if self.DestinationName != "" {
		live.Command += " --destination " + self.DestinationName
	}
	if choice.GetMissing() || !choice.GetLost() || live.Group.GetState() != controlpb.Group_STATE_DISSOLVED {
		live.Command += " --drop data"
	}

	switch move := choice.GetMove(); {
	case move == nil:
	case move.GetTo() == self.Name:
		live.Move = fence.Move{ID: move.GetId()}
	case live.Chosen == self.Name:
		live.Move = fence.Move{ID: move.GetId(), To: move.GetTo()}
	}

	switch {
	case status.Site == nil:
	case live.HasPermit && (live.Chosen != self.Name || choice.GetLost()): // the permit is newer than the status
	case len(unsettled.GetHolders())+len(unsettled.GetUnreported()) > 0:
		live.Place = fence.Unsettled
		live.Services = servicesOfHolders(status.Site)
		live.IsOutranked = isOutranked(status.Site, self.Name)
	case unsettled != nil, choice.GetLost():
		live.Place = fence.Lost
		live.WasChosen = live.Chosen == self.Name
		if unsettled == nil && choice.DataDirectories == nil { // a stored state may lack the count
			live.HasData = len(c.data.Load().Services) > 0
		}
	case live.Chosen == self.Name:
		live.Place = fence.Here
	case live.HasData:
		live.Place = fence.Elsewhere
	case live.Chosen == "" && status.Site.GetExclusive():
		live.Place = fence.Unchosen
	default:
		live.Place = fence.Shared
		live.HasFailover = live.Chosen == "" && len(status.Site.GetBackends()) > 1
		live.AwaitsOwner = !status.Owns && mayReportData(status.Site, self.Name)
	}
	return live
}

func servicesOfHolders(s *controlpb.Status) (names []string) {
	for _, b := range s.GetBackends() {
		if b.GetHealth().GetDataDirectories() > 0 {
			names = append(names, b.GetHealth().GetPlacement().GetServices()...)
		}
	}
	return names
}

// isOutranked reports whether another backend has files, or has asked for its directory and comes first by name.
func isOutranked(s *controlpb.Status, self string) bool {
	return slices.ContainsFunc(s.GetBackends(), func(b *controlpb.BackendStatus) bool {
		isOtherHolder := b.GetName() != self && b.GetHealth().GetDataDirectories() > 0
		return isOtherHolder && (b.GetHealth().GetPlacement().GetFiles() || b.GetName() < self)
	})
}

// mayReportData reports whether another backend's services have data, or may be about to create some. Those of the owner
// start first. Until there is one, only a backend that is alone starts its own.
func mayReportData(s *controlpb.Status, self string) bool {
	return slices.ContainsFunc(s.GetBackends(), func(b *controlpb.BackendStatus) bool {
		goesFirst := s.GetOwner() == "" || s.GetOwner() == b.GetName()
		isStarting := goesFirst && b.GetHealth().GetPlacement().GetStarting()
		return b.GetName() != self && (isStarting || b.GetHealth().GetDataDirectories() > 0)
	})
}

// addDataReport adds the guard's last report to the backend's.
func (c *candidate) addDataReport(h *controlpb.Health) {
	report := c.data.Load()
	if report == nil {
		h.Placement = &controlpb.Placement{}
		return
	}

	h.Placement = &controlpb.Placement{
		Services:    report.Services,
		Starting:    report.Starting,
		Live:        report.IsLive,
		Files:       report.HasFiles,
		Fresh:       report.IsFresh,
		Copy:        &report.Copy,
		Missing:     report.IsMissing,
		MaySave:     report.MaySave,
		Unmerged:    report.HasUnmerged,
		FirstFile:   plaintext.Line(report.FirstFile),
		Group:       report.Group,
		BackupUnix:  report.BackupUnix,
		Paused:      c.isPaused(),
		WrittenUnix: report.WrittenUnix,
	}
	if move := report.Move; move.ID != 0 {
		h.Placement.Move = &controlpb.MoveReport{
			Id:        move.ID,
			Step:      move.Step,
			SentBytes: move.Sent,
			Paused:    move.Paused,
			Ready:     move.Ready,
			Error:     plaintext.Line(move.Err),
			Warning:   plaintext.Line(move.Warning),
		}
	}

	h.DataDirectories = new(uint32)
	if report.HasData {
		*h.DataDirectories = 1
	}
	switch {
	case !report.Prepared:
		h.Succession = controlpb.Health_SUCCESSION_PENDING
	case report.LacksData:
		h.Succession = controlpb.Health_SUCCESSION_BY_COMMAND
	default:
		h.Succession = controlpb.Health_SUCCESSION_AUTOMATIC
	}
}
