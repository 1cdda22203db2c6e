package rolestatus

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/frontend"
	"github.com/onelease/onelease/monitor/admin"
)

// A cluster's status describes its first Destination.
// Each added Destination contributes one check, "destination NAME", and a summary.

const addedCheckPrefix = "destination "

// A DestinationSummary holds the main fields of one Destination's ClusterStatus.
type DestinationSummary struct {
	Name           string            `json:"name"`
	Destination    string            `json:"destination"`               // b32
	PrivateAddress string            `json:"private_address,omitempty"` // b33, if the Destination is private
	LeaseSet       *LeaseSet         `json:"leaseset"`
	Frontends      []ClusterFrontend `json:"frontends"`
	Backends       []ClusterBackend  `json:"backends"`
	Unreachable    string            `json:"unreachable"`
	Unconfirmed    bool              `json:"unconfirmed,omitempty"`
}

func (v ClusterStatus) summary(name string) DestinationSummary {
	return DestinationSummary{name, v.Destination, v.PrivateAddress, v.LeaseSet, v.Frontends, v.Backends, v.Unreachable, v.Unconfirmed}
}

// All returns a summary of each Destination, starting with the first.
func (v ClusterStatus) All() []DestinationSummary {
	return append([]DestinationSummary{v.summary(controlplane.FirstDestination)}, v.Destinations...)
}

// AskCluster asks the leader for the status of all Destinations that the caller may see.
func AskCluster(ctx context.Context, leader *controlplane.Conn) (all ClusterStatus, err error) {
	destinations, err := leader.Destinations(ctx)
	if err != nil {
		return all, err
	}
	for i, d := range destinations {
		s, err := leader.Control.GetStatus(ctx, &controlpb.StatusRequest{Destination: d.GetAddress()})
		switch {
		case i > 0 && status.Code(err) == codes.NotFound: // removed in the meantime
		case err != nil:
			return all, err
		case i == 0:
			all = ClusterStatusOf(s, time.Now())
		default:
			all.add(d.GetName(), s, time.Now())
		}
	}
	return all, nil
}

// add appends an added Destination, and returns its check. That omits the problems which the first
// Destination already has, such as a frontend or a machine that is down, unless they make the added
// one unreachable.
func (v *ClusterStatus) add(name string, s *controlpb.Status, now time.Time) admin.Check {
	checks := slices.DeleteFunc(LeaderChecks(s, now), func(c admin.Check) bool {
		return c.Name != "reachable" && slices.Contains(v.Checks, resultOf(c))
	})
	check := summarize(name, checks, "new visitors can be served")
	v.Destinations = append(v.Destinations, ClusterStatusOf(s, now).summary(name))
	v.Checks = append(v.Checks, resultOf(check))
	return check
}

// summarize combines the checks of an added Destination. The result is advisory unless a required
// check has failed.
func summarize(name string, checks []admin.Check, okText string) admin.Check {
	summary := admin.Check{Name: addedCheckPrefix + name, OK: true, Advisory: true, Text: okText}
	var problems []string
	for _, c := range checks {
		if !c.OK {
			problems = append(problems, c.Name+": "+c.Text)
			summary.Advisory = summary.Advisory && c.Advisory
			summary.Cause = cmp.Or(summary.Cause, c.Cause)
		}
	}
	if len(problems) > 0 {
		summary.OK = false
		summary.Text = strings.Join(problems, "; ")
		summary.Paused = !slices.ContainsFunc(checks, func(c admin.Check) bool { return !c.OK && !c.Paused })
	}
	return summary
}

// addDestinations adds the checks and metrics of a balancer's Destinations. The leader argument is
// nil unless the balancer leads.
func addDestinations(snap *admin.Snapshot, leader *ClusterStatus, s controlplane.Status, now time.Time) {
	first := controlplane.DestinationStatus{Name: controlplane.FirstDestination, HasKeys: s.Able, Working: s.Working}
	var missing []string
	for i, d := range slices.Concat([]controlplane.DestinationStatus{first}, s.Added) {
		admin.MeasureIf(snap, "onelease_balancer_destination_keys", d.HasKeys, d.Name)
		if i > 0 && !d.HasKeys {
			missing = append(missing, d.Name)
		}
		if leader == nil {
			continue
		}
		if measureDestination(snap, d.Name, d.Working, now); i > 0 {
			snap.Checks = append(snap.Checks, leader.add(d.Name, d.Working, now))
		}
	}
	if len(s.Added) > 0 {
		snap.Need("destination-keys", len(missing) == 0, fmt.Sprintf("held for all %d added Destinations", len(s.Added)),
			"missing for "+strings.Join(missing, ", ")+": unlock this balancer, or start one that has them")
	}
}

func measureDestination(snap *admin.Snapshot, name string, s *controlpb.Status, now time.Time) {
	problems := slices.DeleteFunc(LeaderChecks(s, now), func(c admin.Check) bool { return c.OK })
	working := slices.DeleteFunc(backendsOf(s), func(b ClusterBackend) bool { return !b.Works() })
	admin.MeasureIf(snap, "onelease_balancer_destination_reachable", s.GetUnreachable() == "", name)
	admin.Measure(snap, "onelease_balancer_destination_problems", len(problems), name)
	admin.Measure(snap, "onelease_balancer_destination_backends", len(working), name)
	admin.Measure(snap, "onelease_balancer_destination_leases", s.GetMerged().GetLeases(), name)
	if m := s.GetMerged(); m != nil {
		admin.MeasureTime(snap, "onelease_balancer_destination_expires_timestamp_seconds", time.Unix(m.GetExpires(), 0), name)
	}
}

// An AddedFrontend is a frontend's status for an added Destination.
type AddedFrontend struct {
	Name        string `json:"name"`
	Destination string `json:"destination"` // b32
	Ready       bool   `json:"ready"`
	Tunnels     int    `json:"tunnels"`
	Backends    int    `json:"backends"`
}

// AddFrontendDestinations adds the checks, metrics and status of each Destination to the result of
// Frontend.
func AddFrontendDestinations(snap *admin.Snapshot, first frontend.Status, added []frontend.AddedStatus, now time.Time) {
	status := snap.Status.(FrontendStatus)
	for i, d := range slices.Concat([]frontend.AddedStatus{{DestinationName: controlplane.FirstDestination, Status: first}}, added) {
		var destSnap admin.Snapshot
		checkFrontend(&destSnap, d.Status, now)
		name := d.DestinationName
		admin.MeasureIf(snap, "onelease_frontend_destination_ready", destSnap.Ready(), name)
		admin.Measure(snap, "onelease_frontend_destination_tunnels", len(d.Pool), name)
		admin.Measure(snap, "onelease_frontend_destination_backends", d.Backends, name)
		for kind, packets := range map[string]uint64{"in": d.PacketsIn, "out": d.PacketsOut, "dropped": d.Dropped} {
			admin.Measure(snap, "onelease_frontend_destination_packets_total", packets, name, kind)
		}
		if i > 0 {
			snap.Checks = append(snap.Checks, summarize(name, destSnap.Checks, destSnap.Brief))
			status.Destinations = append(status.Destinations, AddedFrontend{name, d.Destination, destSnap.Ready(), len(d.Pool), d.Backends})
		}
	}
	snap.Status = status
}
