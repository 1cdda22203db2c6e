package rolestatus

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/internal/quantity"
	"github.com/onelease/onelease/monitor/admin"
)

// An Overview is a cluster's node list, in its JSON form.
type Overview struct {
	Leader string `json:"leader"` // empty without a majority
	// CutOff means that the other machines have a leader, which does not reach this one.
	CutOff bool `json:"cut_off,omitempty"`
	Voters int  `json:"voters"`
	// Tolerates is how many more machines may fail, whichever they are, before a Destination is
	// lost, except for those with DependsOn.
	// It is null if the state of the other machines is unknown. Limit names the scarcest
	// resource, as in "2 of 3 voters are up".
	Tolerates    *int                  `json:"tolerates"`
	Limit        string                `json:"limit"`
	Machines     []Machine             `json:"machines"`
	Destinations []DestinationOverview `json:"destinations"`
	// RebootAfter is set while the loss of a machine could leave idle visitors without a working lease.
	// Tolerates is 0 until then, and ToleratesLater afterwards.
	RebootAfter    *time.Time `json:"reboot_after,omitempty"`
	ToleratesLater int        `json:"tolerates_later,omitempty"`
	// MissingPaths have failed although both voters are up, and UncheckedPaths have no result yet.
	// Tolerates relies on neither.
	MissingPaths   []Path `json:"missing_paths,omitempty"`
	UncheckedPaths []Path `json:"unchecked_paths,omitempty"`

	// at is when the Overview was made. Like facts, it is zero in a decoded one.
	at    time.Time
	facts *admin.Cluster
}

// The states of machines, nodes and Destinations. Only a machine can be degraded, and only a Destination retired.
const (
	StateUp       = "up"
	StateDegraded = "degraded"
	StateDown     = "down"
	StateUnknown  = "unknown"
	StateRetired  = "retired"
)

// A Machine is a balancer with the nodes that are named after it, or any other node.
type Machine struct {
	Name        string        `json:"name"`
	Self        bool          `json:"self,omitempty"` // the machine that reports the status
	State       string        `json:"state"`
	Roles       string        `json:"roles"`              // human-readable
	Address     string        `json:"address"`            // of its balancer, or else of its first node that has one
	Version     string        `json:"version"`            // empty until it has reported
	Revision    uint64        `json:"revision,omitempty"` // of "onelease apply"; 0 if it serves none, or that is unknown
	LastContact *time.Time    `json:"last_contact"`       // null unless it is down, and the time is known
	Problems    []string      `json:"problems"`           // why it is degraded
	Paused      bool          `json:"paused,omitempty"`   // it is degraded only because of a pause
	Nodes       []MachineNode `json:"nodes"`

	causes []admin.Problem // its Problems, for the verdict
}

// A MachineNode is a balancer, frontend or backend.
type MachineNode struct {
	Role        string `json:"role"`
	Name        string `json:"name"`
	Destination string `json:"destination,omitempty"` // of a backend
	State       string `json:"state"`
	Locked      bool   `json:"locked,omitempty"`
	Witness     bool   `json:"witness,omitempty"` // it is locked, and only meant to vote
	Edge        bool   `json:"edge,omitempty"`
	Problem     string `json:"problem,omitempty"` // why it does not work although it is up
}

// A DestinationOverview is a row of the table of Destinations.
type DestinationOverview struct {
	Name        string `json:"name"`
	Site        string `json:"site,omitempty"` // its name in the machines' files, if that differs
	Address     string `json:"address"`        // b32
	State       string `json:"state"`
	Unreachable string `json:"unreachable"`      // why it is down
	Paused      bool   `json:"paused,omitempty"` // it is down only because of a pause
	Owner       string `json:"owner"`
	Leases      uint32 `json:"leases"`
	Backends    int    `json:"backends"`
	BackendsUp  int    `json:"backends_up"`
	// Expires is when it becomes unreachable unless a leader signs again; null if unknown.
	// Without a leader it is that of the last LeaseSet that this machine knows.
	Expires *time.Time `json:"expires"`
	// DependsOn are the machines that can serve it, if there is only one, or Overview.Tolerates would allow all to fail.
	DependsOn []string `json:"depends_on,omitempty"`
	// Condition is its state in the verdict, if that knows better than State.
	Condition string `json:"condition,omitempty"`

	b32 string // Address differs for a private site
}

// A nodeList answers questions about a cluster's nodes.
type nodeList struct {
	*nodepb.NodeList
	balancers []*nodepb.Node
	// names are those of the balancers, and of the backends, which group a machine that is not a
	// member.
	names []string
	// whole holds the machines that run "onelease up", whose roles need not concern the operator.
	whole map[string]bool
	// retired is the result of roster.Retired.
	retired map[string]bool
}

func newNodeList(list *nodepb.NodeList) nodeList {
	balancers := roster.OfRole(list, pki.Balancer)
	l := nodeList{list, balancers, roster.Names(balancers), map[string]bool{}, roster.Retired(list)}
	for _, b := range roster.OfRole(list, pki.Backend) {
		if l.machineOf(b) == b.GetName() {
			l.names = append(l.names, b.GetName())
		}
	}
	for _, b := range roster.OfRole(list, pki.Backend) {
		hasRouter := slices.ContainsFunc(roster.OfRole(list, pki.Frontend), func(f *nodepb.Node) bool { return strings.HasPrefix(f.GetName(), b.GetName()+".") })
		l.whole[b.GetName()] = hasRouter
	}
	return l
}

// served returns the Destinations that are not retired.
func (l nodeList) served() []*nodepb.Destination {
	return slices.DeleteFunc(slices.Clone(l.GetDestinations()), func(d *nodepb.Destination) bool { return l.retired[d.GetName()] })
}

// hasStates reports whether the list is from a leader, and so has the state of every node.
func (l nodeList) hasStates() bool { return roster.HasStates(l.NodeList) }

func (l nodeList) machineOf(n *nodepb.Node) string { return roster.MachineOf(n.GetName(), l.names) }

// machinesWith returns the machines that have a matching node, sorted by name.
func (l nodeList) machinesWith(match func(*nodepb.Node) bool) (machines []string) {
	for _, n := range l.GetNodes() {
		if match(n) {
			machines = append(machines, l.machineOf(n))
		}
	}
	slices.Sort(machines)
	return slices.Compact(machines)
}

func isUp(n *nodepb.Node) bool   { return n.GetState() == nodepb.Node_STATE_UP }
func isDown(n *nodepb.Node) bool { return n.GetState() == nodepb.Node_STATE_DOWN }

// works reports whether a node does its job. A balancer's problem may concern only the rest of its
// machine.
func works(n *nodepb.Node) bool {
	if n.GetRole() == string(pki.Balancer) {
		return isUp(n) && !n.GetLocked() && !n.GetCannotWrite()
	}
	return isUp(n) && n.GetProblem() == ""
}

// isDrained reports whether a node is a drained backend that is up.
func (l nodeList) isDrained(n *nodepb.Node) bool {
	return isUp(n) && n.GetRole() == string(pki.Backend) && slices.Contains(l.GetDrained(), n.GetName())
}

// isPaused reports whether a node is a backend that would work but for a pause.
func (l nodeList) isPaused(n *nodepb.Node) bool {
	if !isUp(n) || slices.Contains(l.GetDrained(), n.GetName()) {
		return false
	}
	return slices.ContainsFunc(l.GetDestinations(), func(d *nodepb.Destination) bool {
		return d.GetName() == n.GetDestination() && slices.Contains(d.GetPausedBackends(), n.GetName())
	})
}

// hasFault reports whether a node has a problem other than a pause.
func (l nodeList) hasFault(n *nodepb.Node) bool {
	isWell := works(n) && n.GetProblem() == ""
	return !isWell && !l.isPaused(n)
}

func (l nodeList) overview(now time.Time) *Overview {
	o := &Overview{
		Leader:   l.GetLeader(),
		CutOff:   l.GetDistantLeader() != "",
		Voters:   len(l.machinesWith((*nodepb.Node).GetVoter)),
		Machines: []Machine{},
		at:       now,
	}
	byMachine := map[string][]*nodepb.Node{}
	for _, n := range l.GetNodes() {
		byMachine[l.machineOf(n)] = append(byMachine[l.machineOf(n)], n)
	}
	for _, name := range slices.Sorted(maps.Keys(byMachine)) {
		o.Machines = append(o.Machines, l.machine(name, byMachine[name]))
	}
	for _, d := range l.GetDestinations() {
		o.Destinations = append(o.Destinations, l.destination(d))
	}
	if l.hasStates() {
		o.MissingPaths, o.UncheckedPaths = l.doubtfulPaths()
		tolerates, limit := l.tolerance(o.Voters)
		tolerates, limit = l.limitByPaths(o, tolerates, limit)
		for i, d := range l.GetDestinations() {
			o.Destinations[i].DependsOn = l.dependsOn(d, tolerates)
		}
		if until := l.fragileUntil(); tolerates > 0 && until.After(now) {
			o.RebootAfter = &until
			o.ToleratesLater = tolerates
			tolerates = 0
		}
		o.Tolerates = &tolerates
		o.Limit = limit
	}
	return o
}

func (l nodeList) machine(name string, nodes []*nodepb.Node) Machine {
	m := Machine{Name: name, State: StateUp, Roles: l.rolesText(nodes), Problems: []string{}}
	var lastContact int64
	var faults []string // the Problems that are not only a drain
	for _, n := range nodes {
		node := MachineNode{
			Role:        n.GetRole(),
			Name:        n.GetName(),
			Destination: n.GetDestination(),
			State:       StateUp,
			Locked:      n.GetLocked(),
			Witness:     l.isWitness(n),
			Edge:        n.GetEdge(),
			Problem:     n.GetProblem(),
		}
		if n.GetRole() == string(pki.Balancer) || m.Address == "" {
			m.Address = n.GetAddress()
		}
		m.Version = cmp.Or(m.Version, n.GetVersion())
		lastContact = max(lastContact, n.GetLastContactMs())

		problem := ""
		switch {
		case isDown(n):
			node.State = StateDown
			problem = l.called(n) + " is down"
		case !isUp(n):
			node.State = StateUnknown
		case l.isLockedOut(n):
			problem = l.called(n) + " is locked"
		case n.GetProblem() != "":
			problem = l.called(n) + ": " + n.GetProblem()
		}
		if problem != "" {
			m.Problems = append(m.Problems, problem)
			m.causes = append(m.causes, l.causeOf(n, problem)...)
		}
		if isOnlyDrained := l.isDrained(n) && roster.FaultOf(n) == ""; problem != "" && !isOnlyDrained {
			faults = append(faults, problem)
		}
		m.Nodes = append(m.Nodes, node)
	}
	if l.whole[name] {
		if cause := l.wholeMachineProblem(name, nodes); cause != "" {
			m.Problems = []string{cause}
			m.causes = []admin.Problem{{Text: cause}}
		} else if slices.Contains(l.GetDrained(), name) {
			m.Problems = append([]string{name + " is " + roster.DrainedProblem(name, "")}, faults...)
		}
	}

	switch {
	case slices.ContainsFunc(nodes, isUp):
		if len(m.Problems) > 0 {
			m.State = StateDegraded
			m.Paused = slices.ContainsFunc(nodes, l.isPaused) && !slices.ContainsFunc(nodes, l.hasFault)
		}
	case slices.ContainsFunc(nodes, isDown):
		m.State = StateDown
		m.LastContact = timeOfMS(lastContact)
		m.Problems = []string{}
	default:
		m.State = StateUnknown
	}
	return m
}

// wholeMachineProblem returns the cause of all problems of a machine of "onelease up", if that is
// its membership, its connection or its disk.
func (l nodeList) wholeMachineProblem(name string, nodes []*nodepb.Node) string {
	at := slices.IndexFunc(nodes, func(n *nodepb.Node) bool { return n.GetRole() == string(pki.Balancer) })
	switch {
	case at < 0 && l.hasStates():
		return name + " is running, but is not a member yet: see its own status"
	case at < 0:
	case isDown(nodes[at]):
		return fmt.Sprintf("%s is running, but %s cannot reach it at %s: check that address, and that the port is open", name, l.GetSource(), nodes[at].GetAddress())
	case nodes[at].GetProblem() != "":
		return name + ": " + nodes[at].GetProblem()
	}
	return ""
}

// siteName returns the name by which the operator knows a Destination.
func (l nodeList) siteName(destination string) string {
	for _, d := range l.GetDestinations() {
		if d.GetName() == destination && d.GetSite() != "" {
			return d.GetSite()
		}
	}
	return destination
}

// called names a node in a sentence.
func (l nodeList) called(n *nodepb.Node) string {
	if machine := l.machineOf(n); l.whole[machine] {
		switch pki.Role(n.GetRole()) {
		case pki.Frontend:
			return "router " + n.GetName()
		case pki.Backend:
			return fmt.Sprintf("site %s on %s", l.siteName(n.GetDestination()), machine)
		}
		return machine
	}
	if n.GetDestination() != "" && len(l.GetDestinations()) > 1 {
		return fmt.Sprintf("backend %s of %s", n.GetName(), n.GetDestination())
	}
	return n.GetRole() + " " + n.GetName()
}

// rolesText describes a machine's nodes, as in "leader, frontend, 2 backends".
func (l nodeList) rolesText(nodes []*nodepb.Node) string {
	var parts []string
	counts := map[string]int{}
	for _, n := range nodes {
		switch counts[n.GetRole()]++; {
		case n.GetRole() != string(pki.Balancer):
		case n.GetName() == l.GetLeader():
			parts = append(parts, "leader")
		case l.isWitness(n):
			parts = append(parts, "witness")
		case n.GetVoter():
			parts = append(parts, "balancer")
		default:
			parts = append(parts, "non-voting balancer")
		}
	}
	for _, role := range []string{string(pki.Frontend), string(pki.Backend)} {
		if counts[role] > 0 {
			parts = append(parts, strings.TrimPrefix(quantity.Of(counts[role], role), "1 "))
		}
	}
	return strings.Join(parts, ", ")
}

func (l nodeList) destination(d *nodepb.Destination) DestinationOverview {
	v := DestinationOverview{
		Name:        d.GetName(),
		Site:        d.GetSite(),
		Address:     cmp.Or(d.GetPrivateAddress(), d.GetAddress()),
		State:       StateUp,
		Unreachable: l.whyDown(d),
		Owner:       d.GetOwner(),
		Leases:      d.GetLeases(),
		Expires:     timeOfMS(1000 * d.GetExpires()),
		b32:         d.GetAddress(),
	}
	for _, n := range l.GetNodes() {
		if n.GetDestination() == d.GetName() {
			v.Backends++
			if works(n) {
				v.BackendsUp++
			}
		}
	}
	switch {
	case l.retired[d.GetName()]:
		v.State = StateRetired
		v.Unreachable = ""
		v.Expires = nil
	case v.Unreachable != "":
		v.State = StateDown
		v.Paused = d.GetPaused()
	case l.GetDistantLeader() != "":
		v.State, v.Expires = StateUnknown, nil // this copy of the state is outdated
	case l.GetLeader() == "" && roster.NeedsMajority(l.NodeList, d):
		v.State = StateUnknown
		v.Expires = nil // its permit ends long before
	case !l.hasStates(): // even after its expiry, since this machine may only be cut off
		v.State = StateUnknown
	}
	return v
}

// writingVoters returns the number of voters that can help to commit.
func (l nodeList) writingVoters() int { return len(l.ableVoters()) }

// MarkSelf marks the machine with the given name as the one that reports the status.
func (o *Overview) MarkSelf(name string) {
	o.facts.Self = name
	for i := range o.Machines {
		o.Machines[i].Self = o.Machines[i].Name == name
	}
}

// votersText returns a text such as "2 of 3 voters are up".
func (l nodeList) votersText(voters int) string {
	up := l.writingVoters()
	text := fmt.Sprintf("%d of %s %s up", up, quantity.Of(voters, "voter"), plural(up, "is", "are"))
	if slices.ContainsFunc(l.balancers, (*nodepb.Node).GetCannotWrite) {
		text += " and can write"
	}
	return text
}

// tolerance returns Overview.Tolerates and Overview.Limit, if all voters reach each other.
func (l nodeList) tolerance(voters int) (tolerates int, limit string) {
	tolerates = l.writingVoters() - (voters/2 + 1)
	limit = l.votersText(voters)
	if voters == 1 && len(l.balancers) > 1 {
		limit = fmt.Sprintf("only %s votes, so the cluster depends on that machine", l.GetLeader())
		if waiting := l.machinesWith((*nodepb.Node).GetAwaitsVote); len(waiting) == 1 {
			limit += "; " + waiting[0] + " will vote once a third machine has joined"
		}
	}
	needOne := func(what string, match func(*nodepb.Node) bool) {
		if count := len(l.machinesWith(func(n *nodepb.Node) bool { return works(n) && match(n) })); count-1 < tolerates {
			tolerates = count - 1
			limit = fmt.Sprintf("%s %s %s", quantity.Of(count, "machine"), plural(count, "has", "have"), what)
		}
	}
	needOne("an unlocked voter", (*nodepb.Node).GetVoter)
	if len(roster.OfRole(l.NodeList, pki.Frontend)) > 0 { // otherwise the backends have access files
		needOne("a working router", (*nodepb.Node).GetServes)
		needOne("a working publisher", (*nodepb.Node).GetPublishes)
	}
	for _, d := range l.served() {
		what := "a working backend"
		if len(l.GetDestinations()) > 1 {
			what += " of " + l.siteName(d.GetName())
		}
		needOne(what, func(n *nodepb.Node) bool { return n.GetDestination() == d.GetName() })
	}
	return max(tolerates, 0), limit
}

// fragileUntil returns when the last LeaseSet expires that one more loss could leave without a working lease.
func (l nodeList) fragileUntil() time.Time {
	var until int64
	for _, d := range l.served() {
		until = max(until, d.GetLeaseHistory().GetFragileUntil())
		for _, r := range d.GetLeaseHistory().GetRouters() {
			if r.GetAbsent() {
				until = max(until, r.GetListedUntil())
			}
		}
	}
	return time.Unix(until, 0).UTC()
}

// isWitness reports whether a node only votes: a balancer without keys, beside machines that have them.
func (l nodeList) isWitness(n *nodepb.Node) bool {
	if !n.GetLocked() || l.whole[n.GetName()] {
		return false
	}
	signing := l.machinesWith(func(b *nodepb.Node) bool { return l.whole[b.GetName()] && b.GetVoter() && !b.GetLocked() })
	return len(signing) >= 2
}

// isLockedOut reports whether a balancer lacks keys that it should have.
func (l nodeList) isLockedOut(n *nodepb.Node) bool { return n.GetLocked() && !l.isWitness(n) }

// Tolerance describes what the cluster tolerates, as in "1 more failure: 3 of 3 voters are up", followed by the
// exceptions. It returns "" if that is unknown.
func (o *Overview) Tolerance() string {
	if o == nil || o.Tolerates == nil {
		return ""
	}
	text := "no further failure: " + o.Limit
	if n := max(*o.Tolerates, o.ToleratesLater); n > 0 {
		text = quantity.Of(n, "more failure") + ": " + o.Limit
	}
	if dependencies := o.Dependencies(); dependencies != "" {
		text += "; " + dependencies
	}
	if o.RebootAfter != nil {
		text += "; " + o.rebootAdvice()
	}
	return text
}

// rebootAdvice describes o.RebootAfter.
func (o *Overview) rebootAdvice() string {
	left := o.RebootAfter.Sub(cmp.Or(o.at, time.Now()))
	minutes := max(1, int(math.Ceil(left.Minutes())))
	return "wait " + quantity.Of(minutes, "minute") + " before a planned reboot"
}

func plural(n int, one, other string) string {
	if n == 1 {
		return one
	}
	return other
}
