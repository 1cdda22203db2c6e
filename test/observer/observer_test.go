package observer

import (
	"flag"
	"fmt"
	"math"
	"os"
	"regexp"
	"testing"
	"time"
)

// stockSites is the number of i2pd sites that the observer compares others with.
const stockSites = 100

var soakSites = flag.Int("sites", 4, "number of Onelease sites of each kind in TestSoakObserver, 2 to 80")

// TestControls checks that the observer distinguishes sites that are known to differ, and does not
// distinguish sites of the same kind. The models are seeded, so the results are deterministic.
func TestControls(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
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
		got := bestAccuracy(stock, n.samples(test.sites, time.Hour))
		if t.Logf("%s: %.2f", test.name, got); got < test.minAccuracy || got > test.maxAccuracy {
			t.Errorf("%s: accuracy %.2f, want %v to %v", test.name, got, test.minAccuracy, test.maxAccuracy)
		}
	}
}

// TestObserver checks that sites on Onelease routers publish LeaseSets like those of a site on
// i2pd, and about as often. A router costs two seconds of CPU time per simulated hour, so there are
// too few samples here to assert an accuracy.
func TestObserver(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates a network")
	}
	t.Run("routers=1", func(t *testing.T) { observe(t, 3, 1, 2*time.Hour) })
	t.Run("routers=3", func(t *testing.T) { observe(t, 2, 3, 2*time.Hour) })
}

// TestSoakObserver measures the accuracies in docs/performance.md.
func TestSoakObserver(t *testing.T) {
	if os.Getenv("ONELEASE_SOAK") != "1" {
		t.Skip("takes a quarter of an hour: run make soak-simulated")
	}
	for _, routers := range []int{1, 3} {
		t.Run(fmt.Sprintf("routers=%d", routers), func(t *testing.T) {
			observe(t, *soakSites, routers, 24*time.Hour, time.Hour, 6*time.Hour, 24*time.Hour)
		})
	}
}

// observe compares Onelease sites with i2pd sites for the given duration. For each of the periods,
// it logs the accuracy of an observer that has collected LeaseSets for that long.
func observe(t *testing.T, sites, routers int, duration time.Duration, periods ...time.Duration) {
	n := newNetwork(duration)
	stock, control, oneleaseHistories := generateSites(stockSites, n.i2pdSite), generateSites(sites, n.i2pdSite), n.oneleaseSites(t, sites, routers)
	requireAlike(t, n.samples(stock, time.Hour), n.samples(oneleaseHistories, time.Hour))
	for _, period := range periods {
		a, b := n.samples(stock, period), n.samples(oneleaseHistories, period)
		t.Logf("accuracy after %v: %.2f; control with the same number of i2pd sites: %.2f", period, bestAccuracy(a, b), bestAccuracy(a, n.samples(control, period)))
		logFeatures(t, a, b)
	}
}

// invariantFeatures matches the features that have the same value for every site on i2pd.
var invariantFeatures = regexp.MustCompile(`^(Destination|Flags|Offline|Options|Keys|Signature):|^Expires: after the last|^` + endGridFeature)

// requireAlike compares the mean of each feature between two groups. The real routers' randomness
// is not seeded, so each tolerance exceeds the usual difference by at least five standard errors of
// TestObserver's smaller group.
func requireAlike(t *testing.T, stock, onelease sampleGroup) {
	tolerances := map[string]float64{
		leaseSetRateFeature: 7, storeRateFeature: 12, "Leases: number": 0.9, "Expires: after Published": 30,
		"Gateway: kept": 0.3, "Gateway: returns": 0.15, "Tunnel: bits set": 2, "Leases: newest first": 0.02,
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

// logFeatures logs each feature that is not the same for all sites, with its accuracy.
func logFeatures(t *testing.T, stock, onelease sampleGroup) {
	for _, name := range stock.featureNames() {
		if a, b := stock.featureStats(name), onelease.featureStats(name); a.mean() != b.mean() {
			t.Logf("    %-42s %.2f %8.3f ± %-7.3f i2pd %8.3f ± %.3f", name, accuracy(stock, onelease, learnThreshold, name), b.mean(), b.deviation(), a.mean(), a.deviation())
		}
	}
}
