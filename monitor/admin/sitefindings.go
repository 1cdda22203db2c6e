package admin

import "slices"

// This file decides whether the visitors of each site are served.

const pauseClause = "paused for a release or a backup"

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
			j.refine(&site)
		}
		j.sites = append(j.sites, site)
	}

	for _, site := range others {
		isRemoved := slices.ContainsFunc(j.unexplained, func(f failure) bool { return f.kind == "removed" && f.site == site.Name })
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
	isRequired := requiredBy(site)
	stopsAll := func(f failure) bool { return isRequired(f) && !f.IsService() }
	isWorkingService := func(c Check) bool { return c.site == site && c.IsService() && c.OK }

	hasFailed := slices.ContainsFunc(j.unexplained, isRequired)
	switch {
	case !hasFailed && slices.ContainsFunc(j.paused, isRequired):
		return SitePaused
	case !hasFailed:
		return SiteServing
	case !slices.ContainsFunc(j.unexplained, stopsAll) && slices.ContainsFunc(j.snapshot.Checks, isWorkingService):
		return SitePartial
	}
	return SiteDown
}

// refine corrects the cluster's view of a site by the check "reachable", which is newer. Without a majority that check
// says nothing about the other machines.
func (j *judgement) refine(site *Site) {
	i := slices.IndexFunc(j.snapshot.Checks, func(c Check) bool { return c.site == site.Name && kindOf(c.Name) == "reachable" })
	isBlind := j.cluster.Leader == "" && site.State == SiteUnknown
	if i < 0 || isBlind {
		return
	}

	switch reachable := j.snapshot.Checks[i]; {
	case reachable.Paused:
		site.State = SitePaused
		site.Reason = reachable.Text
	case !reachable.OK:
		site.State = SiteDown
		site.Reason = reachable.Text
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
		j.findOutage(site, failures)
	case site.State == SitePartial:
		j.add(findingOf(partialOutage, site.Name, failures))
	case len(failures) > 0:
		j.findLocalFailure(site, failures)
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
func (j *judgement) findOutage(site Site, failures []failure) {
	f := finding{kind: outage, site: site.Name, clause: shorten(site.Reason), details: []string{site.Reason}, vagueness: len(causeChecks)}
	if len(failures) > 0 {
		local := findingOf(outage, site.Name, failures)
		f.details = append(f.details, local.details...)

		failsEverywhere := site.HasNoBackend && slices.ContainsFunc(failures, ofKinds("service"))
		if site.Reason == "" || failsEverywhere {
			f.clause = local.clause
			f.vagueness = local.vagueness
		}
	}
	j.add(f)

	j.take(ofKinds("destinations"))
	j.take(func(f failure) bool {
		return f.site == site.Name && (f.kind == "destination" || slices.Contains(outageChecks, f.kind))
	})
}

func (j *judgement) findLocalFailure(site Site, failures []failure) {
	f := findingOf(localFailure, site.Name, failures)
	f.clause = "this machine is not ready"
	if i := slices.IndexFunc(failures, ofKinds("service")); i >= 0 {
		f.clause = "service " + failures[i].subject + " fails on this machine"
	}
	if site.State == SiteServing && j.cluster.Leader != "" {
		f.details = append(f.details, "Other machines serve the visitors.")
	}
	j.add(f)
}
