package observer

import (
	"math"
	"regexp"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
)

// stockSites is the number of i2pd sites that the observer compares others with.
const stockSites = 100

// TestControls checks that the observer distinguishes sites that are known to differ, and does not
// distinguish sites of the same kind. The models are seeded, so the results are deterministic.
func TestControls(t *testing.T) {
	switches.SkipUnlessLong(t)
	n := newNetwork(2 * time.Hour)
	stock := n.samples(generateSites(stockSites, n.i2pdSite), time.Hour)
	for _, test := range []struct {
		name                     string
		sites                    []history
		minAccuracy, maxAccuracy float64
	}{
		{"other sites on i2pd", generateSites(stockSites, n.i2pdSite), 0.45, 0.55},
		{"sites on Java I2P", generateSites(8, n.javaSite), 0.99, 1},
		{"clusters on four i2pd", generateSites(8, n.clusterSite), 0.99, 1},
	} {
		got := classify(stock, n.samples(test.sites, time.Hour), floodfill).accuracy
		if t.Logf("%s: %.2f", test.name, got); got < test.minAccuracy || got > test.maxAccuracy {
			t.Errorf("%s: accuracy %.2f, want %v to %v", test.name, got, test.minAccuracy, test.maxAccuracy)
		}
	}
}

// TestObserver checks that sites on Onelease routers publish LeaseSets like those of a site on
// i2pd, and about as often. A router costs two seconds of CPU time per simulated hour, so there are
// too few samples here to assert an accuracy: TestSoakInvisibility does that.
func TestObserver(t *testing.T) {
	switches.SkipUnlessLong(t) // simulates a network
	n := newNetwork(2 * time.Hour)
	stock, sites := n.samples(generateSites(stockSites, n.i2pdSite), time.Hour), n.seededSites(t, 1, 1, 1, 3, 3)
	t.Run("routers=1", func(t *testing.T) { requireAlike(t, stock, group(sites[:3], hourly)) })
	t.Run("routers=3", func(t *testing.T) { requireAlike(t, stock, group(sites[3:], hourly)) })
	// Stores that alternate between routers come from a tunnel that was used in the last five minutes
	// in less than a tenth of all cases, and those of one router in over a fifth.
	if got := group(sites[3:], hourly).featureStats("Store: same sender").mean(); got < 0.12 {
		t.Errorf("%.2f of the stores of three routers share their sender, want at least 0.12, as for one router", got)
	}
}

// invariantFeatures matches the features that have the same value for every site on i2pd.
var invariantFeatures = regexp.MustCompile(`^(Destination|Flags|Offline|Options|Keys|Signature):|^Expires: after the last`)

// requireAlike compares the mean of each feature between two groups. The real routers' randomness
// is not seeded, so each tolerance exceeds the usual difference by at least five standard errors of
// TestObserver's smaller group.
func requireAlike(t *testing.T, stock, onelease sampleGroup) {
	tolerances := map[string]float64{
		leaseSetRateFeature: 7, storeRateFeature: 12, "Leases: number": 0.9, "Expires: after Published": 30,
		"Gateway: kept": 0.3, "Gateway: returns": 0.15, "Tunnel: bits set": 2, "Leases: newest first": 0.02, endGridFeature: 0.2,
	}
	for _, name := range stock.featureNames() {
		if invariantFeatures.MatchString(name) {
			tolerances[name] = 0
		}
	}
	for name, tolerance := range tolerances {
		want, got := stock.featureStats(name).mean(), onelease.featureStats(name).mean()
		if math.Abs(got-want) > tolerance {
			t.Errorf("%s: %.3f, want i2pd's %.3f ± %v", name, got, want, tolerance)
		} else if tolerance > 0 {
			t.Logf("%s: %.3f, i2pd %.3f", name, got, want)
		}
	}
}

func generateSites(n int, generate func() history) (all []history) {
	for range n {
		all = append(all, generate())
	}
	return all
}
