package observer

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

var (
	benchSites   = flag.Int("sites", 0, "sites for each of -routers in TestSoakInvisibility, and half of those on one router; make bench-observer sets 48")
	benchRouters = flag.String("routers", "3", "numbers of routers to compare with one router, separated by commas")
	benchHours   = flag.Int("hours", 1, "hours for which each site is observed")
	benchPeers   = flag.Int("peers", 30_000, "peers in the simulated network")
	benchDump    = flag.String("dump", "", "`file` to which each site is appended as a line of JSON")
	benchLoad    = flag.String("load", "", "`file` of an earlier -dump, whose sites are scored too")
)

// targetScore is the highest acceptable accuracy of an observer that counts a site's routers.
const targetScore = 0.60

// verdict is the last line of the output, if TestSoakInvisibility has run.
var verdict string

// TestSoakInvisibility measures how well observers distinguish a site on several Onelease routers from a site on
// one. balancer/fleet/DESIGN.md has the results.
func TestSoakInvisibility(t *testing.T) {
	if *benchSites == 0 && *benchLoad == "" {
		t.Skip("takes 20 minutes: run make bench-observer")
	}
	counts := []int{1, 1} // the second is the control
	for field := range strings.SplitSeq(*benchRouters, ",") {
		count, err := strconv.Atoi(field)
		if err != nil || count < 2 || count > 64 {
			t.Fatalf("-routers has %q, want numbers from 2 to 64", field)
		}
		counts = append(counts, count)
	}
	n := newNetworkOf(*benchPeers, time.Duration(*benchHours)*time.Hour)
	all := loadRecords(t, *benchLoad)
	all = append(all, n.runRounds(t, *benchSites, counts)...)

	byRouters := map[int][]*record{}
	for _, r := range all {
		byRouters[r.Routers] = append(byRouters[r.Routers], r)
	}
	var one, control []*record
	for pair := range slices.Chunk(byRouters[1], 2) {
		one, control = append(one, pair[0]), append(control, pair[1:]...)
	}
	if len(control) < folds {
		t.Fatalf("%d sites on each side, want at least %d", len(control), folds)
	}

	fmt.Printf("Steady state: accuracy (95 %% interval)\n%-14s %-7s %-18s %-18s %-18s %s\n", "routers", "sites", "reader, 1 h", "reader, whole", "floodfill, 1 h", "floodfill, whole")
	printScores("1 and 1", one, control)
	if distinguishable(one, control) {
		t.Fatal("the control distinguishes two groups of sites on one router, so no score is valid: check that the sites are independent")
	}

	var worst score
	for _, count := range counts[2:] {
		if len(byRouters[count]) < folds {
			t.Fatalf("%d sites on %d routers, want at least %d", len(byRouters[count]), count, folds)
		}
		for _, s := range printScores(fmt.Sprint("1 and ", count), byRouters[1], byRouters[count]) {
			if s.accuracy > worst.accuracy {
				worst = s
			}
			if s.accuracy > targetScore || s.low > 0.5 {
				t.Errorf("1 and %d routers: score %v, want at most %.2f, and no interval above 0.5", count, s, targetScore)
			}
		}
	}
	printCosts(byRouters, counts[1:])
	n.printStock(byRouters, counts[1:])
	verdict = fmt.Sprintf("worst score: %v; target: at most %.2f", worst, targetScore)
}

// runRounds runs a site for each of the numbers of routers in each round, and prints its progress.
func (n *network) runRounds(t *testing.T, rounds int, routers []int) (all []*record) {
	fmt.Printf("%d rounds with sites on %v routers, each observed for %v\n", rounds, routers, n.end.Sub(n.start))
	began := time.Now()
	for round := 1; round <= rounds; round++ {
		sites := n.oneleaseSites(t, routers...)
		dumpRecords(t, *benchDump, sites)
		for _, r := range sites {
			r.stored = nil
		}
		all = append(all, sites...)

		elapsed := time.Since(began)
		remaining := elapsed / time.Duration(round) * time.Duration(rounds-round)
		fmt.Printf("round %d of %d done after %v; about %v remain\n", round, rounds, elapsed.Round(time.Second), remaining.Round(time.Second))
	}
	return all
}

// An observer sees some of the features.
type observer func(feature string) bool

func reader(feature string) bool {
	return !strings.HasPrefix(feature, "Store:") && feature != storeRateFeature
}

func floodfill(string) bool { return true }

func hourly(r *record) []sample     { return r.Hours }
func whole(r *record) []sample      { return []sample{r.Whole} }
func afterCrash(r *record) []sample { return []sample{r.AfterCrash} }

func group(sites []*record, period func(*record) []sample) (g sampleGroup) {
	for _, r := range sites {
		g = append(g, period(r))
	}
	return g
}

// allScores returns the scores of each observer, for single hours and for the whole period.
func allScores(a, b []*record) (scores []score) {
	for _, sees := range []observer{reader, floodfill} {
		for _, period := range []func(*record) []sample{hourly, whole} {
			scores = append(scores, classify(group(a, period), group(b, period), sees))
		}
	}
	return scores
}

func printScores(title string, a, b []*record) []score {
	fmt.Printf("%-14s %-7s", title, fmt.Sprint(len(a), "+", len(b)))
	scores := allScores(a, b)
	for _, s := range scores {
		fmt.Printf(" %-18v", s)
	}
	feature, distance := largestDifference(group(a, whole), group(b, whole))
	fmt.Printf(" largest difference: %q, %.1f standard errors\n", feature, distance)
	return scores
}

func printCosts(byRouters map[int][]*record, counts []int) {
	fmt.Printf("\n%-8s %-9s %-7s %-14s %s\n", "routers", "builds/h", "leases", "visits served", "gateway set (repeats seen)")
	for _, count := range counts {
		var builds stats
		sites, visits, served := byRouters[count], 0, 0
		for _, r := range sites {
			builds.add(float64(r.Builds) / r.Crash.Sub(r.Start).Hours())
			visits, served = visits+r.Visits, served+r.Served
		}
		size, repeats := gatewaySet(sites)
		fmt.Printf("%-8d %-9.0f %-7.2f %-14s %.0f (%d)\n", count, builds.mean(), group(sites, whole).featureStats("Leases: number").mean(), fmt.Sprint(served, "/", visits), size, repeats)
	}
	fmt.Printf("\nA router crashes, and restarts after %v: median (maximum)\n%-8s %-19s %-22s %-18s %s\n", downtime, "routers", "dead lease listed", "unreachable", "two leases vanish", "accuracy against 1 router")
	for _, count := range counts {
		var dead, unreachable []time.Duration
		sites, shown, against := byRouters[count], 0, ""
		for _, r := range sites {
			if dead, unreachable = append(dead, r.DeadListed), append(unreachable, r.Unreachable); r.AfterCrash[earlyRemovalsFeature] > 1 {
				shown++
			}
		}
		if count > 1 {
			against = classify(group(byRouters[1], afterCrash), group(sites, afterCrash), reader).String()
		}
		fmt.Printf("%-8d %-19s %-22s %-18s %s\n", count, medianAndMax(dead), medianAndMax(unreachable), fmt.Sprint(shown, "/", len(sites)), against)
	}
}

func medianAndMax(all []time.Duration) string {
	slices.Sort(all)
	return fmt.Sprintf("%.0f (%.0f) s", all[len(all)/2].Seconds(), all[len(all)-1].Seconds())
}

// printStock compares the sites with the model of i2pd, which has no store features.
func (n *network) printStock(byRouters map[int][]*record, counts []int) {
	stock := generateSites(stockSites, n.i2pdSite)
	hours, wholes := n.samples(stock, time.Hour), n.samples(stock, n.end.Sub(n.start))
	fmt.Printf("\nAgainst %d sites on the model of i2pd; no target\n%-8s %-18s %s\n", stockSites, "routers", "reader, 1 h", "reader, whole")
	for _, count := range counts {
		sites := group(byRouters[count], whole)
		feature, distance := largestDifference(wholes, sites)
		fmt.Printf("%-8d %-18v %-18v largest difference: %q, %.1f standard errors\n", count,
			classify(hours, group(byRouters[count], hourly), reader), classify(wholes, sites, reader), feature, distance)
	}
	fmt.Println()
}

func dumpRecords(t *testing.T, path string, sites []*record) {
	if path == "" {
		return
	}
	f, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range sites {
		if err := json.NewEncoder(f).Encode(r); err != nil {
			t.Fatal(err)
		}
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
}

func loadRecords(t *testing.T, path string) (all []*record) {
	if path == "" {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for lines := json.NewDecoder(bufio.NewReader(f)); lines.More(); {
		r := new(record)
		if err := lines.Decode(r); err != nil {
			t.Fatalf("site %d of %s: %v", len(all)+1, path, err)
		}
		if len(r.Hours) != *benchHours {
			t.Fatalf("site %d of %s was observed for %d hours, but -hours is %d", len(all)+1, path, len(r.Hours), *benchHours)
		}
		all = append(all, r)
	}
	return all
}
