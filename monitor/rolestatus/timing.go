package rolestatus

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/raftstate"
)

// checkPreset checks that the balancers' Raft timing suits their distance, and is the same on all.
// It needs no leader, since a preset that is too short is a reason why there is none.
func (l nodeList) checkPreset(snap *admin.Snapshot) {
	byPreset := map[string][]string{}
	var own string
	for _, b := range l.balancers {
		if b.GetHeartbeatMs() == 0 { // not reached since the start
			continue
		}
		preset := presetName(b)
		byPreset[preset] = append(byPreset[preset], b.GetName())
		if b.GetName() == l.GetSource() {
			own = preset
		}
	}
	if own == "" { // this balancer is not a member yet
		return
	}
	problem := cmp.Or(l.distanceProblem(own), mixedPresetsProblem(byPreset))
	snap.Advise("preset", problem == "", own, problem)
}

// presetName returns the name of a balancer's timing, as --preset takes it.
func presetName(b *nodepb.Node) string {
	switch heartbeat := time.Duration(b.GetHeartbeatMs()) * time.Millisecond; heartbeat {
	case raftstate.LAN().Heartbeat:
		return "lan"
	case raftstate.WAN().Heartbeat:
		return "wan"
	default:
		return fmt.Sprint("a heartbeat of ", heartbeat)
	}
}

// distanceProblem describes the balancer that is farthest beyond the reach of the preset of the
// list's source. It returns "" if there is none.
func (l nodeList) distanceProblem(preset string) string {
	farthest := slices.MaxFunc(l.balancers, func(a, b *nodepb.Node) int {
		return cmp.Compare(a.GetExcessRoundTripMs(), b.GetExcessRoundTripMs())
	})
	if farthest.GetExcessRoundTripMs() == 0 {
		return ""
	}
	advice := "omit --preset on every machine"
	if preset == "wan" {
		advice = "no preset is longer, so use a closer machine"
	}
	return fmt.Sprintf("--preset %s is too short for the round trip of %d ms from %s to %s, and causes elections: %s",
		preset, farthest.GetExcessRoundTripMs(), l.GetSource(), farthest.GetName(), advice)
}

// mixedPresetsProblem returns "" if all balancers have the same preset.
func mixedPresetsProblem(byPreset map[string][]string) string {
	if len(byPreset) < 2 {
		return ""
	}
	var sides []string
	for _, preset := range slices.Sorted(maps.Keys(byPreset)) {
		sides = append(sides, preset+" on "+strings.Join(byPreset[preset], ", "))
	}
	return "--preset differs between machines (" + strings.Join(sides, "; ") + "): omit it on every machine"
}
