package admin

import (
	"cmp"
	"slices"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/i2p/leaseplan"
)

// This file decides whether the visitors of each site are served.

const (
	notReadyClause = "this machine is not ready"
	startingDetail = "Visitors may reach the site already. This usually takes less than a minute."
)

// listSites lists the node's own sites, and then those that only other machines serve.
func (j *judgement) listSites() {
	others := slices.Clone(j.cluster.Sites)
	for _, local := range j.snapshot.sites {
		site := Site{Address: local.address, State: SiteUnknown}
		if i := slices.IndexFunc(others, func(s Site) bool { return s.Address == local.address }); i >= 0 {
			site = others[i]
			others = slices.Delete(others, i, i+1)
		}
		site.Name = local.name
		j.addLocalData(&site, local.reach.Data, local.data)

		if j.snapshot.Cluster == nil {
			site.State = j.stateAlone(site.Name)
		} else {
			j.refine(&site, local.reach)
			j.applyOwnServices(&site)
			applyHandover(&site)
			j.applyMajority(&site)
		}
		j.sites = append(j.sites, site)
	}

	for _, site := range others {
		isRemoved := slices.ContainsFunc(j.unexplained, func(f failure) bool { return f.kind == "removed" && f.site == site.Name })
		if site.State == SiteDown && site.Cause == controlpb.Cause_CAUSE_UNCONFIRMED {
			site.State = SiteStarting
		}
		j.addLocalData(&site, nil, nil)
		applyHandover(&site)
		j.applyMajority(&site)
		if !isRemoved {
			j.sites = append(j.sites, site)
		}
	}
}

func requiredBy(site string) func(failure) bool {
	return func(f failure) bool { return f.site == site && !f.Advisory }
}

// stateAlone returns the state of a site that no other machine serves.
func (j *judgement) stateAlone(site string) SiteState {
	isRequired := func(f failure) bool { return requiredBy(site)(f) && !f.isUnconfirmed() }
	isUnconfirmed := func(f failure) bool { return f.site == site && f.isUnconfirmed() }
	stopsAll := func(f failure) bool { return isRequired(f) && !f.IsService() }
	isWorkingService := func(c Check) bool { return c.site == site && c.IsService() && c.OK }

	hasFailed := slices.ContainsFunc(j.unexplained, isRequired)
	switch {
	case !hasFailed && slices.ContainsFunc(j.paused, isRequired):
		return SitePaused
	case !hasFailed && slices.ContainsFunc(j.unexplained, isUnconfirmed):
		return SiteStarting
	case !hasFailed:
		return SiteServing
	case !slices.ContainsFunc(j.unexplained, stopsAll) && slices.ContainsFunc(j.snapshot.Checks, isWorkingService):
		return SitePartial
	}
	return SiteDown
}

// refine corrects the cluster's view of a site by what this machine has heard from the leader, which is newer.
func (j *judgement) refine(site *Site, reach Reach) {
	j.applyReachable(site)
	if site.State != SiteDown {
		return
	}

	// The cluster's list may still have a reason that the leader has withdrawn or replaced.
	reachable, _ := j.reachable(site.Name)
	isExplained := reach.State != "" && (reachable.OK || reachable.Cause == reach.Explains)
	switch {
	case isExplained:
		site.State = reach.State
		site.hasRecovered = reach.HasRecovered
	case site.Cause == controlpb.Cause_CAUSE_UNCONFIRMED:
		site.State = SiteStarting
	}
}

// servesAlone reports whether no other machine gets the site's visitors.
func (j *judgement) servesAlone(site Site) bool {
	return site.NeedsPermit && site.Owner == j.cluster.Self
}

// applyOwnServices does not wait for the leader to notice that the services of the only serving machine have stopped.
func (j *judgement) applyOwnServices(site *Site) {
	isService := func(f failure) bool { return f.site == site.Name && f.IsService() }
	hasStopped := slices.ContainsFunc(j.unexplained, isService) || slices.ContainsFunc(j.paused, isService)
	if site.State != SiteServing || !j.servesAlone(*site) || !hasStopped {
		return
	}

	site.State = j.stateAlone(site.Name)
	site.hasRecovered = false
	if site.State == SiteDown && site.Data.GetMove() != nil { // a move stops them before the leader knows
		site.Cause = controlpb.Cause_CAUSE_NO_PERMIT
	}
}

func (j *judgement) reachable(site string) (c Check, found bool) {
	i := slices.IndexFunc(j.snapshot.Checks, func(c Check) bool { return c.site == site && kindOf(c.Name) == "reachable" })
	if i < 0 {
		return c, false
	}
	return j.snapshot.Checks[i], true
}

// applyReachable applies the check "reachable". Without a majority that check says nothing about the other machines.
func (j *judgement) applyReachable(site *Site) {
	reachable, found := j.reachable(site.Name)
	isBlind := j.cluster.Leader == "" && site.State == SiteUnknown
	if !found || isBlind {
		return
	}

	switch {
	case reachable.Paused:
		site.State = SitePaused
		site.Reason = reachable.Text
		site.Cause = reachable.Cause
	case !reachable.OK:
		site.State = SiteDown
		site.Cause = reachable.Cause
		if reachable.Text != site.LeaderReason {
			site.Reason = reachable.Text
		}
	case site.State == SiteUnknown && !slices.ContainsFunc(j.unexplained, requiredBy(site.Name)):
		site.State = SiteServing
	}
}

func (j *judgement) findSite(site Site) {
	if !site.Expired.IsZero() && site.State == SiteUnknown {
		j.add(finding{kind: expiry, site: site.Name, clause: "the last LeaseSet that this machine knows has expired", since: site.Expired})
	}

	if site.awaitsMajority {
		const clause = "not served until a majority returns, unless this machine is only cut off"
		j.add(finding{kind: expiry, site: site.Name, clause: clause})
	}
	if move := site.Data.GetMove(); move != nil && site.State == SiteServing {
		const detail = "The data is being copied. Visitors will wait only for the last changes."
		j.add(finding{kind: moving, site: site.Name, subject: move.GetTo(), clause: "moving" + describeRoute(move), details: []string{detail}})
	}
	if isHandover(site) {
		j.takeConsequences(site)
		j.take(func(f failure) bool { return f.site == site.Name && slices.Contains(handoverChecks, f.kind) })
	}

	failures := j.take(requiredBy(site.Name))
	switch {
	case site.State == SiteDown:
		j.findOutage(outage, site, failures)
	case site.State == SitePartial:
		j.findOutage(partialOutage, site, failures)
	case site.State == SiteStarting:
		j.add(finding{kind: starting, site: site.Name, clause: leaseplan.ErrPending.Error(), details: []string{startingDetail}})
		j.findBesideReachable(site, failures)
	case site.hasRecovered:
		j.add(finding{kind: recovery, site: site.Name, clause: "a service has only just recovered", details: []string{site.Reason}})
		j.findBesideReachable(site, slices.DeleteFunc(failures, ofKinds("takeover")))
	case site.State == SiteServing && site.Reason != "":
		j.findBesideReachable(site, failures)
	default:
		j.findings = append(j.findings, j.localFailures(site, failures)...)
	}

	if site.State == SitePaused {
		cause, reason := site.Cause, site.Reason
		if i := slices.IndexFunc(j.paused, requiredBy(site.Name)); i >= 0 && !isHandover(site) {
			cause = j.paused[i].Cause
			reason = j.paused[i].Text
		}
		j.add(pauseOf(site, cause, reason))
	}
}

// isHandover reports whether a site is paused while its data passes to another machine, or to its replicas.
func isHandover(site Site) bool {
	causes := []controlpb.Cause{controlpb.Cause_CAUSE_MOVE, controlpb.Cause_CAUSE_TAKEOVER, controlpb.Cause_CAUSE_FIRST_COPY}
	return site.State == SitePaused && slices.Contains(causes, site.Cause)
}

// findOutage prefers the cluster's reason, because this machine's own failures need not be the cause.
func (j *judgement) findOutage(kind findingKind, site Site, failures []failure) {
	f := finding{kind: kind, site: site.Name, clause: shorten(site.Reason), details: []string{site.Reason}, vagueness: len(causeChecks)}
	f.cause = site.Cause.String()
	if len(failures) > 0 {
		local := findingOf(kind, site.Name, failures)
		f.details = append(f.details, slices.DeleteFunc(local.details, func(d string) bool { return d == site.LeaderReason })...)

		failsEverywhere := (site.HasNoBackend || j.isExplainedByServices(site)) && slices.ContainsFunc(failures, ofKinds("service"))
		if site.Reason == "" || failsEverywhere {
			f.clause = local.clause
			f.cause = local.cause
			f.vagueness = local.vagueness
		}
	}
	f.details = slices.DeleteFunc(f.details, func(d string) bool { return d == "" })
	j.add(f)

	j.hidden = append(j.hidden, j.localFailures(site, failures)...)
	j.takeConsequences(site)
}

// isExplainedByServices reports whether the site's Reach says that its services keep visitors from being served.
func (j *judgement) isExplainedByServices(site Site) bool {
	return slices.ContainsFunc(j.snapshot.sites, func(s localSite) bool { return s.name == site.Name && s.reach.State == site.State })
}

// findBesideReachable is for a site that counts as unreachable, although its visitors may be served.
func (j *judgement) findBesideReachable(site Site, failures []failure) {
	j.findings = append(j.findings, j.localFailures(site, slices.DeleteFunc(failures, ofKinds("reachable")))...)
	j.takeConsequences(site)
}

// takeConsequences takes the warnings that appear whenever a site counts as unreachable.
func (j *judgement) takeConsequences(site Site) {
	j.take(ofKinds("destinations"))
	j.take(func(f failure) bool {
		return f.site == site.Name && (f.kind == "destination" || slices.Contains(outageChecks, f.kind))
	})
}

// localFailures returns a finding for each service that fails on this machine, or else one for the other failures.
func (j *judgement) localFailures(site Site, failures []failure) (all []finding) {
	for _, service := range failures {
		if service.kind != "service" {
			continue
		}
		f := findingOf(localFailure, site.Name, []failure{service})
		f.subject = service.Name
		f.clause = "service " + service.subject + " fails on this machine"
		f.since = *cmp.Or(service.Since, &f.since)
		all = append(all, f)
	}
	if len(all) == 0 && len(failures) > 0 {
		f := findingOf(localFailure, site.Name, failures)
		f.clause = notReadyClause
		all = append(all, f)
	}

	if site.State == SiteServing && !site.hasRecovered && j.cluster.Leader != "" && !j.servesAlone(site) {
		for i := range all {
			all[i].details = append(all[i].details, "Other machines serve the visitors.")
		}
	}
	return all
}
