//go:build linux

package wan

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// An action is what an event does to a machine.
type action string

const (
	powerCut action = "power cut"
	reboot   action = "reboot"
	noAction action = "no event"
)

// An eventKind is an action and the choice of its victim.
type eventKind struct {
	Action action `json:"action"`
	// OfOwner chooses the owner of the first site. Otherwise the victim is a machine that owns the fewest sites.
	OfOwner bool `json:"of_owner"`
	// OfLeader makes that owner the leader first. Otherwise an owner that is the victim does not lead.
	OfLeader bool `json:"of_leader"`
}

var eventKinds = map[string]eventKind{
	"none":         {Action: noAction},
	"cut-leader":   {Action: powerCut, OfOwner: true, OfLeader: true},
	"cut-owner":    {Action: powerCut, OfOwner: true},
	"cut-other":    {Action: powerCut},
	"reboot-owner": {Action: reboot, OfOwner: true},
	"reboot-other": {Action: reboot},
}

// standardPlans has the events of each trio. Three fit into an hour. The longest plan starts first, and none begins
// with a reboot, for which a new cluster would have to wait.
var standardPlans = []string{
	"cut-owner,reboot-owner,reboot-owner",
	"cut-other,reboot-other,cut-owner",
	"cut-leader,cut-owner,reboot-owner",
	"cut-owner,cut-other,cut-other",
	"none,cut-other,reboot-other",
}

// takeoverPlans has fifteen power cuts of the owner, five of them while it also leads.
var takeoverPlans = []string{
	"cut-leader,cut-owner,cut-owner",
	"cut-owner,cut-leader,cut-owner",
	"cut-owner,cut-owner,cut-leader",
	"cut-owner,cut-leader,cut-owner",
	"cut-owner,cut-owner,cut-leader",
}

// parsePlans returns the events of each trio for a value of -events.
func parsePlans(text string) (plans [][]eventKind, err error) {
	lists := strings.Fields(text)
	switch text {
	case "standard":
		lists = standardPlans
	case "takeovers":
		lists = takeoverPlans
	}
	for _, list := range lists {
		var plan []eventKind
		for name := range strings.SplitSeq(list, ",") {
			kind, ok := eventKinds[name]
			if !ok {
				return nil, fmt.Errorf("unknown event %q: want none, cut-leader, cut-owner, cut-other, reboot-owner or reboot-other", name)
			}
			plan = append(plan, kind)
		}
		plans = append(plans, plan)
	}
	return plans, nil
}

func TestStandardPlansHaveEnoughEvents(t *testing.T) {
	plans, err := parsePlans("standard")
	if err != nil {
		t.Fatal(err)
	}
	counts := map[action]int{}
	for _, kind := range slices.Concat(plans...) {
		counts[kind.Action]++
	}
	for a, want := range map[action]int{powerCut: 8, reboot: 4, noAction: 1} {
		if counts[a] < want {
			t.Errorf("events with the action %q = %d, want at least %d", a, counts[a], want)
		}
	}
}
