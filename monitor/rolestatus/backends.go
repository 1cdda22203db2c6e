package rolestatus

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/onelease/onelease/cluster/controlpb"
	"github.com/onelease/onelease/cluster/roster"
	"github.com/onelease/onelease/monitor/admin"
)

// A ClusterBackend is a backend as the leader knows it.
type ClusterBackend struct {
	Name   string `json:"name"`
	Owner  bool   `json:"owner"`
	Weight uint32 `json:"weight"`           // its share of new visitors; 0 if it does not share them
	State  string `json:"state"`            // up, standby, stopping, unhealthy or down
	Error  string `json:"error"`            // why it is unhealthy or down
	Paused bool   `json:"paused,omitempty"` // it is unhealthy only because of a pause
}

// Works reports whether the backend serves or is a standby.
func (b ClusterBackend) Works() bool { return b.State == "up" || b.State == "standby" }

func backendsOf(s *controlpb.Status) []ClusterBackend {
	all := []ClusterBackend{}
	paused := roster.PausedBackends(s)
	for _, b := range s.GetBackends() {
		health := b.GetHealth()
		v := ClusterBackend{
			Name:   b.GetName(),
			Owner:  b.GetName() == s.GetOwner(),
			Weight: b.GetWeight(),
			State:  "up",
			Error:  roster.BackendProblem(s, b),
		}
		switch {
		case !b.GetAttached():
			v.State = "down"
			v.Error = "not connected to the leader; " + adviseOnAbsent(s, v.Name)
		case health.GetStopping():
			v.State = "stopping"
			v.Error = ""
		case v.Error != "":
			v.State = "unhealthy"
			v.Paused = slices.Contains(paused, v.Name)
		case !b.GetServing() && !v.Owner:
			v.State = "standby"
		}
		all = append(all, v)
	}
	return all
}

func adviseOnAbsent(s *controlpb.Status, backend string) string {
	if s.GetData().GetState() == controlpb.Data_STATE_UNHELD && !roster.MayHaveOnlyCopy(s.GetData(), backend) {
		return "start it"
	}

	isChosenForData := s.GetChoice().GetChosen() == backend && s.GetChoice().GetDataDirectories() > 0
	if isChosenForData || roster.MayHaveOnlyCopy(s.GetData(), backend) {
		return "start it, since it may have the only copy of the site's data"
	}
	return "if it is gone, run onelease cluster remove " + backend + ", with --role backend only for a separate backend"
}

func checkBackends(snap *admin.Snapshot, s *controlpb.Status) {
	all := backendsOf(s)
	if s.GetOwnRouters() && len(all) > 0 {
		snap.Advise("owner", s.GetOwner() != "", "backend "+s.GetOwner()+" owns the Destination", "no backend owns the Destination")
	}
	if len(all) == 0 {
		return
	}
	var problems []string
	for _, b := range all {
		if !b.Works() {
			problems = append(problems, strings.TrimSuffix(b.Name+" is "+b.State+": "+b.Error, ": "))
		}
	}
	text := fmt.Sprintf("%d of %d up", len(all)-len(problems), len(all))
	snap.Advise("backends", len(problems) == 0, text, text+"; "+strings.Join(problems, "; "))
	if !slices.ContainsFunc(all, func(b ClusterBackend) bool { return !b.Works() && !b.Paused }) {
		snap.MarkPaused(pauseOfBackends(s), "backends")
	}
}

// pauseOfBackends returns the cause of any backend's pause.
func pauseOfBackends(s *controlpb.Status) (cause controlpb.Cause) {
	for _, b := range s.GetBackends() {
		for _, f := range roster.FailuresOf(b.GetHealth()) {
			cause = cmp.Or(cause, f.GetPause())
		}
	}
	return cause
}

func measureBackends(snap *admin.Snapshot, s *controlpb.Status) {
	for _, b := range backendsOf(s) {
		admin.MeasureUp(snap, "onelease_balancer_backend_up", b.Works(), b.Paused, b.Name)
	}
	MeasureOwner(snap, s)
}

// MeasureOwner adds the metric that shows which backend is the owner, according to the leader's status.
func MeasureOwner(snap *admin.Snapshot, s *controlpb.Status) {
	for _, b := range s.GetBackends() {
		admin.MeasureIf(snap, "onelease_balancer_backend_owner", b.GetName() == s.GetOwner(), b.GetName())
	}
}
