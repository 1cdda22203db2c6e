package admin

import (
	"cmp"
	"slices"
	"strings"

	"github.com/onelease/onelease/i2p/leaseplan"
)

// This file decides whether the visitors of each site are served.

const (
	pauseClause    = "paused for a release or a backup"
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

		if j.snapshot.Cluster == nil {
			site.State = j.stateAlone(site.Name)
		} else {
			j.refine(&site, local.reach)
		}
		j.sites = append(j.sites, site)
	}

	for _, site := range others {
		isRemoved := slices.ContainsFunc(j.unexplained, func(f failure) bool { return f.kind == "removed" && f.site == site.Name })
		if site.State == SiteDown && IsUnconfirmed(site.Reason) {
			site.State = SiteStarting
		}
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
	isExplained := reach.State != "" && (reachable.OK || reachable.Text == reach.Explains)
	switch {
	case isExplained:
		site.State = reach.State
		site.hasRecovered = reach.HasRecovered
	case IsUnconfirmed(site.Reason):
		site.State = SiteStarting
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
	case !reachable.OK:
		site.State = SiteDown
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
		reason := site.Reason
		if i := slices.IndexFunc(j.paused, requiredBy(site.Name)); i >= 0 {
			reason = j.paused[i].Text
		}
		j.add(finding{kind: pause, site: site.Name, clause: pauseClause, details: []string{reason}})
	}
}

// findOutage prefers the cluster's reason, because this machine's own failures need not be the cause.
func (j *judgement) findOutage(kind findingKind, site Site, failures []failure) {
	f := finding{kind: kind, site: site.Name, clause: shorten(site.Reason), details: []string{site.Reason}, vagueness: len(causeChecks)}
	f.cause = gist(f.clause)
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

	if site.State == SiteServing && !site.hasRecovered && j.cluster.Leader != "" {
		for i := range all {
			all[i].details = append(all[i].details, "Other machines serve the visitors.")
		}
	}
	return all
}

// gist returns a reason without its times and counts, which change while the cause stays the same.
func gist(reason string) string {
	words := slices.DeleteFunc(strings.Fields(reason), func(word string) bool { return strings.ContainsAny(word, "0123456789") })
	return strings.Join(words, " ")
}
