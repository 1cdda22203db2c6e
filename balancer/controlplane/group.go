package controlplane

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/controlplane/internal/election"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/raftstate/ledger"
)

// This file connects the choice to the group that replicates a site's data, and shows that group.

func newGroupID() uint64 { return rand.Uint64() | 1 }

func groupReportOf(r *controlpb.GroupReport) *election.GroupReport {
	if r == nil {
		return nil
	}

	report := &election.GroupReport{
		Wanted:      r.GetWanted(),
		Service:     r.GetService(),
		Declines:    r.GetDeclines(),
		Number:      r.GetNumber(),
		ID:          r.GetId(),
		Term:        r.GetTerm(),
		Committed:   r.GetCommitted(),
		IsSynced:    r.GetSynced(),
		CannotStart: r.GetStartError() != "",
	}
	for _, m := range r.GetMembers() {
		if m.GetVoter() {
			report.Voters++
		}
	}
	return report
}

// groupReportLocked returns a backend's report, or nil.
func (o *owners) groupReportLocked(name string) *controlpb.GroupReport {
	if l := o.conns[name]; l != nil {
		return l.health.GetPlacement().GetGroup()
	}
	return nil
}

// startErrorLocked returns why the plugin does not start on a holder, or nil.
func (o *owners) startErrorLocked(holder string) error {
	report := o.groupReportLocked(holder)
	if report.GetStartError() == "" {
		return nil
	}
	return fmt.Errorf("service %s fails on %s: %s", o.choiceLocked().Group.Service, holder, graphicText(report.GetStartError(), maxReasonLength))
}

// mayFoundLocked reports whether the chosen backend wants a group, and nothing else is happening to its data.
func (o *owners) mayFoundLocked(e *election.Election) bool {
	if e.Choice.Group.IsActive() || o.groupReportLocked(e.Choice.Chosen).GetWanted() == "" {
		return false
	}
	return o.move == nil && o.node.store.CommonVersion() >= ledger.CopyVersion && !hasTrial(o.node.store.State().Deployment)
}

// checkTransferLocked returns why the group's lead cannot pass to a backend now, or nil.
func (o *owners) checkTransferLocked(e *election.Election, to string) error {
	members := o.groupReportLocked(e.Choice.Chosen).GetMembers()
	at := slices.IndexFunc(members, func(m *controlpb.GroupMember) bool { return m.GetName() == to })
	switch {
	case e.Choice.Group.State != ledger.Formed || e.GroupLeader() != e.Find(e.Choice.Chosen):
		return errors.New("its replicated data has no holder at the moment: see onelease status")
	case at < 0:
		return fmt.Errorf("%s has no copy of the replicated data", to)
	case !members[at].GetCurrent():
		return fmt.Errorf("the copy on %s is not current", to)
	}
	return nil
}

// chooseInGroup is the first step of Choose. It founds a new group on the backend, if the operator gives up one that has
// no leader.
func (o *owners) chooseInGroup(r *nodepb.ChooseRequest) error {
	o.stepMu.Lock()
	defer o.stepMu.Unlock()

	name := r.GetBackend()
	e := o.facts()
	founder, leader := e.Find(name), e.GroupLeader()
	objection := ""
	switch {
	case !e.Choice.Group.IsActive(), founder == nil:
		return nil
	case founder == leader, name == e.Choice.Chosen && e.Choice.Group.State == ledger.Founding && !e.Choice.Lost:
		return nil
	case leader != nil:
		objection = leader.Name + " holds the site's replicated data, and nothing has to be dropped: repeat the command without --drop"
	case !r.GetDropData():
		const format = "the site's replicated data has no holder: start most of its machines; " +
			"only if they are lost for good, add --drop data to continue from one copy, without any later writes (%s)"
		objection = fmt.Sprintf(format, o.describeCopies(e))
	case founder.Group == nil:
		objection = "it cannot replicate data"
	case slices.Contains(e.Drained, name):
		objection = fmt.Sprintf("the backend is drained: first run \"onelease undrain %s\"", name)
	case !e.IsListed(name) && !e.Choice.Lost:
		objection = "one-at-a-time does not list it"
	}
	if objection != "" {
		return status.Errorf(codes.FailedPrecondition, "cannot choose %.80q: %s", name, objection)
	}

	defer o.wakeUp()
	e.NewGroupID = newGroupID()
	return grpcError(o.storeChoice(e.Choice, e.FoundAnew(founder)))
}

// describeCopies says how old each connected backend's copy is.
func (o *owners) describeCopies(e *election.Election) string {
	o.mu.Lock()
	defer o.mu.Unlock()

	var texts []string
	for _, c := range e.Candidates {
		text := c.Name + " has no copy"
		if cut := o.groupReportLocked(c.Name).GetCutUnix(); cut != 0 {
			text = fmt.Sprintf("%s has the writes until %s UTC", c.Name, time.Unix(cut, 0).UTC().Format(time.DateTime))
		}
		texts = append(texts, text)
	}
	slices.Sort(texts)
	return strings.Join(texts, ", ")
}

// describeGroupLocked returns Status.Group.
func (o *owners) describeGroupLocked(last ownership) *controlpb.Group {
	g := o.choiceLocked().Group
	if g.Number == 0 {
		return nil
	}

	described := &controlpb.Group{Number: g.Number, Id: g.ID, State: controlpb.Group_State(g.State), Service: g.Service, Floor: g.Floor}
	if !g.IsActive() {
		return described
	}
	e := o.factsLocked(last, time.Now())
	described.HasFailover = g.HasFailover
	described.Hosts, described.Eligible = e.Hosts()
	if leader := e.GroupLeader(); leader != nil {
		described.Holder = leader.Name
	}
	described.Exposure = o.exposureLocked(e, described)
	return described
}

// exposureLocked returns why the site would not survive the loss of its holder, or "".
func (o *owners) exposureLocked(e *election.Election, g *controlpb.Group) string {
	if e.Choice.Group.State != ledger.Formed || g.GetHolder() == "" {
		return "it has no holder at the moment"
	}

	holder := o.groupReportLocked(g.GetHolder())
	hasSuccessor := false
	var behind []string
	for _, m := range holder.GetMembers() {
		if !m.GetCurrent() {
			behind = append(behind, m.GetName())
		}
		hasSuccessor = hasSuccessor || (m.GetName() != g.GetHolder() && slices.Contains(g.GetEligible(), m.GetName()))
	}
	switch {
	case holder.GetBlocked():
		return "its latest changes cannot be copied"
	case len(behind) > 0:
		return "there is no current copy on " + strings.Join(behind, " and ")
	case !e.Choice.Group.HasFailover && len(holder.GetMembers()) >= roster.ReplicaCount:
		return "its new copies have no votes yet"
	case !e.Choice.Group.HasFailover:
		return "a takeover needs three machines with a copy"
	case !hasSuccessor:
		return "no other machine with a copy is connected, listed and in service"
	case !o.node.hasMajorityWithout(g.GetHolder()):
		return "the cluster would have no majority"
	}
	return ""
}

// hasMajorityWithout reports whether the other voters that respond could elect a leader without a machine's balancer.
func (n *Node) hasMajorityWithout(machine string) bool {
	members, _ := n.store.Members() // none once the store is closed
	var voters, remaining int
	for _, m := range members {
		if !m.Voter {
			continue
		}
		voters++
		if m.ID != machine && (m.Self || time.Since(m.LastContact) < roster.BalancerSilence) {
			remaining++
		}
	}
	return 2*remaining > voters
}

// hasServingHolder reports whether the chosen backend leads the group, and runs its plugins.
func hasServingHolder(e *election.Election) bool {
	leader := e.GroupLeader()
	return leader != nil && leader.Name == e.Choice.Chosen && leader.IsLive
}

// takeoverTimeout is how long replicated data may lack a holder that serves, until that is no longer a pause.
const takeoverTimeout = time.Minute

// whyGroupWaitsLocked explains why hasServingHolder is false.
func (o *owners) whyGroupWaitsLocked(e *election.Election) (_ controlpb.Cause, reason string) {
	const (
		failed   = controlpb.Cause_CAUSE_REPLICAS
		noHolder = "the replicated data has no holder until most of its machines have elected one"
	)
	chosen, leader := e.Choice.Chosen, e.GroupLeader()
	problem := o.groupReportLocked(chosen).GetProblem()
	isOverdue := !o.unheldSince.IsZero() && e.Now.Sub(o.unheldSince) > takeoverTimeout

	switch state := e.Choice.Group.State; {
	case state == ledger.Unknown:
		return failed, `the machines have a later copy of the replicated data than the cluster knows of: run "onelease cluster choose MACHINE --drop data"`
	case state == ledger.Founding && e.Find(chosen) != nil && !e.Choice.Lost:
		reason = chosen + " is making the first copy of the replicated data: "
		if problem != "" {
			return failed, reason + problem
		}
		return controlpb.Cause_CAUSE_FIRST_COPY, reason + "visitors wait"
	case leader != nil && e.Objection(leader) != "":
		return failed, fmt.Sprintf("%s holds the replicated data, but may not serve: %s", leader.Name, e.Objection(leader))
	case leader != nil && isOverdue:
		return failed, fmt.Sprintf("the takeover by %s has not succeeded within %v: see its status", leader.Name, takeoverTimeout)
	case leader != nil && leader.Name == chosen && o.move == nil && !hasJustMoved(e):
		return controlpb.Cause_CAUSE_RESTART, "visitors wait until the plugin on " + chosen + " has started"
	case leader != nil:
		return o.causeOfNewHolderLocked(e), leader.Name + " is taking the replicated data over: visitors wait"
	case problem != "":
		return failed, fmt.Sprintf("the replicated data has no holder: %s: %s", chosen, problem)
	case (o.move != nil || canElect(e)) && !isOverdue:
		return o.causeOfNewHolderLocked(e), noHolder + ": visitors wait"
	}
	return failed, noHolder + `: start them; only if they are lost for good, run "onelease cluster choose MACHINE --drop data", or see docs/replication.md`
}

// canElect reports whether two of the group's three voters are connected.
func canElect(e *election.Election) bool {
	members := 0
	for _, c := range e.Candidates {
		if c.Group != nil && c.Group.ID == e.Choice.Group.ID {
			members++
		}
	}
	return e.Choice.Group.HasFailover && members >= 2
}
