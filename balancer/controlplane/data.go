package controlplane

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/onelease/onelease/balancer/controlplane/internal/election"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/reload"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/raftstate/ledger"
)

// This file describes where a site's data is, and how old its copies are.

// handoverTimeout is how long after a move or a takeover the chosen backend may take to serve. That includes the rest
// of its predecessor's permit.
const handoverTimeout = 20 * time.Second

// storedData returns what a Choice says about the data, or nil if there is none.
func storedData(c ledger.Choice) *controlpb.Data {
	if !c.HasData() {
		return nil
	}

	data := &controlpb.Data{Chosen: c.Chosen, Replicated: c.Group.IsActive(), Stored: true}
	switch {
	case c.IsUnsettled():
		data.State = controlpb.Data_STATE_UNSETTLED
	case c.Lost:
		data.State = controlpb.Data_STATE_LOST
	}
	return data
}

// describeDataLocked returns Status.Data. s must have its backends and its group.
func (o *owners) describeDataLocked(s *controlpb.Status, e *election.Election) *controlpb.Data {
	data := storedData(e.Choice)
	if data == nil {
		return nil
	}

	data.Stored = false
	chosen := e.Find(e.Choice.Chosen)
	isHeld := chosen != nil && (chosen == e.GroupLeader() || e.Choice.Group.State == ledger.Founding)
	if data.Replicated && !isHeld {
		data.State = controlpb.Data_STATE_UNHELD
	}
	data.Copies = o.copiesLocked(data, e)
	data.WantsReplicas = data.Replicated || slices.ContainsFunc(e.Candidates, wantsReplicas)
	data.Exposure = s.GetGroup().GetExposure()
	data.BackupUnix = roster.LastBackup(s, e.Now)

	data.Move = o.move.describe()
	data.EndedMove = o.recentMoveLocked(e.Now).describe()
	data.MoveReason = e.Choice.MoveReason
	switch {
	case chosen == nil:
	case hasJustMoved(e):
		data.Handover = o.causeOfNewHolderLocked(e)
	case data.EndedMove != nil:
		data.Handover = controlpb.Cause_CAUSE_MOVE
	}
	return data
}

func hasJustMoved(e *election.Election) bool {
	return e.Now.Sub(time.Unix(int64(e.Choice.MovedAt), 0)) < handoverTimeout
}

func wantsReplicas(c *election.Candidate) bool { return c.Group != nil && c.Group.Wanted != "" }

// recentMoveLocked returns the move that has just ended, or nil.
func (o *owners) recentMoveLocked(now time.Time) *move {
	if m := o.lastMove; m != nil && now.Sub(m.endedAt) < handoverTimeout {
		return m
	}
	return nil
}

// causeOfNewHolderLocked distinguishes a move, which includes the first seconds of its target, from a takeover.
func (o *owners) causeOfNewHolderLocked(e *election.Election) controlpb.Cause {
	m := o.recentMoveLocked(e.Now)
	isTarget := m != nil && m.to.name == e.Choice.Chosen && e.Find(m.to.name) != nil
	if o.move != nil || isTarget {
		return controlpb.Cause_CAUSE_MOVE
	}
	return controlpb.Cause_CAUSE_TAKEOVER
}

// describe returns nil if m is nil.
func (m *move) describe() *controlpb.DataMove {
	if m == nil {
		return nil
	}

	described := &controlpb.DataMove{Id: m.id, From: m.from.name, To: m.to.name, Step: m.report.GetStep(), Paused: m.report.GetPaused()}
	switch {
	case errors.Is(m.err, context.Canceled):
		described.Error = "its command was interrupted"
	case m.err != nil:
		described.Error = graphicText(m.err.Error(), maxReasonLength)
	}
	return described
}

// copiesLocked returns Data.Copies.
func (o *owners) copiesLocked(data *controlpb.Data, e *election.Election) (copies []*controlpb.DataCopy) {
	isLive := func(name string) bool { return name == data.Chosen && data.State == controlpb.Data_STATE_PLACED }
	if data.Replicated {
		copies = o.replicasLocked(data, e)
	}

	for name, l := range o.conns {
		placement := l.health.GetPlacement()
		files := &controlpb.DataCopy{Backend: name, WrittenUnix: placement.GetWrittenUnix()}
		hasReplica := slices.ContainsFunc(copies, func(c *controlpb.DataCopy) bool { return c.Backend == name })
		switch {
		case data.State == controlpb.Data_STATE_UNSETTLED && slices.Contains(e.Holders(), name):
			files.State = controlpb.DataCopy_STATE_PART
		case files.WrittenUnix == 0:
			continue
		case placement.GetUnmerged():
			files.State = controlpb.DataCopy_STATE_UNMERGED
		case hasReplica:
			continue
		default:
			files.State = controlpb.DataCopy_STATE_OUTDATED
		}
		copies = append(copies, files)
	}

	copies = slices.DeleteFunc(copies, func(c *controlpb.DataCopy) bool { return isLive(c.Backend) })
	slices.SortStableFunc(copies, func(a, b *controlpb.DataCopy) int { return cmp.Compare(a.Backend, b.Backend) })
	return copies
}

// replicasLocked lists the group's members as its holder sees them, or else those that are connected.
func (o *owners) replicasLocked(data *controlpb.Data, e *election.Election) (copies []*controlpb.DataCopy) {
	if data.State != controlpb.Data_STATE_PLACED {
		for name := range o.conns {
			if cut := o.groupReportLocked(name).GetCutUnix(); cut != 0 {
				copies = append(copies, &controlpb.DataCopy{Backend: name, WrittenUnix: cut, Voter: e.Choice.Group.HasFailover})
			}
		}
		return copies
	}

	for _, m := range o.groupReportLocked(e.Choice.Chosen).GetMembers() {
		replica := &controlpb.DataCopy{Backend: m.GetName(), State: controlpb.DataCopy_STATE_CURRENT, Voter: m.GetVoter()}
		if !m.GetCurrent() || o.conns[m.GetName()] == nil {
			replica.State = controlpb.DataCopy_STATE_BEHIND
			replica.WrittenUnix = o.lastCuts[m.GetName()]
		}
		copies = append(copies, replica)
	}
	return copies
}

// noteCutsLocked remembers the time of each backend's replica, for when that is no longer connected.
func (o *owners) noteCutsLocked() {
	if o.lastCuts == nil {
		o.lastCuts = map[string]int64{}
	}
	for name := range o.conns {
		o.lastCuts[name] = o.groupReportLocked(name).GetCutUnix()
	}
}

// dateTimeout is how long a choice waits for a backend to look through its files.
const dateTimeout = 10 * time.Second

// dateOwnFiles returns the fields of a reply that describe the files which a backend would serve instead of the live
// copy. They are unset if it would serve that copy, or does not respond.
func (d *destination) dateOwnFiles(ctx context.Context, r *nodepb.ChooseRequest) *nodepb.ChooseReply {
	name := r.GetBackend()
	e := d.owners.facts()
	isUnheld := e.Choice.Group.IsActive() && e.GroupLeader() == nil
	dropsData := r.GetDropData() && (isUnheld || e.Choice.Chosen != name)
	if !e.Choice.HasData() || e.Find(name) == nil || !(dropsData || e.Choice.Lost) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, dateTimeout)
	defer cancel()
	result, _ := d.node.reloads.send(ctx, d.backendIdentity(name), reload.Date.Order("")) // the choice does not depend on it
	if result == nil || result.WrittenUnix == nil {
		return nil
	}

	d.owners.mu.Lock()
	defer d.owners.mu.Unlock()
	written := result.GetWrittenUnix()
	if cut := d.owners.groupReportLocked(name).GetCutUnix(); isUnheld && cut != 0 && !result.GetRestored() {
		written = cut
	}
	return &nodepb.ChooseReply{WrittenUnix: written, Empty: written == 0}
}
