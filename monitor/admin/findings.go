package admin

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/internal/quantity"
)

// One cause makes many checks fail. This file reduces them to findings: each step of judge takes the checks that its
// finding explains, and the last step reports whatever is left. A failed check is therefore never ignored.

// A findingKind ranks findings, the worst first.
type findingKind int

const (
	noMajority findingKind = iota
	outage
	expiry // of the last known LeaseSet or permit, without a leader
	partialOutage
	unready // the node cannot work, and knows of no others that do its work
	pause
	lostMachine
	moving       // the data is copied to another machine, while visitors are served
	starting     // the netDB has not confirmed a site yet
	localFailure // this machine cannot serve a site
	machineProblem
	recovery // a service serves again, but does not count as healthy yet
	drainedMachine
	lostRouter
	warning
)

// A finding is a fault of one site, machine or router, or of the node.
type finding struct {
	kind    findingKind
	site    string // empty if it concerns all
	subject string // a machine, a router or a check
	clause  string
	details []string
	// cause identifies the reason, if a fault can have several. Each has an event of its own.
	cause string
	// vagueness is the position of its cause in causeChecks.
	vagueness int
	// since is zero until a Watcher sets it, unless the facts say when the fault began.
	since time.Time
}

func (f finding) severity() Severity {
	if f.kind <= unready {
		return Bad
	}
	return Warn
}

// A failure is a failed check, with the parts of its name.
type failure struct {
	Check
	kind, subject string
}

func (f failure) isUnconfirmed() bool { return f.Cause == controlpb.Cause_CAUSE_UNCONFIRMED }

var (
	// causeChecks can explain why a site or node is not ready. The earlier ones make the later ones fail.
	causeChecks = []string{"running", "disk", "service", "drain", "router", "routers", "members", "frontends", "publishers", "reachable"}
	// outageChecks warn whenever their site is down.
	outageChecks = []string{"reachable", "leaseset", "publication", "netdb", "owner", "share", "chosen", "backends"}
	// leaderChecks fail whenever there is no leader.
	leaderChecks = []string{"majority", "leader", "reachable", "owner", "takeover", "share", "signing", "routers", "all-routers", "all-frontends"}
	// handoverChecks may fail on any machine while a site passes from one to another.
	handoverChecks = []string{"service", "takeover", "routers", "all-routers", "serving", "replicas"}
	// machineChecks fail whenever a machine is down or has a problem.
	machineChecks = []string{"machines", "balancers", "backends"}
	// routerChecks fail whenever a router is down.
	routerChecks = []string{"router", "frontends", "all-frontends", "all-routers"}
)

// A judgement holds the findings of one Snapshot.
type judgement struct {
	snapshot *Snapshot
	cluster  Cluster // zero without a cluster
	sites    []Site
	routers  []Router
	findings []finding // the worst first
	hidden   []finding // they hold, but the fault of their site says more

	unexplained []failure
	paused      []failure // they fail only because of a pause
}

func judge(s *Snapshot) *judgement {
	j := &judgement{snapshot: s}
	if s.Cluster != nil {
		j.cluster = *s.Cluster
	}
	j.listFailures()
	j.listSites()
	j.listRouters()

	j.findMajority()
	for _, site := range j.sites {
		j.findSite(site)
	}
	j.findUnready()
	j.findMachines()
	j.findRouters()
	j.findWarnings()

	slices.SortStableFunc(j.findings, func(a, b finding) int { return cmp.Compare(a.kind, b.kind) })
	return j
}

func (j *judgement) listFailures() {
	for _, c := range j.snapshot.Checks {
		if c.OK || c.isRepeated {
			continue
		}

		f := failure{Check: c}
		f.kind, f.subject, _ = strings.Cut(c.Name, " ")
		if site, kind, hasSite := strings.Cut(f.kind, "/"); hasSite {
			f.site = site
			f.kind = kind
		}
		if f.site == "" && len(j.snapshot.sites) == 0 && len(j.cluster.Sites) > 0 {
			f.site = j.balancerSite(f)
		}

		if c.Paused {
			j.paused = append(j.paused, f)
		} else {
			j.unexplained = append(j.unexplained, f)
		}
	}
}

// balancerSite returns the site of a leading balancer's check. Those without a subject are about its first site.
func (j *judgement) balancerSite(f failure) string {
	switch {
	case f.kind == "destination":
		return f.subject
	case slices.Contains(outageChecks, f.kind):
		return j.cluster.Sites[0].Name
	}
	return ""
}

// take removes the matching failures from the unexplained ones, and returns them.
func (j *judgement) take(match func(failure) bool) (taken []failure) {
	j.unexplained = slices.DeleteFunc(j.unexplained, func(f failure) bool {
		if !match(f) {
			return false
		}
		taken = append(taken, f)
		return true
	})
	return taken
}

func ofKinds(kinds ...string) func(failure) bool {
	return func(f failure) bool { return slices.Contains(kinds, f.kind) }
}

func (j *judgement) add(f finding) { j.findings = append(j.findings, f) }

func (j *judgement) has(kind findingKind, site string) bool {
	return slices.ContainsFunc(j.findings, func(f finding) bool { return f.kind == kind && f.site == site })
}

// clause says in a few words that the check fails.
func (f failure) clause() string {
	k, known := lookUpKind(f.kind)
	switch {
	case !known || k.clause == neverFails:
		return "the check “" + f.Name + "” fails"
	case f.subject != "" && k.subjectClause != "":
		return strings.Replace(k.subjectClause, "NAME", f.subject, 1)
	case f.subject != "" && IsRouterKind(f.kind):
		return "router " + f.subject + " has a problem: " + k.clause
	}
	return k.clause
}

func (f failure) vagueness() int {
	if i := slices.Index(causeChecks, f.kind); i >= 0 {
		return i
	}
	return len(causeChecks)
}

// findingOf describes failures by the one that causes the others.
func findingOf(kind findingKind, site string, failures []failure) finding {
	cause := slices.MinFunc(failures, func(a, b failure) int { return cmp.Compare(a.vagueness(), b.vagueness()) })
	f := finding{kind: kind, site: site, clause: cause.clause(), details: []string{cause.Text}, vagueness: cause.vagueness()}
	if slices.Contains([]string{"reachable", "revision", "disk"}, cause.kind) { // these kinds have many different causes
		f.clause = shorten(cause.Text)
	}
	f.cause = cause.kind + " " + cause.subject + " " + cause.Cause.String()

	if cause.kind == "service" {
		f.nameServices(failures)
	}
	return f
}

// nameServices makes all failed services the cause of f.
func (f *finding) nameServices(failures []failure) {
	var names []string
	f.details = nil
	for _, service := range failures {
		if service.kind == "service" {
			names = append(names, service.subject)
			f.details = append(f.details, service.Text)
		}
	}

	f.cause = "services " + strings.Join(names, ", ")
	switch {
	case len(names) > maxNames:
		f.clause = quantity.Of(len(names), "service") + " have a problem"
	case len(names) > 1:
		f.clause = f.cause + " have a problem"
	}
}

func (j *judgement) findMajority() {
	i := slices.IndexFunc(j.unexplained, ofKinds("majority"))
	if i < 0 {
		return
	}

	f := finding{kind: noMajority, clause: "the cluster has no majority", details: j.cluster.Steps}
	if len(f.details) == 0 {
		f.details = []string{j.unexplained[i].Text}
	}
	switch {
	case j.cluster.CutOff:
		f.clause = "this machine is cut off from the others"
	case j.cluster.IsStarting:
		f.kind = starting
		f.clause = "this machine is looking for the leader"
	}
	j.add(f)
	j.take(ofKinds(leaderChecks...))
}

// findUnready reports the required checks that belong to no site.
func (j *judgement) findUnready() {
	failures := j.take(func(f failure) bool { return !f.Advisory })
	if len(failures) == 0 {
		isRequired := func(f failure) bool { return !f.Advisory && f.site == "" }
		if i := slices.IndexFunc(j.paused, isRequired); i >= 0 {
			j.add(pauseOf(Site{}, j.paused[i].Cause, j.paused[i].Text))
		}
		return
	}

	f := findingOf(unready, "", failures)
	isMachine := j.snapshot.Role == RoleUp
	switch {
	case isMachine && len(j.sites) > 0 && j.isAnythingServed():
		f.kind = localFailure
		f.clause = notReadyClause + ": " + f.clause
	case len(failures) == 1 && failures[0].isUnconfirmed():
		f.kind = starting
	case isMachine && j.snapshot.Cluster == nil, slices.ContainsFunc(failures, ofKinds("reachable")):
		f.kind = outage
	default:
		f.clause = either(j.servesVisitors(), "not ready: ", "not working: ") + f.clause
	}
	j.add(f)

	if slices.ContainsFunc(failures, ofKinds("router")) {
		j.take(ofKinds("tunnels"))
	}
}

func (j *judgement) findMachines() {
	before := len(j.findings)
	isExplained := false
	for _, m := range j.cluster.Machines {
		if m.Drained && !m.Down && !m.Unknown {
			isExplained = true
			j.findDrain(m)
		}
		for _, p := range m.Problems {
			isExplained = true
			j.findMachineProblem(m, p)
		}
	}
	if isExplained || slices.ContainsFunc(j.cluster.Routers, func(r Router) bool { return r.Down }) {
		j.take(ofKinds(machineChecks...))
	}
	if slices.ContainsFunc(j.findings[before:], func(f finding) bool { return f.kind == lostMachine }) {
		j.take(func(f failure) bool { return f.subject == "" && slices.Contains(routerChecks, f.kind) })
	}
	if slices.ContainsFunc(j.unexplained, ofKinds("locked")) {
		j.take(ofKinds("machines"))
	}
}

func (j *judgement) findDrain(m Machine) {
	j.add(finding{kind: drainedMachine, subject: m.Name, details: []string{`To return it to service, run "onelease undrain ` + m.Name + `".`}})

	j.take(func(f failure) bool {
		isItsRouter := slices.ContainsFunc(j.cluster.Routers, func(r Router) bool { return r.Name == f.subject && r.Machine == m.Name })
		isOwnRouter := m.Name == j.cluster.Self && f.subject != ""
		return f.kind == "drain" && (isItsRouter || isOwnRouter)
	})
}

func (j *judgement) findMachineProblem(m Machine, p Problem) {
	f := finding{kind: machineProblem, subject: m.Name, clause: "machine " + m.Name + " has a problem", details: []string{p.Text}}
	if m.Down {
		j.add(finding{kind: lostMachine, subject: m.Name, details: f.details, since: m.LastContact})
		return
	}

	if i := slices.IndexFunc(j.sites, func(s Site) bool { return s.Address == p.Address }); p.Address != "" && i >= 0 {
		f.site = j.sites[i].Name
	}
	isReportedHere := m.Name == j.cluster.Self && j.has(localFailure, f.site)
	if f.site != "" && (j.has(outage, f.site) || j.has(partialOutage, f.site) || j.has(recovery, f.site)) {
		j.hidden = append(j.hidden, f)
		return
	}
	if !isReportedHere {
		j.add(f)
	}
}

// listRouters takes the routers from the cluster, or else from the node.
func (j *judgement) listRouters() {
	j.routers = j.cluster.Routers
	if len(j.routers) > 0 || !slices.ContainsFunc(j.unexplained, ofKinds(routerChecks...)) {
		return
	}

	known := j.snapshot.routers
	if j.snapshot.Cluster == nil { // without a leader, the links to other machines say nothing about their routers
		known = slices.Concat(known, j.snapshot.links)
	}
	for _, router := range known { // each site lists them
		i := slices.IndexFunc(j.routers, func(r Router) bool { return r.Name == router.Name })
		if i < 0 {
			j.routers = append(j.routers, router)
		} else if router.Down {
			j.routers[i].Down = true
		}
	}
}

func (j *judgement) findRouters() {
	for _, r := range j.routers {
		if !r.Down {
			continue
		}
		own := j.take(func(f failure) bool {
			return f.subject == r.Name && (IsRouterKind(f.kind) || ofKinds("router", "serving", "drain")(f))
		})
		general := j.take(func(f failure) bool { return f.subject == "" && slices.Contains(routerChecks, f.kind) })
		if slices.ContainsFunc(j.cluster.Machines, func(m Machine) bool { return m.Name == r.Machine && m.Down }) {
			continue
		}

		reason := r.Reason
		if failures := slices.Concat(own, general); len(failures) > 0 {
			reason = cmp.Or(reason, failures[0].Text)
		}
		j.add(finding{kind: lostRouter, subject: r.Name, details: []string{reason}})
	}
}

func (j *judgement) findWarnings() {
	for _, f := range j.unexplained {
		w := finding{kind: warning, site: f.site, subject: f.kind + " " + f.subject, clause: j.nameSubject(f), cause: f.kind, details: []string{f.Text}}
		if f.subject != "" && IsRouterKind(f.kind) { // its first check causes the others
			w.subject = "router " + f.subject
		}
		if !slices.ContainsFunc(j.findings, func(other finding) bool { return other.key() == w.key() }) {
			j.add(w)
		}
	}
	j.unexplained = nil
}

// nameSubject returns the clause of f without a leading pronoun, since a warning stands alone.
func (j *judgement) nameSubject(f failure) string {
	subject := either(j.snapshot.Role == RoleUp, "this machine", "this node")
	if f.kind == "running" {
		subject = "the site"
	}

	switch first, rest, _ := strings.Cut(f.clause(), " "); first {
	case "it":
		return subject + " " + rest
	case "its":
		return subject + "'s " + rest
	}
	return f.clause()
}
