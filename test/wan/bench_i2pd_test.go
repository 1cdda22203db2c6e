//go:build linux

package wan

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

var (
	profilesFlag  = flag.String("profiles", "", "networks to measure in: public, 1 (delay), 2 (and slow hops), 3 (and dead routers, churn)")
	sitesFlag     = flag.String("sites", "i2pd-gzip,machine,cluster", "sites beside i2pd, each KIND or KIND=PROGRAM; a space starts another run")
	phasesFlag    = flag.String("phases", visitorsPhase, "phases in order, each NAME or NAME:TIMES; go doc lists them")
	visitorsFlag  = flag.Int("visitors", 60, "pages that each site serves in the phase visitors")
	routersFlag   = flag.Int("routers", 6, "routers of each kind on which those visitors take turns")
	strangers     = flag.Int("strangers", 5, "visitors that begin with six parallel requests")
	transfersFlag = flag.Int("transfers", 2, "number of visitors per site that download or upload concurrently; each is a sample")
	aloneFlag     = flag.Bool("alone", false, "sites take turns in each phase instead of competing for the hops")
	hopRateFlag   = flag.Int("hop-rate", defaultHopRate/kB, "bandwidth of the hops that are not slow, in kB/s")
	othersFlag    = flag.Bool("others", true, "add a Java I2P visitor and an Onelease visitor")
	logsFlag      = flag.String("logs", "", "absolute path of a directory to keep logs, metrics and tables in")
	programFlag   = flag.String("program", "", "onelease to measure; built from this checkout by default")
	seedFlag      = flag.Uint64("seed", 1, "first seed for the hops' delays and the order of churn")
	seedsFlag     = flag.Uint64("seeds", 3, "number of networks, each with the next seed, in which every run is repeated")
)

const (
	// maxLate is the fraction of late packets above which a phase is discarded, because it would
	// measure the machine rather than the sites.
	maxLate = 0.02
	// warmUp is how long hops and visitors run before the sites start.
	warmUp = 40 * time.Second
)

// BenchmarkWAN prints a table for each run, and the ratios to i2pd over all runs of a profile. It
// runs only with -profiles.
func BenchmarkWAN(b *testing.B) {
	if *profilesFlag == "" {
		b.Skip("takes hours: run make bench-wan")
	}
	i2pd.Require(b)
	var names []string
	for phase := range strings.SplitSeq(*phasesFlag, ",") {
		name, count, _ := strings.Cut(phase, ":")
		n, err := strconv.Atoi(cmp.Or(count, "1"))
		known := phases[name] != nil || name == visitorsPhase
		if !known || err != nil || n < 1 {
			b.Fatalf("unknown phase %q", phase)
		}
		names = append(names, slices.Repeat([]string{name}, n)...)
	}
	if *visitorsFlag < 1 || *routersFlag < 1 {
		b.Fatal("-visitors and -routers must be at least 1")
	}
	program := *programFlag
	if program == "" {
		program = programs.Build(b, "cmd/onelease")
	}
	logs := cmp.Or(*logsFlag, testkit.SocketDir(b))
	for name := range strings.SplitSeq(*profilesFlag, ",") {
		p := slices.Index(profileNames, name)
		if p < 0 {
			b.Fatalf("unknown profile %q: want public, 1, 2 or 3", name)
		}
		if networkProfile(p) == public && needsPool(names) {
			b.Fatalf("the public profile has only the phase %s: choose -profiles 1, 2 or 3 for the others", visitorsPhase)
		}
		measureProfile(b, worldConfig{dir: logs, program: program, profile: networkProfile(p), hops: benchmarkHops, publicRules: true, hopRate: *hopRateFlag * kB}, names)
	}
}

// needsPool reports whether any of the named phases uses the visitors of a visitorPool.
func needsPool(names []string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return name != visitorsPhase })
}

// measureProfile runs the named phases for each seed and group of sites, prints the results of all
// runs together, and draws their chart.
func measureProfile(b *testing.B, cfg worldConfig, names []string) {
	pairs, logs := pairedSamples{}, cfg.dir
	var sum totals
	for cfg.seed = *seedFlag; cfg.seed < *seedFlag+*seedsFlag; cfg.seed++ {
		for i, group := range strings.Fields(*sitesFlag) {
			name := fmt.Sprintf("profile-%v-seed%d-run%d", cfg.profile, cfg.seed, i+1)
			b.Run(name, func(b *testing.B) {
				cfg.dir = filepath.Join(logs, name)
				if _, err := os.Stat(cfg.dir); err == nil {
					b.Fatalf("%s exists: choose another directory for -logs", cfg.dir)
				}
				c := newComparison(newWorld(b, cfg), strings.Split("i2pd,"+group, ","), pairs)
				c.addVisitors(names)
				c.run(names)
				sum.add(c.sites, c.results)
			})
		}
	}
	if len(pairs) == 0 {
		return
	}

	fmt.Printf("profile %v, %d networks\n%s%s", cfg.profile, *seedsFlag, table(sum.sites, sum.results), pairs.table())
	if err := os.WriteFile(filepath.Join(logs, fmt.Sprintf("pages-%v.svg", cfg.profile)), []byte(sum.chart()), 0o644); err != nil {
		b.Error(err)
	}
}

// A comparison runs the same phases on several sites at the same time.
type comparison struct {
	*testNetwork
	visitorPool
	sites        []*site
	results      []samples            // by site
	last         []map[string]float64 // by site: its counters after the previous phase
	pairs        pairedSamples        // shared by the runs of a profile
	discarded    []string
	javaBrowsers []*visitor       // as many as sites
	stations     []*station       // for the phase visitors
	warm         <-chan time.Time // ends the warm-up
}

func newComparison(w *testNetwork, specs []string, pairs pairedSamples) *comparison {
	c := &comparison{testNetwork: w, pairs: pairs, results: make([]samples, len(specs)), last: make([]map[string]float64, len(specs))}
	c.warm = time.After(warmUp)
	c.scouts = w.newProxies("scout", 2)
	for _, spec := range specs {
		c.sites = append(c.sites, w.newSite(spec))
	}
	return c
}

// addVisitors starts the visitors that the named phases need.
func (c *comparison) addVisitors(names []string) {
	if needsPool(names) {
		c.readers = c.newProxies("reader", 12)
		c.strangers = c.newProxies("stranger", *strangers)
		if *othersFlag {
			c.others = []*visitor{c.newJavaVisitor(3), c.newOneleaseVisitor()}
		}
	}
	if slices.Contains(names, "whole") {
		for range c.sites {
			c.javaBrowsers = append(c.javaBrowsers, c.newJavaVisitor(3))
		}
	}
	if slices.Contains(names, visitorsPhase) {
		c.stations = c.newStations(*routersFlag, 1)
	}
	if c.javaBrowsers != nil || c.stations != nil {
		c.browser = c.newBrowser()
	}
}

func (c *comparison) run(names []string) {
	<-c.warm
	if c.profile >= withChurn {
		c.startChurn(time.Minute)
	}
	begin := time.Now()
	c.phase("start", c.onAllSites((*trial).start))
	var report string
	for _, name := range names {
		if name == visitorsPhase {
			c.phase(name, c.receiveVisitors)
		} else {
			c.phase(name, c.onAllSites(phases[name]))
		}
		report = fmt.Sprintf("profile %v, %v, discarded phases: %v\n%s",
			c.profile, time.Since(begin).Round(time.Second), c.discarded, table(c.sites, c.results))
		c.write("table", []byte(report))
	}
	fmt.Print(report)
}

// A round has a trial for each site, all under the same conditions.
type round []*trial

func (c *comparison) newRound() (r round) {
	for _, s := range c.sites {
		r = append(r, &trial{testNetwork: c.testNetwork, visitorPool: &c.visitorPool, site: s, timeout: pageTimeout})
	}
	return r
}

// onAllSites returns a phase that has one round.
func (c *comparison) onAllSites(run func(*trial)) func() []round {
	return func() []round {
		trials := c.newRound()
		var turn sync.Mutex
		// Each site gets other readers while there are enough, so that sites share no visitor's tunnels.
		order, rotation := rand.Perm(len(c.readers)), rand.IntN(len(c.sites))
		each(trials, func(i int, t *trial) {
			if *aloneFlag {
				turn.Lock()
				defer turn.Unlock()
			}
			for j := range min(*transfersFlag, len(order)) {
				t.transferrers = append(t.transferrers, c.readers[order[(i**transfersFlag+j)%len(order)]])
			}
			if c.javaBrowsers != nil {
				t.javaBrowser = c.javaBrowsers[(i+rotation)%len(c.javaBrowsers)]
			}
			run(t)
		})
		return []round{trials}
	}
}

func (c *comparison) phase(name string, run func() []round) {
	c.events.Println("phase", name)
	begin, before, load := time.Now(), c.net.Stats(), newReport()
	stop := load.watchLoad(c.net)
	rounds := run()
	stop()
	late := c.net.Stats().LateSince(before)
	fmt.Printf("%s %s: %.1f %% of packets late; load average %.1f, at most %.1f\n",
		time.Now().Format(time.TimeOnly), name, 100*late, medianOf(load.loads), slices.Max(load.loads))
	for i, t := range rounds[0] {
		c.recordCounters(i, t, time.Since(begin))
	}
	if late > maxLate {
		c.discarded = append(c.discarded, name)
		return
	}
	for _, trials := range rounds {
		c.pairs.add(c.seed, trials)
		for i, t := range trials {
			for kind, values := range t.values {
				c.results[i].add(kind, values...)
			}
		}
	}
}

// recordCounters records how the counters of site i changed in a trial. False alarms count even if
// the phase is discarded, because a busy machine does not excuse them. The other counters are
// recorded only for trials without faults.
func (c *comparison) recordCounters(i int, t *trial, took time.Duration) {
	before, after := c.last[i], c.counters(t.site)
	c.last[i] = after
	if before == nil { // the start is not steady state
		return
	}
	for name, value := range after {
		change := value - before[name]
		if name == suspicions || name == losses {
			c.results[i].add(unexplainedKind(name), max(0, change-float64(t.faults)))
		} else if t.faults == 0 {
			t.add(name, change)
		}
	}
	if t.faults == 0 {
		t.add(seconds, took.Seconds())
	}
}
