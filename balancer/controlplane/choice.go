package controlplane

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/balancer/controlplane/internal/election"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/ctlwire"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/raftstate/ledger"
)

// If a site has data, or the setting one-at-a-time, the ownership is exclusive: the chosen backend is the owner, and
// no other serves. This file stores that choice, and shows it.

// isExclusive reports whether the latest ownership is exclusive.
func (d *destination) isExclusive() bool {
	return strings.HasSuffix(d.issued().EpochReason, exclusiveSuffix)
}

// choiceLocked returns the Choice in force. Its Revision is 0 until it is stored. State versions before 8
// record only that an ownership is exclusive.
func (o *owners) choiceLocked() ledger.Choice {
	issued := o.dest.issued()
	switch {
	case issued.Choice.Revision != 0:
		return issued.Choice
	case o.dest.isExclusive():
		return ledger.Choice{Chosen: ownerName(issued)}
	}
	return ledger.Choice{}
}

// storeChoice replaces the Choice old.
func (o *owners) storeChoice(old, next ledger.Choice) error {
	next = next.InVersion(o.node.store.CommonVersion())
	needsMigration := old.Revision == 0 && old.Exclusive()
	if reflect.DeepEqual(old, next) && !needsMigration {
		return nil
	}
	ctx, cancel := context.WithTimeout(o.dest.ctx, commitTimeout)
	defer cancel()
	revised := next
	revised.Revision = old.Revision + 1
	_, err := o.node.store.Apply(ctx, ledger.PutChoice(o.dest.hash, revised))
	if err != nil {
		return fmt.Errorf("store the choice: %w", err)
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	if !slices.Equal(old.Machines, next.Machines) {
		o.dest.log.Info("one-at-a-time changed", "machines", next.Machines)
	}
	if old.Chosen != next.Chosen && next.MovedFrom != "" {
		o.dest.log.Warn("live copy moved", "from", old.Chosen, "to", next.Chosen, "reason", next.MoveReason)
	}
	if next.HasData() && next.Chosen != "" && (old.Chosen == "" || !old.HasData()) {
		o.dest.log.Info("site has data; one machine serves it", "machine", next.Chosen)
	}
	if next.Lost && !old.Lost {
		o.dest.log.Warn("live copy is lost; the site waits", "backend", next.Chosen)
	}
	if old.Group.State != next.Group.State {
		o.dest.log.Info("replication of the data changed", "state", controlpb.Group_State(next.Group.State), "group", next.Group.Number)
	}
	if old.Exclusive() != next.Exclusive() { // the list binds even if nobody can be appointed
		for _, l := range o.conns {
			o.notifyLocked(l, o.dest.ownership())
		}
	}
	return nil
}

// loseDirectory records that the named backend's directory is gone, if that had the live copy, or may have had data.
func (o *owners) loseDirectory(name string) error {
	o.stepMu.Lock()
	defer o.stepMu.Unlock()
	o.mu.Lock()
	old := o.choiceLocked()
	mayHaveData := old.Chosen == name || old.IsUnsettled()
	if l := o.conns[name]; l != nil && mayHaveData {
		o.dropLocked(l)
	}
	o.mu.Unlock()
	if !mayHaveData {
		return nil
	}

	next := old
	next.Lost = true
	next.Missing = false
	return o.storeChoice(old, next)
}

// noteNewDirectory is called before a node joins. Its name may be that of a live copy which nobody has removed, as
// after a recovery.
func (n *Node) noteNewDirectory(id pki.Identity) error {
	for _, d := range n.destinations() {
		mayServe := id.Role == pki.Balancer || id == d.backendIdentity(id.Name)
		if !mayServe || d.owners.isConnected(id.Name) {
			continue
		}
		if err := d.owners.loseDirectory(id.Name); err != nil {
			return grpcError(err)
		}
	}
	return nil
}

func (o *owners) isConnected(name string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.conns[name] != nil
}

// describeChoiceLocked adds the choice to the leader's status.
func (o *owners) describeChoiceLocked(s *controlpb.Status, last ownership) {
	s.Group = o.describeGroupLocked(last)
	if c := o.choiceLocked(); !c.Exclusive() && !c.HasData() {
		return
	}
	e := o.factsLocked(last, time.Now())
	c := e.Choice
	s.Data = o.describeDataLocked(s, e)
	if c.IsUnsettled() {
		s.Unsettled = &controlpb.UnsettledData{Holders: e.Holders(), Unreported: e.Unreported()}
		if reason := whyUnsettledIsDown(e); reason != "" {
			ctlwire.SetOutage(s, controlpb.Cause_CAUSE_DATA, reason)
		}
	}
	if !c.Exclusive() {
		return
	}

	chosen := e.Find(e.Choice.Chosen)
	s.Exclusive = true
	s.Preference = c.Machines
	s.Choice = &controlpb.Choice{
		Chosen:     c.Chosen,
		Awaited:    c.Awaited,
		Failing:    chosen != nil && chosen.Failed > 0,
		Unstored:   c.Revision == 0,
		MovedFrom:  c.MovedFrom,
		MoveReason: c.MoveReason,
		MovedAt:    int64(c.MovedAt),
		Lost:       c.Lost,
		StandIn:    c.StandIn,
		Copy:       c.Copy,
		Missing:    c.Missing,
	}
	if c.Counted {
		s.Choice.DataDirectories = &c.DataDirectories
	}

	p := o.permitLocked()
	isPermitted := p.granted == last && p.recall == 0 && e.Now.Before(p.endsAt)
	cause, reason := o.whyChosenWaitsLocked(e, isPermitted)
	isConsequence := cause == controlpb.Cause_CAUSE_NO_PERMIT && s.Unreachable != ""
	if reason != "" && !isConsequence {
		ctlwire.SetOutage(s, cause, reason)
	}
	o.describeMoveLocked(s)
}

// whyChosenWaitsLocked returns why the chosen backend does not serve. The reason is empty if it does.
func (o *owners) whyChosenWaitsLocked(e *election.Election, isPermitted bool) (_ controlpb.Cause, reason string) {
	const awaitsData, awaitsChoice = controlpb.Cause_CAUSE_DATA, controlpb.Cause_CAUSE_NO_CHOICE

	switch c := e.Choice; {
	case c.IsUnsettled():
	case c.Group.IsActive() && !hasServingHolder(e):
		return o.whyGroupWaitsLocked(e)
	case c.Group.IsActive() && o.groupReportLocked(c.Chosen).GetBlocked():
		return controlpb.Cause_CAUSE_REPLICAS, fmt.Sprintf("%s holds all replies back: %s", c.Chosen, o.groupReportLocked(c.Chosen).GetProblem())
	case c.Group.IsActive() && o.startErrorLocked(c.Chosen) != nil:
		return controlpb.Cause_CAUSE_REPLICAS, o.startErrorLocked(c.Chosen).Error()
	case c.Missing:
		const format = `waiting for the data that %s had, and cannot show: mount its volume or put its directory back, and restart it; ` +
			`to give that data up, run "onelease plugin restore" on one machine, or "onelease cluster choose MACHINE --drop data"`
		return awaitsData, fmt.Sprintf(format, c.Chosen)
	case e.AwaitsData():
		return awaitsData, fmt.Sprintf("waiting for the data that %s had: %s", c.Chosen, restoreAdvice)
	case c.Lost:
		const format = `%s had the live copy, and has left the cluster: put any data that it had on a machine, and run "onelease cluster choose" for that one`
		return awaitsData, fmt.Sprintf(format, c.Chosen)
	case isPermitted && !c.Awaited:
		if l := o.conns[c.Chosen]; l != nil && l.health.GetPlacement().GetPaused() {
			return controlpb.Cause_CAUSE_RESTART, "visitors wait until the plugins on " + c.Chosen + " have started"
		}
	case c.HasData() && (c.Awaited || e.Find(c.Chosen) == nil):
		return awaitsData, fmt.Sprintf("waiting for %s, which has the site's data: start it; %s", c.Chosen, lossAdvice)
	case c.HasData() && slices.Contains(e.Drained, c.Chosen):
		return awaitsData, fmt.Sprintf(`%s has the site's data, but is drained: run "onelease undrain %[1]s"`, c.Chosen)
	case e.Best() == nil && !c.HasData():
		return awaitsChoice, fmt.Sprintf("one-at-a-time lists %s, but none of them is connected and in service", cmp.Or(strings.Join(c.Machines, ", "), c.Chosen))
	case c.Awaited:
		return awaitsChoice, fmt.Sprintf(`waiting for %s, which has the live copy, to return: start it, or run "onelease cluster choose"`, c.Chosen)
	default:
		return controlpb.Cause_CAUSE_NO_PERMIT, "one machine serves at a time, and none has the leader's permit yet"
	}
	return controlpb.Cause_CAUSE_UNSPECIFIED, ""
}

// lossAdvice names no command, since the first step of that recipe gives the data up.
const lossAdvice = "only if it is lost for good, see docs/troubleshooting.md#the-machine-with-the-data-is-lost"

// restoreAdvice is for a site whose data no member has.
const restoreAdvice = `run "onelease plugin restore" on one machine, or "onelease cluster choose" to serve the files that it has`

// whyUnsettledIsDown returns why no backend serves data that has no live copy, or "" if some do.
func whyUnsettledIsDown(e *election.Election) string {
	const choose = `run "onelease cluster choose MACHINE --drop data"`
	mayServe := func(c *election.Candidate) bool { return !c.LacksData }
	switch {
	case !e.Choice.Exclusive() && slices.ContainsFunc(e.Candidates, mayServe):
		return ""
	case len(e.Unreported()) > 0:
		return "waiting for " + strings.Join(e.Unreported(), ", ") + ", which may have the site's data: start that, or " + choose
	case len(e.Holders()) > 0:
		return "one-at-a-time would hide a part of the data, which is split: merge it on one machine, and " + choose
	}
	return "the machines with the site's data have left the cluster: " + restoreAdvice
}

// mayServe reports whether a backend could take the visitors of another without a command.
func (o *owners) mayServe(name string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	e := o.factsLocked(o.dest.ownership(), time.Now())
	c := e.Find(name)
	switch {
	case e.Choice.IsUnsettled():
		return c != nil && c.HasData
	case e.Choice.Exclusive():
		return c != nil && e.Objection(c) == ""
	}
	return true
}
