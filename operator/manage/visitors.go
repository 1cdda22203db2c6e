package manage

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/cluster/visitorpb"
	"github.com/onelease/onelease/cluster/visitors"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/admission"
	"github.com/onelease/onelease/i2p/streaming"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/upprocess"
)

// Visitors lists the visitors of the sites that a request concerns, after it has blocked or unblocked any.
func (t Target) Visitors(ctx context.Context, r backendprocess.VisitorRequest) ([]backendprocess.SiteVisitors, error) {
	node, isCluster, err := t.findCluster()
	if err != nil {
		return nil, err
	}
	asksOwnBackend := node.Role == string(pki.Backend) && len(t.Balancers) == 0 // its certificate cannot command
	if isCluster && !asksOwnBackend {
		return t.surveyCluster(ctx, r, node.FirstSite)
	}

	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()
	sites, err := backendprocess.AskVisitors(ctx, t.Socket(), r)
	return sites, t.explainStopped(err)
}

// siteOf returns the name that onelease up has for a Destination. firstSite is as in nodedir.Info.
func siteOf(destination, firstSite string) string {
	if destination == controlplane.FirstDestination {
		return cmp.Or(firstSite, upprocess.MainSite)
	}
	return destination
}

// surveyCluster sends a request to a cluster's leader, for each site that it concerns. firstSite is
// the name that onelease up has for the first Destination, if it is not the main site.
func (t Target) surveyCluster(ctx context.Context, r backendprocess.VisitorRequest, firstSite string) (all []backendprocess.SiteVisitors, err error) {
	err = t.Command(ctx, func(ctx context.Context, leader *controlplane.Conn) error {
		list, err := leader.Nodes().List(ctx, &nodepb.ListRequest{})
		if err != nil {
			return err
		}
		var known, destinations, sites []string
		for _, d := range list.GetDestinations() {
			site := siteOf(d.GetName(), firstSite)
			known = append(known, site)
			if slices.Contains([]string{"", site, d.GetName(), d.GetAddress()}, r.Site) {
				destinations = append(destinations, d.GetName())
				sites = append(sites, site)
			}
		}
		if len(sites) == 0 {
			return fmt.Errorf("no such site, %.80q: the sites are %s", r.Site, strings.Join(known, ", "))
		}
		if err := r.CheckSites(sites); err != nil {
			return err
		}
		all = make([]backendprocess.SiteVisitors, len(sites))
		var group errgroup.Group // concurrently, since each waits for the same silent machines
		for i, destination := range destinations {
			group.Go(func() (err error) {
				all[i], err = survey(ctx, leader, r, list, destination)
				all[i].Site = sites[i]
				return err
			})
		}
		return group.Wait()
	})
	return all, err
}

// survey returns the visitors of one Destination, from all of its backends.
func survey(ctx context.Context, leader *controlplane.Conn, r backendprocess.VisitorRequest, list *nodepb.NodeList, destination string) (backendprocess.SiteVisitors, error) {
	request := &visitorpb.SurveyRequest{Destination: destination, Limit: uint32(r.Top)}
	if r.Changes() {
		request.Change = &visitorpb.Change{
			Visitor: r.Visitor[:],
			Unblock: r.Unblock,
			Seconds: uint32(r.For / time.Second),
		}
	}
	var down []string
	for _, n := range roster.OfRole(list, pki.Backend) {
		switch {
		case n.GetDestination() != destination:
		case n.GetState() == nodepb.Node_STATE_DOWN:
			down = append(down, n.GetName())
		default:
			request.Backends = append(request.Backends, n.GetName())
		}
	}
	reply, err := leader.Visitors().Survey(ctx, request)
	if err != nil {
		return backendprocess.SiteVisitors{}, err
	}
	sums := map[i2p.Hash]streaming.Usage{}
	backends := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(reply.GetReports())) {
		for _, u := range visitors.DecodeUsage(reply.GetReports()[name]) {
			u.Add(sums[u.Peer])
			sums[u.Peer] = u
			backends[u.Peer.Base32()] = append(backends[u.Peer.Base32()], name)
		}
	}
	site := backendprocess.ListVisitors("", streaming.Busiest(slices.Collect(maps.Values(sums)), r.Top), visitors.DecodeBlocks(reply.GetBlocks()))
	for i, u := range site.Busiest {
		site.Busiest[i].Backends = backends[u.Visitor]
	}
	reported := func(name string) bool { return reply.GetReports()[name] != nil }
	site.Down = slices.DeleteFunc(down, reported)
	site.Silent = slices.DeleteFunc(request.Backends, reported)
	return site, nil
}

// StandIns returns the addresses by which a proxy's target may know a visitor.
func StandIns(visitor string) []string {
	hash, _ := i2p.ParseBase32(visitor) // a backend has written it
	return []string{admission.LocalStandIn(hash, netip.Addr{}).String(), admission.StandIn(hash).String()}
}

// FindVisitor returns the only recent or blocked visitor that has the address as one of its StandIns. The site may be empty.
func (t Target) FindVisitor(ctx context.Context, site string, ip netip.Addr) (string, error) {
	sites, err := t.Visitors(ctx, backendprocess.VisitorRequest{Site: site, Top: visitors.MaxListed})
	if err != nil {
		return "", err
	}

	var found []string
	for _, site := range sites {
		for _, u := range site.Busiest {
			found = append(found, u.Visitor)
		}
		for _, b := range site.Blocked {
			found = append(found, b.Visitor)
		}
	}
	found = slices.DeleteFunc(found, func(visitor string) bool { return !slices.Contains(StandIns(visitor), ip.String()) })
	slices.Sort(found)
	found = slices.Compact(found)

	switch len(found) {
	case 0:
		return "", fmt.Errorf("no recent or blocked visitor has the address %v: see \"onelease visitors\"", ip)
	case 1:
		return found[0], nil
	}
	return "", fmt.Errorf("several visitors have the address %v: name one of %s", ip, strings.Join(found, ", "))
}
