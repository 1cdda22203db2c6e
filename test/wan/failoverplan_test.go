//go:build linux

package wan

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

// An action is what an event does to a machine.
type action string

const (
	powerCut action = "power cut"
	reboot   action = "reboot"
	// isolation drops the packets between a machine and the other two for isolationTime. It still reaches I2P.
	isolation action = "isolation"
	// partition isolates all three machines from each other for partitionTime. The owner counts as its victim.
	partition action = "partition"
	noAction  action = "no event"
)

// actions has the order of the tables. Partitions have tables of their own.
var actions = []action{powerCut, reboot, isolation, noAction}

// An eventKind is an action and the choice of its victim.
type eventKind struct {
	Action action `json:"action"`
	// OfOwner chooses the owner of the first site. Otherwise the victim is a machine that owns the fewest sites.
	OfOwner bool `json:"of_owner"`
	// OfLeader makes that owner the leader first. Otherwise an owner that is the victim does not lead.
	OfLeader bool `json:"of_leader"`
	// ServesAlone gives the trio's sites serve-without-majority, for all of its events.
	ServesAlone bool `json:"serves_alone"`
}

var eventKinds = map[string]eventKind{
	"none":         {Action: noAction},
	"cut-leader":   {Action: powerCut, OfOwner: true, OfLeader: true},
	"cut-owner":    {Action: powerCut, OfOwner: true},
	"cut-other":    {Action: powerCut},
	"reboot-owner": {Action: reboot, OfOwner: true},
	"reboot-other": {Action: reboot},

	"isolate-leader": {Action: isolation, OfOwner: true, OfLeader: true},
	"isolate-owner":  {Action: isolation, OfOwner: true},

	"partition":       {Action: partition, OfOwner: true, OfLeader: true},
	"partition-alone": {Action: partition, OfOwner: true, OfLeader: true, ServesAlone: true},
}

// standardPlans has the events of each trio. Three fit into an hour, or four without a reboot. The longest plan starts first, and none begins
// with a reboot, for which a new cluster would have to wait.
var standardPlans = []string{
	"cut-owner,reboot-owner,reboot-owner",
	"cut-other,reboot-other,cut-owner",
	"cut-leader,cut-owner,reboot-owner",
	"cut-owner,isolate-owner,cut-other,cut-other",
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

// isolationPlans has five isolations of the owner, three of them while it also leads, as a founder does. Each has a
// trio of its own, so none waits for the visitors of another to rest.
var isolationPlans = []string{"isolate-leader", "isolate-owner", "isolate-leader", "isolate-owner", "isolate-leader"}

// parsePlans returns the events of each trio for a value of -events.
func parsePlans(text string) (plans [][]eventKind, err error) {
	lists := strings.Fields(text)
	switch text {
	case "standard":
		lists = standardPlans
	case "takeovers":
		lists = takeoverPlans
	case "isolations":
		lists = isolationPlans
	}
	for _, list := range lists {
		var plan []eventKind
		for name := range strings.SplitSeq(list, ",") {
			kind, ok := eventKinds[name]
			if !ok {
				return nil, fmt.Errorf("unknown event %q: want one of %s", name, strings.Join(slices.Sorted(maps.Keys(eventKinds)), ", "))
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
	for a, want := range map[action]int{powerCut: 8, reboot: 4, isolation: 1, noAction: 1} {
		if counts[a] < want {
			t.Errorf("events with the action %q = %d, want at least %d", a, counts[a], want)
		}
	}
}

func TestIsolationsHitFiveOwners(t *testing.T) {
	plans, err := parsePlans("isolations")
	events := slices.Concat(plans...)
	isOther := func(kind eventKind) bool { return kind.Action != isolation || !kind.OfOwner }
	if err != nil || len(events) != 5 || slices.ContainsFunc(events, isOther) {
		t.Errorf("plans = %v, %v; want five isolations of the owner", plans, err)
	}
}
