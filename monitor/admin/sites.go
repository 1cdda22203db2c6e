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
	if part.Cluster != nil {
		s.Cluster = part.Cluster
	}

	s.routers = append(s.routers, part.routers...)
	s.links = append(s.links, part.links...)

	var site localSite
	if len(part.sites) > 0 {
		site = part.sites[0]
		site.label = name
		site.reach = part.reach
		site.data = part.data
		s.sites = append(s.sites, site)
	}
	for _, note := range part.notes {
		note.Site = site.name
		s.notes = append(s.notes, note)
	}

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
		c.site = site.name
		s.Checks = append(s.Checks, c)
	}
}

// siteLabelled returns the name of the site whose metrics have that label.
func (s *Snapshot) siteLabelled(label string) string {
	for _, site := range s.sites {
		if site.label == label {
			return site.name
		}
	}
	return label
}

// OfSite returns a copy of r that contains only the checks that JoinSite added for the named site.
// Its readiness is computed from those checks. It has no Verdict, since that covers all sites.
func (r Report) OfSite(name string) Report {
	all := r.Checks
	r.Checks = nil
	r.Verdict = nil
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

// historyLocked returns the history of a site of s, or nil if there is no such site. The site without a label
// shares the node's history.
func (o *Watcher) historyLocked(s *Snapshot, site string) *history {
	if site == "" || site == s.siteLabelled("") {
		return o.history
	}
	return o.sites[site]
}
