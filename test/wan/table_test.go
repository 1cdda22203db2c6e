//go:build linux

package wan

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
)

// samples holds measured values by kind. The zero value is empty.
type samples struct {
	mu     sync.Mutex
	values map[string][]float64
}

// failedKind returns the kind under which failed requests are recorded.
func failedKind(kind string) string { return kind + " (failed)" }

func (s *samples) add(kind string, values ...float64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.values == nil {
		s.values = map[string][]float64{}
	}
	s.values[kind] = append(s.values[kind], values...)
}

func (s *samples) sorted(kind string) []float64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(slices.Values(s.values[kind]))
}

func (s *samples) sum(kind string) (sum float64) {
	for _, v := range s.sorted(kind) {
		sum += v
	}
	return sum
}

// successCount returns how many requests of a kind succeeded, and how many there were.
func (s *samples) successCount(kind string) (ok, all int) {
	ok = len(s.sorted(kind))
	return ok, ok + len(s.sorted(failedKind(kind)))
}

func quantile(sorted []float64, q float64) float64 {
	if len(sorted) == 0 {
		return math.NaN()
	}
	at := q * float64(len(sorted)-1)
	return (sorted[int(at)] + sorted[int(math.Ceil(at))]) / 2
}

// A row formats the samples of one kind.
type row struct {
	title, kind string
	format      func(*samples) string
}

func pageRow(kind string) row {
	return row{kind + ": served, p50, p95 s", kind, func(s *samples) string {
		ok, all := s.successCount(kind)
		return fmt.Sprintf("%d/%d %.1f %.1f", ok, all, quantile(s.sorted(kind), 0.5), quantile(s.sorted(kind), 0.95))
	}}
}

func spreadRow(kind string) row {
	return row{kind + ": p5, p50, p95 s", kind, func(s *samples) string {
		v := s.sorted(kind)
		return fmt.Sprintf("%.1f %.1f %.1f", quantile(v, 0.05), quantile(v, 0.5), quantile(v, 0.95))
	}}
}

func countRow(kind string) row {
	return row{kind, kind, func(s *samples) string {
		ok, all := s.successCount(kind)
		return fmt.Sprintf("%d/%d", ok, all)
	}}
}

func medianRow(kind string) row {
	return row{kind, kind, func(s *samples) string {
		v := s.sorted(kind)
		if len(v) < 2 {
			return fmt.Sprintf("%.1f", quantile(v, 0.5))
		}
		return fmt.Sprintf("%.1f (%.1f-%.1f, n=%d)", quantile(v, 0.5), v[0], v[len(v)-1], len(v))
	}}
}

func ratioRow(title, kind, per string, scale float64) row {
	return row{title, kind, func(s *samples) string {
		if s.sum(per) == 0 {
			return "-"
		}
		return fmt.Sprintf("%.1f", scale*s.sum(kind)/s.sum(per))
	}}
}

func sumRow(title, kind string) row {
	return row{title, kind, func(s *samples) string { return fmt.Sprint(s.sum(kind)) }}
}

func rows() []row {
	all := []row{medianRow(startTime)}
	for _, router := range []string{i2pdRouter, javaRouter} {
		all = append(all, pageRow(emptyCacheOf(router)), pageRow(warmCacheOf(router)), pageRow(morePortsOf(router)))
		all = append(all, spreadRow(roundTripOf(router)))
		for _, c := range causes {
			all = append(all, sumRow(c.kind(router), c.kind(router)))
		}
	}
	for _, kind := range []string{firstVisit, repeatVisit, smallPage, pageOf("Java I2P"), pageOf("Onelease"), sixCold, sixWarm, pageAtFault, pageAfter} {
		all = append(all, pageRow(kind))
	}
	for _, d := range []direction{download, upload} {
		all = append(all, medianRow(speedOf(d, 1)), countRow(steadyOf(d, 1)), medianRow(speedOf(d, 8)), countRow(steadyOf(d, 8)))
	}
	all = append(all, medianRow(windowShare), medianRow(siteCPU), medianRow(edgeCPU), medianRow(roundTripLen))
	for _, f := range faults {
		for _, d := range []direction{download, upload} {
			all = append(all, medianRow(pauseOf(f, d, "s")), medianRow(pauseOf(f, d, "round trips")))
		}
		all = append(all, medianRow(recoveryOf(f)))
	}
	return append(all,
		countRow(survivors),
		ratioRow("packets retransmitted, %", retransmits, packetsOut, 100),
		sumRow("streams refused for overload", sheds),
		sumRow("paths tried", pathTrials),
		sumRow("paths that were faster", pathsWon),
		ratioRow("tunnel builds that succeeded, %", builds+`{result="succeeded"}`, builds, 100),
		ratioRow("lookups that found, %", lookups+`{result="found"}`, lookups, 100),
		sumRow("messages that routers dropped", drops),
		ratioRow("LeaseSets at a floodfill per 10 min", leaseSets, seconds, 600),
		sumRow("false router suspicions", unexplainedKind(suspicions)),
		sumRow("false router losses", unexplainedKind(losses)),
	)
}

// unexplainedKind returns the sample kind for the part of a counter that injected faults do not
// explain.
func unexplainedKind(counter string) string { return counter + " (false)" }

// table formats a column for each site, without the rows that have no samples.
func table(sites []*site, results []samples) string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 1, ' ', 0)
	for _, s := range sites {
		fmt.Fprint(w, "\t| ", s.name)
	}
	fmt.Fprintln(w)
	for _, r := range rows() {
		cells, empty := []string{r.title}, true
		for i := range results {
			cell := "-"
			if _, n := results[i].successCount(r.kind); n > 0 {
				cell, empty = r.format(&results[i]), false
			}
			cells = append(cells, cell)
		}
		if !empty {
			fmt.Fprintln(w, strings.Join(cells, "\t| "))
		}
	}
	w.Flush()
	return text.String()
}
