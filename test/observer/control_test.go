package observer

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/switches"
)

// permutations limits the false alarms of distinguishable to about one in permutations+1.
const permutations = 199

// distinguishable is a permutation test. It reports whether an observer scores higher on two groups
// than on each of many random regroupings of their sites. A score's interval cannot decide that: it
// omits the variance of training, and there are four scores.
func distinguishable(a, b []*record) bool {
	observed := bestAccuracy(a, b)

	rng := rand.New(rand.NewPCG(1, 3))
	all := slices.Concat(a, b)
	for range permutations {
		rng.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		if bestAccuracy(all[:len(a)], all[len(a):]) >= observed {
			return false
		}
	}
	return true
}

func bestAccuracy(a, b []*record) (best float64) {
	for _, s := range allScores(a, b) {
		best = max(best, s.accuracy)
	}
	return best
}

// TestDistinguishable checks the benchmark's control on seeded, normally distributed features.
func TestDistinguishable(t *testing.T) {
	switches.SkipUnlessSlow(t)
	const sites, trials = 24, 20
	rng := rand.New(rand.NewPCG(1, 4))
	draw := func(meanDelay float64) (all []*record) {
		for range sites {
			s := sample{"Leases: number": rng.NormFloat64(), "Store: delay": meanDelay + rng.NormFloat64()}
			all = append(all, &record{Hours: []sample{s}, Whole: s})
		}
		return all
	}

	falseAlarms := 0
	for range trials {
		if distinguishable(draw(0), draw(0)) {
			falseAlarms++
		}
	}
	if falseAlarms > 1 { // at a rate of 1 in 200, a tenth of all seeds have one
		t.Errorf("%d of %d pairs of groups with the same distribution are distinguishable, want at most 1", falseAlarms, trials)
	}

	if !distinguishable(draw(0), draw(2)) {
		t.Error("distinguishable = false for groups whose stores differ by two standard deviations, want true")
	}
}

// TestSitesHaveTheirOwnKeys checks that no Destination repeats, within a round of the benchmark or between two.
func TestSitesHaveTheirOwnKeys(t *testing.T) {
	switches.SkipUnlessLong(t) // simulates a network
	n := newNetwork(time.Minute)
	sites := slices.Concat(n.oneleaseSites(t, 1, 1), n.oneleaseSites(t, 1))

	destinations := map[i2p.Hash]bool{}
	for _, r := range sites {
		destinations[r.stored[0].Destination.Hash()] = true
	}
	if len(destinations) != len(sites) {
		t.Errorf("%d sites have %d Destinations, want one each", len(sites), len(destinations))
	}
}
