package rolestatus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/monitor/admin"
)

// AddCluster adds the checks and metrics of a cluster's node list to the snapshot of a process that
// runs a balancer, and returns the list's JSON form. All checks are advisory, since they are about
// other machines.
func AddCluster(snap *admin.Snapshot, list *nodepb.NodeList, now time.Time) *Overview {
	o := addNodes(snap, list, now)
	checkDestinations(snap, o)
	return o
}

// addNodes is AddCluster for a leader's status, which has a more detailed check of each
// Destination.
func addNodes(snap *admin.Snapshot, list *nodepb.NodeList, now time.Time) *Overview {
	l := newNodeList(list)
	o := l.overview(now)
	o.facts = l.facts(o)
	snap.Cluster = o.facts

	l.checkMajority(snap, o, now)
	l.checkPreset(snap)
	if l.hasStates() {
		l.checkBalancers(snap)
		l.checkVoters(snap, o)
		l.checkMachines(snap, o)
		checkPaths(snap, o)
		l.checkSites(snap)
		l.checkSettings(snap)
		snap.Advise("tolerance", true, "the cluster tolerates "+o.Tolerance(), "")
	}
	measureCluster(snap, o)
	return o
}

// checkMajority distinguishes a lost majority from a machine that is cut off from it.
func (l nodeList) checkMajority(snap *admin.Snapshot, o *Overview, now time.Time) {
	problem := ""
	switch {
	case l.GetRemoved():
		problem = "this machine was removed from the cluster: stop it; it can join again with a new token and a new directory"
	case l.GetDistantLeader() != "":
		problem = fmt.Sprintf("the other machines have a majority, but their leader %s %s", l.GetDistantLeader(), l.GetCutOff())
	case l.isStarting():
		problem = "no majority of the voters has been reached since the start, which usually takes a few seconds"
	case o.Leader == "":
		steps := l.stepsWithoutLeader(now)
		o.facts.Steps = strings.Split(steps, "; ")
		problem = "no majority of the voters can be reached: " + steps
	case l.hasStates() && l.writingVoters() <= o.Voters/2:
		problem = fmt.Sprintf("only %d of %d voters are up and can write: %s", l.writingVoters(), o.Voters, outlookText(l.NodeList, now))
	}
	snap.Advise("majority", problem == "", "balancer "+o.Leader+" leads", problem)
}

// leaderSearchTimeout is how long after its start a balancer may lack a leader without an alarm.
const leaderSearchTimeout = 15 * time.Second

// leaderless returns for how long the list's source has had no leader.
func (l nodeList) leaderless() time.Duration {
	return time.Duration(l.GetLeaderlessMs()) * time.Millisecond
}

// isStarting reports whether the list's source has had too little time to find a leader, and knows of no obstacle.
func (l nodeList) isStarting() bool {
	return l.GetNeverLed() && l.leaderless() < leaderSearchTimeout && l.GetCutOff() == "" && !l.GetRemoved()
}

// stepsWithoutLeader puts the first step first. On a machine that serves a site alone, that is to leave it running.
func (l nodeList) stepsWithoutLeader(now time.Time) string {
	hint := cmp.Or(l.GetCutOff(), roster.RecoveryHint) // without a distant leader, CutOff is a whole sentence
	outlook := outlookText(l.NodeList, now)
	if len(roster.ServedAlone(l.NodeList)) > 0 {
		return outlook + "; " + hint
	}
	return strings.TrimSuffix(hint+"; "+outlook, "; ")
}

func (l nodeList) checkBalancers(snap *admin.Snapshot) {
	var down []string
	for _, b := range l.balancers {
		if !isUp(b) {
			down = append(down, b.GetName())
		}
	}
	text := fmt.Sprintf("%d of %d up", len(l.balancers)-len(down), len(l.balancers))
	snap.Advise("balancers", len(down) == 0, text, text+"; no response from "+strings.Join(down, ", ")+": see onelease cluster members")
}

func (l nodeList) checkVoters(snap *admin.Snapshot, o *Overview) {
	locked := l.machinesWith(l.isLockedOut)
	snap.Advise("locked", len(locked) == 0, "no balancer that should sign is locked", fmt.Sprintf(
		"%s %s locked, and cannot sign: start each with its passphrase, or run onelease cluster unlock", strings.Join(locked, ", "), plural(len(locked), "is", "are")))
	snap.Advise("voters", o.Voters != 2, fmt.Sprint(o.Voters), "with 2 voters the loss of either one ends the majority: add a third, or run onelease cluster demote for one")
}

func (l nodeList) checkMachines(snap *admin.Snapshot, o *Overview) {
	var problems []string
	up := 0
	for _, m := range o.Machines {
		if m.State == StateDown {
			problems = append(problems, l.lostMachineText(m.Name))
			continue
		}
		up++
		problems = append(problems, m.Problems...)
	}
	text := fmt.Sprintf("%d of %d up", up, len(o.Machines))
	snap.Advise("machines", len(problems) == 0, text, text+"; "+strings.Join(problems, "; "))
	if !slices.ContainsFunc(o.Machines, func(m Machine) bool { return m.State != StateUp && !m.Paused }) {
		snap.MarkPaused(controlpb.Cause_CAUSE_UNSPECIFIED, "machines")
	}
}

// checkSites checks that the machines that serve sites from a file all serve the same ones. Only
// their backends report settings.
func (l nodeList) checkSites(snap *admin.Snapshot) {
	all := l.machinesWith(func(n *nodepb.Node) bool { return n.GetSettings() != 0 })
	if len(all) == 0 {
		return
	}
	var problems []string
	for _, d := range l.GetDestinations() {
		serving := l.machinesWith(func(n *nodepb.Node) bool { return n.GetSettings() != 0 && n.GetDestination() == d.GetName() })
		lacking := slices.DeleteFunc(slices.Clone(all), func(m string) bool { return slices.Contains(serving, m) })
		if len(serving) > 0 && len(lacking) > 0 {
			problems = append(problems, fmt.Sprintf("%s %s not serve %s", strings.Join(lacking, ", "), plural(len(lacking), "does", "do"), l.siteName(d.GetName())))
		}
	}
	snap.Advise("sites", len(problems) == 0, "all running machines serve the same sites", strings.Join(problems, "; ")+": add the site to each machine's file, and run onelease reload")
}

// checkSettings checks that the backends of each Destination report the same service settings.
func (l nodeList) checkSettings(snap *admin.Snapshot) {
	groups := map[string]map[uint32][]string{} // machines by Destination and settings
	for _, n := range l.GetNodes() {
		if d := n.GetDestination(); n.GetSettings() != 0 {
			if groups[d] == nil {
				groups[d] = map[uint32][]string{}
			}
			groups[d][n.GetSettings()] = append(groups[d][n.GetSettings()], l.machineOf(n))
		}
	}
	var problems []string
	for _, d := range l.GetDestinations() {
		var sides []string
		for _, settings := range slices.Sorted(maps.Keys(groups[d.GetName()])) {
			sides = append(sides, strings.Join(groups[d.GetName()][settings], ", "))
		}
		if len(sides) > 1 {
			problems = append(problems, fmt.Sprintf("the services of %s differ between %s", l.siteName(d.GetName()), strings.Join(sides, " and ")))
		}
	}
	if len(groups) > 0 {
		snap.Advise("settings", len(problems) == 0, "all running machines have the same service settings", strings.Join(problems, "; ")+": compare their files")
	}
}

func checkDestinations(snap *admin.Snapshot, o *Overview) {
	if o.Tolerates == nil {
		return // the check "majority" gives the expiry
	}
	var problems []string
	served := slices.DeleteFunc(slices.Clone(o.Destinations), func(d DestinationOverview) bool { return d.State == StateRetired })
	for _, d := range served {
		if d.State == StateDown {
			problems = append(problems, cmp.Or(d.Site, d.Name)+" is down: "+d.Unreachable)
		}
	}
	text := fmt.Sprintf("%d of %d can serve new visitors", len(served)-len(problems), len(served))
	snap.Advise("destinations", len(problems) == 0, text, text+"; "+strings.Join(problems, "; "))
	if !slices.ContainsFunc(served, func(d DestinationOverview) bool { return d.State == StateDown && !d.Paused }) {
		snap.MarkPaused(controlpb.Cause_CAUSE_UNSPECIFIED, "destinations")
	}
}

func measureCluster(snap *admin.Snapshot, o *Overview) {
	admin.MeasureIf(snap, "onelease_cluster_majority", o.Leader != "")
	admin.Measure(snap, "onelease_cluster_voters", o.Voters)
	for _, d := range o.Destinations {
		if d.State == StateUp || d.State == StateDown {
			admin.MeasureUp(snap, "onelease_cluster_destination_up", d.State == StateUp, d.Paused, d.Name)
		}
		if d.Expires != nil {
			admin.MeasureTime(snap, "onelease_cluster_destination_expires_timestamp_seconds", *d.Expires, d.Name)
		}
	}
	if o.Tolerates == nil {
		return
	}
	admin.Measure(snap, "onelease_cluster_failures_tolerated", *o.Tolerates)
	for _, m := range o.Machines {
		admin.MeasureIf(snap, "onelease_cluster_machine_up", m.State != StateDown, m.Name)
		for _, n := range m.Nodes {
			admin.MeasureIf(snap, "onelease_cluster_node_working", n.State == StateUp && (!n.Locked || n.Witness) && n.Problem == "", m.Name, n.Role, n.Name, n.Destination)
		}
	}
}

// AskNodes adds the leader's node list, and its checks, to the status of the Destinations. It
// covers only the backends of the Destinations that are in v. A backend may not read the list;
// the result then covers only the balancers.
func (v *ClusterStatus) AskNodes(ctx context.Context, leader *controlplane.Conn) error {
	var snap admin.Snapshot
	list, err := leader.Nodes().List(ctx, &nodepb.ListRequest{})
	switch {
	case err != nil:
		return err
	case list.GetSource() == "":
		members, err := leader.Members(ctx, &clusterpb.MembersRequest{})
		if err != nil {
			return err
		}
		newNodeList(listOf(members)).checkBalancers(&snap)
	default:
		v.narrow(list)
		v.excuseRetired(roster.Retired(list))
		v.Overview = addNodes(&snap, list, time.Now())
	}
	for _, c := range snap.Checks {
		v.Checks = append(v.Checks, resultOf(c))
	}
	return nil
}

// excuseRetired removes the checks of retired Destinations. The status of a single Destination is never excused, since
// the narrowed list has no other backends.
func (v *ClusterStatus) excuseRetired(retired map[string]bool) {
	v.Checks = slices.DeleteFunc(v.Checks, func(c CheckResult) bool {
		name, isAdded := strings.CutPrefix(c.Name, addedCheckPrefix)
		if !isAdded {
			name = controlplane.FirstDestination
		}
		return retired[name]
	})
}

// narrow removes the Destinations that are not in v from list, with their backends.
func (v *ClusterStatus) narrow(list *nodepb.NodeList) {
	all := v.All()
	kept := map[string]bool{"": true}
	list.Destinations = slices.DeleteFunc(list.Destinations, func(d *nodepb.Destination) bool {
		kept[d.GetName()] = slices.ContainsFunc(all, func(s DestinationSummary) bool { return s.Destination == d.GetAddress() })
		return !kept[d.GetName()]
	})
	list.Nodes = slices.DeleteFunc(list.Nodes, func(n *nodepb.Node) bool { return !kept[n.GetDestination()] })
}

// listOf returns the balancers in a leader's reply as a node list.
func listOf(r *clusterpb.MembersReply) *nodepb.NodeList {
	list := &nodepb.NodeList{}
	for _, m := range r.GetMembers() {
		n := &nodepb.Node{Role: "balancer", Name: m.GetId(), State: nodepb.Node_STATE_UP}
		if silence := time.Duration(m.GetSilentMs()) * time.Millisecond; silence < 0 || silence > roster.BalancerSilence {
			n.State = nodepb.Node_STATE_DOWN
		}
		list.Nodes = append(list.Nodes, n)
	}
	return list
}

// expiryTimeout limits the question of WithExpiry, which follows a wait for a leader.
const expiryTimeout = 2 * time.Second

// WithExpiry adds to controlplane.ErrNoLeader when the site expires, if a balancer knows that. It
// returns other errors unchanged. It ignores the deadline of ctx, which the wait for a leader may
// have used up.
func WithExpiry(ctx context.Context, client *controlplane.Client, err error) error {
	if !errors.Is(err, controlplane.ErrNoLeader) {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), expiryTimeout)
	defer cancel()
	if list, _ := client.Nodes(ctx); roster.HasOutlook(list) {
		return fmt.Errorf("%w; without a leader %s; %s", err, outlookText(list, time.Now()), roster.RecoveryHint)
	}
	return err
}
