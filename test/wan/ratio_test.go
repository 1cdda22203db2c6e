//go:build linux

package wan

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
)

// A pair holds the samples of one kind that a site and the control gave in the same phase, and so in
// the same network at the same time.
type pair struct{ site, control []float64 }

// A pairKey identifies a row of the table of ratios.
type pairKey struct{ site, kind string }

// pairedSamples holds the pairs of all runs in one profile: by row, then by seed.
type pairedSamples map[pairKey]map[uint64][]pair

// ratioKinds are the kinds of sample that are compared with the control.
var ratioKinds = []string{
	emptyCacheOf(i2pdRouter), emptyCacheOf(javaRouter), warmCacheOf(i2pdRouter), warmCacheOf(javaRouter),
	morePortsOf(i2pdRouter), morePortsOf(javaRouter), pageOf(javaRouter),
	speedOf(download, 1), speedOf(download, 8), speedOf(upload, 1), speedOf(upload, 8), firstVisit, repeatVisit, smallPage, sixCold, sixWarm, siteCPU,
}

// controlKind returns the control's kind of sample with which a kind is compared.
func controlKind(kind string) string {
	for _, router := range []string{i2pdRouter, javaRouter} {
		if kind == morePortsOf(router) {
			return emptyCacheOf(router)
		}
	}
	return kind
}

// add records one phase. The first trial is the control's. Onelease's sites are also compared with any
// further server tunnel.
func (p pairedSamples) add(seed uint64, trials []*trial) {
	for _, t := range trials[1:] {
		p.addPairs(seed, t.site.name, t, trials[0])
		for _, other := range trials[1:] {
			if other.site.control && !t.site.control {
				p.addPairs(seed, t.site.name+" to "+other.site.name, t, other)
			}
		}
	}
}

func (p pairedSamples) addPairs(seed uint64, column string, t, control *trial) {
	for _, kind := range ratioKinds {
		next, key := pair{t.withFailures(kind), control.withFailures(controlKind(kind))}, pairKey{column, kind}
		if len(next.site) == 0 || len(next.control) == 0 {
			continue
		}
		if p[key] == nil {
			p[key] = map[uint64][]pair{}
		}
		p[key][seed] = append(p[key][seed], next)
	}
}

// withFailures returns the samples of a kind. A page that failed counts with the time that the visitor
// waited for it, or a site would gain by failing its slowest pages.
func (t *trial) withFailures(kind string) []float64 {
	all := t.sorted(kind)
	for range t.sorted(failedKind(kind)) {
		all = append(all, t.timeout.Seconds())
	}
	return all
}

// resamples is the number of bootstrap rounds.
const resamples = 2000

// ratio returns a quantile of the site's samples divided by the control's, with a 95 % interval. The interval comes
// from a bootstrap that draws networks, then phases within each, then samples within each phase. A
// phase is always drawn for both sides, so what they share cancels out. With few networks the
// interval is too narrow, since it cannot show how much they differ.
func ratio(networks [][]pair, q float64) (estimate, low, high float64) {
	of := func(pick func(i, n int) int) float64 {
		var site, control []float64
		for i := range networks {
			phases := networks[pick(i, len(networks))]
			for j := range phases {
				p := phases[pick(j, len(phases))]
				for k := range p.site {
					site = append(site, p.site[pick(k, len(p.site))])
				}
				for k := range p.control {
					control = append(control, p.control[pick(k, len(p.control))])
				}
			}
		}
		slices.Sort(site)
		slices.Sort(control)
		if a, b := quantile(site, q), quantile(control, q); a != b {
			return a / b
		}
		return 1 // also if neither side transferred anything
	}
	random := rand.New(rand.NewPCG(1, 2))
	draws := make([]float64, resamples)
	for i := range draws {
		draws[i] = of(func(_, n int) int { return random.IntN(n) })
	}
	slices.Sort(draws)
	return of(func(i, _ int) int { return i }), quantile(draws, 0.025), quantile(draws, 0.975)
}

// table formats the ratios with a column for each site, without the rows that have no samples.
func (p pairedSamples) table() string {
	columns := map[string]bool{}
	for key := range p {
		columns[key.site] = true
	}
	sites := slices.Sorted(maps.Keys(columns))

	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 1, ' ', 0)
	fmt.Fprintln(w, "ratio to i2pd, failures as timeouts (95 % interval, samples)\t| "+strings.Join(sites, "\t| "))
	printRow := func(title, kind string, q float64) {
		cells, empty := []string{title}, true
		for _, site := range sites {
			cell := "-"
			if bySeed := p[pairKey{site, kind}]; len(bySeed) > 0 {
				cell, empty = ratioCell(bySeed, q), false
			}
			cells = append(cells, cell)
		}
		if !empty {
			fmt.Fprintln(w, strings.Join(cells, "\t| "))
		}
	}
	for _, kind := range ratioKinds {
		printRow(kind, kind, 0.5)
	}
	for _, kind := range []string{emptyCacheOf(i2pdRouter), emptyCacheOf(javaRouter)} {
		printRow(kind+", p95", kind, 0.95)
	}
	w.Flush()
	return text.String()
}

func ratioCell(bySeed map[uint64][]pair, q float64) string {
	var networks [][]pair
	count := 0
	for _, seed := range slices.Sorted(maps.Keys(bySeed)) {
		networks = append(networks, bySeed[seed])
		for _, p := range bySeed[seed] {
			count += len(p.site)
		}
	}
	estimate, low, high := ratio(networks, q)
	return fmt.Sprintf("%.2f (%.2f-%.2f, n=%d)", estimate, low, high, count)
}

// TestRatioIntervals checks on generated samples that the intervals contain the true ratio about as
// often as they claim, although the networks differ tenfold, and that they exclude a wrong one.
func TestRatioIntervals(t *testing.T) {
	const experiments, truth = 40, 2.0
	random := rand.New(rand.NewPCG(3, 4))
	luck := func(spread float64) float64 { return math.Exp(spread * random.NormFloat64()) }
	covered, decided := 0, 0
	for range experiments {
		networks := make([][]pair, 5)
		for i := range networks {
			speed := 100 * luck(0.7)
			for range 4 {
				networks[i] = append(networks[i], pair{
					site:    []float64{truth * speed * luck(0.3), truth * speed * luck(0.3)},
					control: []float64{speed * luck(0.3), speed * luck(0.3)},
				})
			}
		}
		_, low, high := ratio(networks, 0.5)
		if low <= truth && truth <= high {
			covered++
		}
		if low > 1 {
			decided++
		}
	}
	if covered < 36 {
		t.Errorf("%d of %d intervals contain the true ratio, want at least 36", covered, experiments)
	}
	if decided < 32 {
		t.Errorf("%d of %d intervals exclude a ratio of 1, want at least 32", decided, experiments)
	}
}
