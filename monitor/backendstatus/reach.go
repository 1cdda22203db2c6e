package backendstatus

import (
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/backend/host"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/monitor/admin"
)

// ReachOf returns how much of a site the services of all machines serve. self is this machine's backend, health is
// its host's, and checks include those of its services.
func ReachOf(leader *controlpb.Status, self string, health error, checks []admin.Check, now time.Time) admin.Reach {
	reason := leader.GetUnreachable()
	if reason == "" {
		return admin.Reach{State: admin.SiteServing}
	}

	services := slices.DeleteFunc(slices.Clone(checks), func(c admin.Check) bool { return !c.IsService() })
	backends := inService(leader)
	isHealthy := func(b *controlpb.BackendStatus) bool { return b.GetHealth().GetServiceError() == "" }
	if len(services) == 0 || len(backends) == 0 || slices.ContainsFunc(backends, isHealthy) || !dependsOnServices(leader, now) {
		return admin.Reach{}
	}

	var failures []int
	for _, b := range backends {
		switch reported := b.GetHealth(); {
		case reported.GetFailedServices() > 0:
			failures = append(failures, max(0, int(reported.GetFailedServices())-countRecovered(reported.GetServiceError())))
		case b.GetName() == self: // stock routers pass no details on
			failures = append(failures, countFailed(services, health))
		default:
			failures = append(failures, len(services))
		}
	}
	failsEverywhere := func(service admin.Check) bool {
		return !slices.ContainsFunc(backends, func(b *controlpb.BackendStatus) bool { return isSpared(service, services, b.GetHealth()) })
	}

	hasRecovered := slices.Max(failures) == 0
	allWork := hasRecovered || !slices.ContainsFunc(services, failsEverywhere) // each port's visitors go to where it works
	switch {
	case allWork && admin.IsUnconfirmed(reason):
		return admin.Reach{}
	case allWork:
		return admin.Reach{State: admin.SiteServing, Explains: reason, HasRecovered: hasRecovered}
	case slices.Min(failures) < len(services):
		return admin.Reach{State: admin.SitePartial, Explains: reason}
	}
	return admin.Reach{State: admin.SiteDown, Explains: reason}
}

// BlamesBackends reports whether a leader's reason is the owner's report that no healthy backend gets visitors.
func BlamesBackends(reason, owner string) bool {
	return strings.HasPrefix(reason, "backend "+owner+": ")
}

// dependsOnServices reports whether nothing else is known to keep visitors from a site that counts as unreachable.
func dependsOnServices(leader *controlpb.Status, now time.Time) bool {
	if leader.GetOwnRouters() {
		return BlamesBackends(leader.GetUnreachable(), leader.GetOwner()) || admin.IsUnconfirmed(leader.GetUnreachable())
	}

	hasTunnels := func(f *controlpb.FrontendStatus) bool {
		return f.GetMember() && f.GetAttached() && f.GetUp() && len(f.GetLeases()) > 0
	}
	isPublished := now.Unix() < leader.GetMerged().GetExpires() && leader.GetNetDb().GetMisses() == 0
	return isPublished && slices.ContainsFunc(leader.GetFrontends(), hasTunnels)
}

// inService returns the backends that may get new visitors. A drained one has no weight.
func inService(leader *controlpb.Status) (all []*controlpb.BackendStatus) {
	for _, b := range leader.GetBackends() {
		servesAlone := b.GetName() == leader.GetOwner() && len(b.GetHealth().GetShares()) == 0
		if b.GetAttached() && (servesAlone || b.GetWeight() > 0) {
			all = append(all, b)
		}
	}
	return all
}

// countFailed returns how many of this machine's services fail their visitors. A failure of no service concerns all.
func countFailed(services []admin.Check, health error) (n int) {
	for _, c := range services {
		if !c.OK {
			n++
		}
	}
	if n == 0 && health != nil && countRecovered(health.Error()) == 0 {
		return len(services)
	}
	return n
}

func countRecovered(report string) int { return strings.Count(report, host.ErrRecovered.Error()) }

// isSpared reports whether a backend's report attributes all of its failures to other services.
func isSpared(service admin.Check, services []admin.Check, health *controlpb.Health) bool {
	var named []string
	for _, c := range services {
		if strings.Contains(health.GetServiceError(), c.Name+": ") {
			named = append(named, c.Name)
		}
	}
	return len(named) > 0 && len(named) == int(health.GetFailedServices()) && !slices.Contains(named, service.Name)
}
