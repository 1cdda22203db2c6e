package admin

import (
	"strings"
	"time"
)

// siteLabel is the label that JoinSite adds to metrics.
const siteLabel = "site"

// JoinSite adds the checks and metrics of one of a node's Destinations. The checks are renamed to
// "NAME/check", the metrics are labelled with "site", and the site has its own onelease_ready
// metric and history. If name is empty, the checks and metrics are added unchanged.
func (s *Snapshot) JoinSite(name string, part *Snapshot) {
	s.joinChosen(name, part)
	s.RoundTrips.Add(part.RoundTrips)
	samples := part.samples
	if name != "" {
		samples = append([]sample{part.readiness()}, samples...)
	}
	for _, m := range samples {
		m.site = name
		s.samples = append(s.samples, m)
	}
	for _, c := range part.Checks {
		if name != "" {
			c.Name = name + "/" + c.Name
		}
		s.Checks = append(s.Checks, c)
	}
}

// OfSite returns a copy of r that contains only the checks that JoinSite added for the named site.
// Its readiness is computed from those checks.
func (r Report) OfSite(name string) Report {
	all := r.Checks
	r.Checks = nil
	r.Ready = true
	r.NotReadySince = nil
	for _, c := range all {
		site, check, named := strings.Cut(c.Name, "/")
		if !named {
			site, check = "", c.Name
		}
		if site != name {
			continue
		}
		c.Name = check
		r.Checks = append(r.Checks, c)
		if c.OK || c.Advisory {
			continue
		}
		r.Ready = false
		if r.NotReadySince == nil || (c.Since != nil && c.Since.Before(*r.NotReadySince)) {
			r.NotReadySince = c.Since
		}
	}
	return r
}

// recordLocked adds samples to the history of their site, and deletes the histories of removed
// sites.
func (o *Watcher) recordLocked(now time.Time, samples []sample) {
	bySite := map[string][]sample{}
	for _, m := range samples {
		bySite[m.site] = append(bySite[m.site], m)
	}
	o.history.add(now, bySite[""])
	delete(bySite, "")
	before := o.sites
	o.sites = map[string]*history{}
	for name, samples := range bySite {
		o.sites[name] = before[name]
		if before[name] == nil {
			o.sites[name] = newHistory(now)
		}
		o.sites[name].add(now, samples)
	}
}

// historyLocked returns the history of a site. If there is no such site, it returns the node's
// history.
func (o *Watcher) historyLocked(site string) *history {
	if h := o.sites[site]; h != nil {
		return h
	}
	return o.history
}
