package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/cluster/revoke"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/operator/webconsole"
)

// A Tunnel identifies an inbound tunnel, as a lease does.
type Tunnel struct {
	// Gateway is the i2p.Hash of the tunnel's first router, formatted by its String method.
	Gateway string
	ID      uint32
}

// ErrNotTold is returned by Config.Cluster if there is a leader, but this node may not read its
// status.
var ErrNotTold = errors.New("a guest cannot read the cluster's status: use an operator's directory")

// ErrRetired is returned by Config.Cluster for a site that another process has taken over. The site
// serves its remaining visitors, and the leases in the netDB belong to the other process.
var ErrRetired = errors.New("another process publishes this site now, and this one serves its remaining visitors: check the other process's --dir")

// cluster queries the leader, and looks for the Destination's leases in floodfills. It waits for the
// visits, since a site that is starting may become reachable meanwhile.
func (r *run) cluster(visited <-chan struct{}) {
	var described rolestatus.ClusterStatus
	queried := make(chan struct{})
	if r.cfg.Cluster == nil {
		close(queried)
	} else {
		target := cmp.Or(r.cfg.Dir, r.cfg.Site)
		r.start(checkCluster, target, func(ctx context.Context) []Result {
			defer close(queried)
			status, err := r.cfg.Cluster(ctx)
			if err != nil {
				return r.noLeader(target, err)
			}
			described = status
			return evaluateSite(target, status)
		}, visited)
	}
	for hash := range r.destinations() {
		for _, console := range r.cfg.Consoles {
			r.start(checkLeases, console, func(ctx context.Context) []Result {
				leases, err := r.cfg.Stored(ctx, console, hash)
				if err != nil {
					return unknown(checkLeases, console, err.Error())
				}
				if isOtherSite(described, hash) {
					return unknown(checkLeases, console, fmt.Sprintf("leases of %s: %d; only the first site's can be compared with its tunnels", hash.Base32(), len(leases)))
				}
				return evaluateLeases(console, leases, described.Frontends, time.Now())
			}, queried)
			r.start(checkDuplicate, console, func(ctx context.Context) []Result {
				hosted, err := r.cfg.Hosted(ctx, console, hash)
				if err != nil {
					return unknown(checkDuplicate, console, err.Error())
				}
				return evaluateHosted(console, hash.Base32(), hosted)
			})
		}
	}
}

// isOtherSite reports whether the tunnels in a status are those of another Destination.
func isOtherSite(s rolestatus.ClusterStatus, hash i2p.Hash) bool {
	described, err := i2p.ParseBase32(s.Destination)
	return err == nil && described != hash
}

// noLeader returns the result of the cluster check if no leader has responded.
func (r *run) noLeader(target string, err error) []Result {
	switch {
	case errors.Is(err, ErrNotTold), errors.Is(err, ErrRetired):
		return unknown(checkCluster, target, err.Error())
	case errors.Is(err, revoke.ErrRemoved):
		return faultResult("node-removed", target, "the balancers refuse this directory's certificate")
	case r.cfg.Life == Running && r.cfg.Site != "":
		return faultResult("site-away", target, err.Error())
	case r.cfg.Life == Running:
		return faultResult("no-leader", target, err.Error())
	}
	return unknown(checkCluster, target, "no leader responds, which is a fault unless the cluster is stopped: "+err.Error())
}

// clusterFaults maps the checks of a cluster's node list to faults.
var clusterFaults = map[string]string{
	"balancers": "balancer-down",
	"locked":    "balancer-locked",
	"voters":    "two-voters",
	"sites":     "machines-differ",
	"settings":  "machines-differ",
}

// evaluateSite checks the leader's status.
func evaluateSite(target string, s rolestatus.ClusterStatus) (results []Result) {
	if s.Unreachable != "" {
		results = evaluateUnreachable(target, s.Unreachable, s.Unconfirmed)
	}
	for _, b := range s.Backends {
		if !b.Works() {
			results = append(results, faultResult("backend-down", b.Name, strings.TrimSuffix("the backend is "+b.State+": "+b.Error, ": "))...)
		}
	}
	for _, c := range s.Checks {
		name, added := strings.CutPrefix(c.Name, "destination ")
		down := slices.IndexFunc(s.Destinations, func(d rolestatus.DestinationSummary) bool { return d.Name == name && d.Unreachable != "" })
		switch {
		case c.OK:
		case added && down >= 0:
			results = append(results, evaluateUnreachable(name, c.Text, s.Destinations[down].Unconfirmed)...)
		case added:
			results = append(results, faultResult("destination-problem", name, c.Text)...)
		case clusterFaults[c.Name] != "":
			results = append(results, faultResult(clusterFaults[c.Name], target, c.Text)...)
		}
	}
	if s.Owner != "" && len(s.Frontends) == 0 {
		return append(results, unknown(checkCluster, target, "backend "+s.Owner+" reports no routers to the leader: see its status")...)
	}
	return append(results, evaluateCluster(target, s.Frontends)...)
}

// evaluateUnreachable judges the reason why a Destination does not count as reachable.
func evaluateUnreachable(target, reason string, isUnconfirmed bool) []Result {
	if isUnconfirmed {
		return unknown(checkCluster, target, reason+": check again in a minute")
	}
	return faultResult("unreachable", target, reason)
}

// evaluateCluster checks the frontends that the leader knows, and their roles.
func evaluateCluster(target string, all []rolestatus.ClusterFrontend) (results []Result) {
	var routers []Router
	for _, f := range all {
		routers = append(routers, Router{
			Name:      f.Name,
			Addr:      f.Name,
			Member:    f.Member,
			Publisher: f.Publisher,
			Own:       f.OwnRouter,
		})
		if !f.Attached || !f.RouterUp || (f.OwnRouter && f.Error != "") {
			reason := f.Error
			reason = cmp.Or(reason, "not connected to the leader")
			results = append(results, faultResult("frontend-away", f.Name, reason)...)
		}
	}
	if len(results) == 0 {
		results = passed(checkCluster, target, fmt.Sprintf("the leader responds; frontends: %d, all with a session", len(all)))
	}
	return append(results, evaluateRoles(routers, false)...)
}

const (
	// tunnelLifetime is the lifetime of a tunnel.
	tunnelLifetime = 10 * time.Minute
	// listingDelay is how long floodfills may take to list a new tunnel: Java I2P publishes once a
	// minute.
	listingDelay = 90 * time.Second
)

// evaluateLeases matches the leases that a floodfill stores to the frontends that own them.
func evaluateLeases(target string, leases []Tunnel, frontends []rolestatus.ClusterFrontend, now time.Time) []Result {
	frontendOf := map[Tunnel]string{}
	members := map[string]bool{} // true for members whose tunnels are old enough for floodfills to list them
	for _, f := range frontends {
		for _, t := range f.Tunnels {
			frontendOf[Tunnel{t.Gateway, t.Tunnel}] = f.Name
			listed := t.Ends.Before(now.Add(tunnelLifetime - listingDelay))
			alwaysListed := f.Member && !f.Refuge && !f.Publisher // a member that publishes may be a spare
			members[f.Name] = members[f.Name] || (alwaysListed && listed)
		}
	}
	if len(frontendOf) == 0 {
		return unknown(checkLeases, target, fmt.Sprintf("leases: %d; pass --dir to compare them with the running site's", len(leases)))
	}
	unmatched := 0
	owners := map[string]bool{}
	for _, t := range leases {
		if owner, ok := frontendOf[t]; ok {
			owners[owner] = true
		} else {
			unmatched++
		}
	}
	maps.DeleteFunc(members, func(_ string, expected bool) bool { return !expected })
	names := strings.Join(slices.Sorted(maps.Keys(owners)), ", ")
	found := fmt.Sprintf("leases: %d, of %s; unknown: %d", len(leases), names, unmatched)
	switch {
	case len(leases) > 0 && unmatched == len(leases):
		return faultResult("leases-strange", target, fmt.Sprintf("none of the %d leases belongs to a frontend", len(leases)))
	case len(owners) == 1 && len(members) > 1:
		return faultResult("leases-own", target, found)
	}
	return passed(checkLeases, target, found)
}

// fetchStoredLeases returns the Destination's leases from the web console of an i2pd on this machine.
func fetchStoredLeases(ctx context.Context, console string, hash i2p.Hash) (leases []Tunnel, err error) {
	page, err := webconsole.Get(ctx, console, time.Local)
	if err != nil {
		return nil, err
	}
	ls, ok := page.LeaseSets[hash]
	switch {
	case !page.Floodfill:
		return nil, fmt.Errorf("not visible here: the router is not a floodfill")
	case !ok:
		return nil, fmt.Errorf("not visible here: this floodfill is not among the few that hold the LeaseSet")
	}
	for _, l := range ls.Leases {
		leases = append(leases, Tunnel{i2p.Hash(l.Gateway).String(), l.TunnelID})
	}
	return leases, nil
}

// evaluateHosted returns the result of the duplicate check for a router. The hosted argument reports
// whether the router hosts the Destination in addition to our session.
func evaluateHosted(target, address string, hosted bool) []Result {
	if hosted {
		return faultResult("duplicate-here", target, "one of its tunnels, or a SAM program, hosts "+address)
	}
	return passed(checkDuplicate, target, "none of its tunnels or SAM programs hosts "+address)
}

// isHosted reports whether an i2pd on this machine hosts the Destination, according to its web
// console.
func isHosted(ctx context.Context, console string, hash i2p.Hash) (bool, error) {
	all, err := webconsole.GetHosted(ctx, console)
	return all[hash], err
}
