package backendstatus

import (
	"slices"
	"time"

	"github.com/onelease/onelease/backend/host"
	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/monitor/admin"
)

// ReachOf returns how much of a site the services of all machines serve. self is this machine's backend, health is
// its host's, and checks include those of its services.
func ReachOf(leader *controlpb.Status, self string, health error, checks []admin.Check, now time.Time) admin.Reach {
	reach := admin.Reach{Data: leader.GetData()}
	if leader.GetUnreachable() == "" {
		reach.State = admin.SiteServing
		return reach
	}

	services := slices.DeleteFunc(slices.Clone(checks), func(c admin.Check) bool { return !c.IsService() })
	backends := inService(leader)
	isHealthy := func(b *controlpb.BackendStatus) bool { return b.GetHealth().GetServiceError() == "" }
	if len(services) == 0 || len(backends) == 0 || slices.ContainsFunc(backends, isHealthy) || !dependsOnServices(leader, now) {
		return reach
	}

	var reports [][]*controlpb.Failure
	for _, b := range backends {
		failures := roster.FailuresOf(b.GetHealth())
		switch {
		case len(failures) > 0:
		case b.GetName() == self: // stock routers pass no details on
			failures = ownFailures(services, health)
		default:
			failures = allFailing(services)
		}
		reports = append(reports, slices.DeleteFunc(slices.Clone(failures), (*controlpb.Failure).GetRecovered))
	}

	working := 0
	for _, service := range services { // each port's visitors go to where it works
		if slices.ContainsFunc(reports, func(failures []*controlpb.Failure) bool { return isSpared(service, failures) }) {
			working++
		}
	}

	cause := roster.CauseOf(leader)
	switch {
	case working == len(services) && cause == controlpb.Cause_CAUSE_UNCONFIRMED:
		return reach
	case working == len(services):
		reach.State = admin.SiteServing
		reach.HasRecovered = !slices.ContainsFunc(reports, func(failures []*controlpb.Failure) bool { return len(failures) > 0 })
	case working > 0, slices.ContainsFunc(reports, func(failures []*controlpb.Failure) bool { return len(failures) < len(services) }):
		reach.State = admin.SitePartial
	default:
		reach.State = admin.SiteDown
	}
	reach.Explains = cause
	return reach
}

// BlamesBackends reports whether a cause is the owner's report that no healthy backend gets visitors.
func BlamesBackends(cause controlpb.Cause) bool {
	return slices.Contains([]controlpb.Cause{
		controlpb.Cause_CAUSE_SERVICES, controlpb.Cause_CAUSE_NO_BACKEND,
		controlpb.Cause_CAUSE_RELEASE, controlpb.Cause_CAUSE_BACKUP, controlpb.Cause_CAUSE_RESTORE, controlpb.Cause_CAUSE_RESTART,
	}, cause)
}

// dependsOnServices reports whether nothing else is known to keep visitors from a site that counts as unreachable.
func dependsOnServices(leader *controlpb.Status, now time.Time) bool {
	if leader.GetOwnRouters() {
		cause := roster.CauseOf(leader)
		return BlamesBackends(cause) || cause == controlpb.Cause_CAUSE_UNCONFIRMED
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

// ownFailures returns the failures of this machine's services. A failure of no service concerns all.
func ownFailures(services []admin.Check, health error) []*controlpb.Failure {
	failed := slices.DeleteFunc(slices.Clone(services), func(c admin.Check) bool { return c.OK })
	isRecovering := slices.ContainsFunc(host.Describe(health), (*controlpb.Failure).GetRecovered)
	if len(failed) == 0 && health != nil && !isRecovering {
		failed = services
	}
	return allFailing(failed)
}

func allFailing(services []admin.Check) (failures []*controlpb.Failure) {
	for _, c := range services {
		failures = append(failures, &controlpb.Failure{Service: c.Subject()})
	}
	return failures
}

// isSpared reports whether all of a backend's failures are those of other services.
func isSpared(service admin.Check, failures []*controlpb.Failure) bool {
	return !slices.ContainsFunc(failures, func(f *controlpb.Failure) bool { return f.GetService() == "" || f.GetService() == service.Subject() })
}
