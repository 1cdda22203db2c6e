package roster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/internal/disk"
)

// RouterProblem returns why visitors cannot use an Onelease router that is up, or "".
func RouterProblem(s *controlpb.Status, f *controlpb.FrontendStatus) string {
	switch {
	case !s.GetOwnRouters() || !f.GetUp():
		return ""
	case f.GetError() != "":
		return f.GetError()
	case f.GetSuspected():
		return "the router is connected but unresponsive"
	case !f.GetServing() && !f.GetDraining() && len(f.GetLeases()) == 0:
		return "the router has no tunnels"
	}
	return ""
}

// BackendProblem returns why an attached backend cannot serve visitors, or "".
func BackendProblem(s *controlpb.Status, b *controlpb.BackendStatus) string {
	health := b.GetHealth()
	if health.GetSuccession() == controlpb.Health_SUCCESSION_BY_COMMAND { // the site lacks its data, which is no fault of a machine
		return routersProblem(s, b)
	}
	if problem := cmp.Or(routersProblem(s, b), health.GetServiceError()); problem != "" || health.GetSam() == "" || health.GetStopping() || b.GetName() == s.GetOwner() {
		return problem
	}
	if s.GetExclusive() { // no backend attaches to the owner
		return ""
	}
	for _, owner := range s.GetBackends() {
		shares := owner.GetHealth().GetShares() // none unless the owner serves other backends
		if owner.GetName() == s.GetOwner() && len(shares) > 0 && !slices.ContainsFunc(shares, func(share *controlpb.Share) bool { return share.GetName() == b.GetName() }) {
			return "not attached to the owner, so it gets no visitors: check that it can reach " + owner.GetName() + " at " + owner.GetHealth().GetSam()
		}
	}
	return ""
}

// PausedBackends returns the backends whose only problem is that their services are paused.
func PausedBackends(s *controlpb.Status) (names []string) {
	for _, b := range s.GetBackends() {
		if b.GetHealth().GetPaused() && b.GetHealth().GetRoutersError() == "" {
			names = append(names, b.GetName())
		}
	}
	return names
}

// routersProblem returns why a backend reaches no router, or "". For the sake of a quick election, an
// owner reports even brief suspicions. They are no problem while the Destination counts as reachable.
func routersProblem(s *controlpb.Status, b *controlpb.BackendStatus) string {
	isOwnerOfReachable := b.GetName() == s.GetOwner() && s.GetOwnRouters() && s.GetUnreachable() == ""
	if isOwnerOfReachable {
		return ""
	}
	return b.GetHealth().GetRoutersError()
}

// DrainedProblem returns nodepb.Node.Problem for a drained backend, which may have another problem.
func DrainedProblem(name, other string) string {
	text := `drained until "onelease undrain ` + name + `"`
	if other != "" {
		text += "; " + other
	}
	return text
}

// FirstToExpire returns the Destination that becomes unreachable first if no leader signs again, or
// nil if no expiry is known. It skips those that a machine may be serving alone, and those that are down before.
func FirstToExpire(list *nodepb.NodeList) (first *nodepb.Destination) {
	retired := Retired(list)
	for _, d := range list.GetDestinations() {
		if retired[d.GetName()] || MayOutlive(list, d) || NeedsMajority(list, d) {
			continue
		}
		if d.GetExpires() != 0 && (first == nil || d.GetExpires() < first.GetExpires()) {
			first = d
		}
	}
	return first
}

// RecoveryHint tells an operator what to do without a majority.
const RecoveryHint = "start the machines that are down; " +
	"if they run, check their status, since this machine may only be cut off while they still serve; " +
	"only if they will never return, stop this one and run onelease cluster recover"

// DiskProblem describes a balancer that cannot write.
func DiskProblem(err error) string {
	remedy := "free some space there, or repair the disk"
	if errors.Is(err, disk.ErrHung) {
		remedy = "repair the disk, or replace the machine"
	}
	return fmt.Sprintf("cannot write to its directory: %v: %s", err, remedy)
}
