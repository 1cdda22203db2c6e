//go:build linux

package wan

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"time"
)

const (
	// longestRest is how long the idlest visitors rest. It delays a site's first disturbance.
	longestRest = 9 * time.Minute
	// patience is how long visitors try to get a page after a disturbance.
	patience = 2 * time.Minute
	// lead is how long active visitors browse before a disturbance.
	lead = 30 * time.Second
	// maxSteps is the number of disturbances that may follow each other on one site.
	maxSteps = 4
	// horizon is when the last disturbance of a site must end, unless it is the only one.
	horizon = 17 * time.Minute
)

// A track is a site and the disturbances that it goes through, one after another.
type track struct {
	layout *layout
	steps  []*disturbance
}

// begins returns when each step begins, counted from the time at which all sites are up.
func (t track) begins() []time.Duration {
	var begins []time.Duration
	free := lead
	for _, d := range t.steps {
		begin := longestRest - d.lasts // visitors return at the end
		if d.isMasked(t.layout) && d.lasts < longestRest {
			begin = longestRest // visitors return at the beginning
		}
		begin = max(begin, free)
		begins = append(begins, begin)
		free = begin + d.lasts + patience
	}
	return begins
}

// with returns the track with one more step, and whether that step fits. Harsh steps come last. Unless
// other members mask it, a harsh step would distort the next one, so there is only one.
func (t track) with(d *disturbance) (_ track, fits bool) {
	if t.steps[0].scope == atStart || d.scope == atStart {
		return t, false
	}
	hasHarsh := t.steps[len(t.steps)-1].scope == harsh
	// A new address and a stepped clock last, so nothing may follow them even if they are masked.
	isLasting := func(d *disturbance) bool { return d.clock || d.name == "address" }
	if d.scope == harsh && hasHarsh && !t.layout.redundant {
		return t, false
	}
	if isLasting(d) && slices.ContainsFunc(t.steps, isLasting) {
		return t, false
	}
	rank := func(d *disturbance) int {
		if isLasting(d) {
			return int(harsh) + 1
		}
		return int(d.scope)
	}
	t.steps = append(slices.Clone(t.steps), d)
	slices.SortStableFunc(t.steps, func(a, b *disturbance) int { return cmp.Compare(rank(a), rank(b)) })
	last := len(t.steps) - 1
	inTime := t.begins()[last]+t.steps[last].lasts <= horizon
	return t, len(t.steps) <= maxSteps && (inTime || d.scope == networkWide)
}

func (t track) edges() int { return t.layout.kind.machines() }

// pack puts a layout's disturbances on few tracks, because every track costs CPU time.
func pack(l *layout, all []*disturbance) (tracks []track) {
	all = slices.Clone(all)
	slices.SortStableFunc(all, func(a, b *disturbance) int {
		return cmp.Or(cmp.Compare(b.scope, a.scope), cmp.Compare(b.lasts, a.lasts))
	})
	for _, d := range all {
		best := -1
		for i, t := range tracks {
			if _, fits := t.with(d); fits && (best < 0 || len(t.steps) < len(tracks[best].steps)) {
				best = i
			}
		}
		if best < 0 {
			tracks = append(tracks, track{l, []*disturbance{d}})
		} else {
			tracks[best], _ = tracks[best].with(d)
		}
	}
	return tracks
}

// A scenario is a cell of the table.
type scenario struct {
	layout      *layout
	disturbance *disturbance
}

func (s scenario) name() string { return s.layout.name + "/" + s.disturbance.name }

func scenariosOf(ls []*layout) (all []scenario) {
	for _, l := range ls {
		for _, d := range disturbances {
			if d.appliesTo(l) {
				all = append(all, scenario{l, d})
			}
		}
	}
	return all
}

// planWaves returns groups of tracks that run side by side in one network. A wave has at most maxEdges
// edges, or one track. Disturbances of the network have a wave of their own.
func planWaves(scenarios []scenario, maxEdges int) (waves [][]track) {
	var shared []track
	edges := maxEdges
	for _, l := range layouts {
		var local, wide []*disturbance
		for _, s := range scenarios {
			switch {
			case s.layout != l:
			case s.disturbance.scope == networkWide:
				wide = append(wide, s.disturbance)
			default:
				local = append(local, s.disturbance)
			}
		}
		shared = append(shared, pack(l, wide)...)
		for _, t := range pack(l, local) {
			if edges+t.edges() > maxEdges {
				waves, edges = append(waves, nil), 0
			}
			edges += t.edges()
			waves[len(waves)-1] = append(waves[len(waves)-1], t)
		}
	}
	if len(shared) > 0 {
		waves = append(waves, shared)
	}
	return waves
}

// selectByName returns the elements that a list of patterns matches, such as "cut-*,edge/address".
// A pattern matches a name or its last part, "all" matches everything, and a leading "!" removes the matches.
func selectByName[T any](all []T, name func(T) string, patterns string) ([]T, error) {
	chosen := map[string]bool{}
	var names []string
	for _, element := range all {
		names = append(names, name(element))
	}
	for pattern := range strings.SplitSeq(patterns, ",") {
		pattern, remove := strings.CutPrefix(pattern, "!")
		found := false
		for _, n := range names {
			whole, _ := path.Match(pattern, n) // a malformed pattern matches nothing
			last, _ := path.Match(pattern, path.Base(n))
			if whole || last || pattern == "all" {
				chosen[n], found = !remove, true
			}
		}
		if !found {
			return nil, fmt.Errorf("%q matches none of %s", pattern, strings.Join(names, ", "))
		}
	}
	return slices.DeleteFunc(slices.Clone(all), func(element T) bool { return !chosen[name(element)] }), nil
}

func TestPlanHasEveryCellOnce(t *testing.T) {
	for _, maxEdges := range []int{1, 40, 200} {
		count := map[cellKey]int{}
		for _, wave := range planWaves(scenariosOf(layouts), maxEdges) {
			edges, wide := 0, wave[0].steps[0].scope == networkWide
			for _, tr := range wave {
				edges += tr.edges()
				if wide && !slices.Equal(tr.begins(), wave[0].begins()) {
					t.Errorf("steps of %s begin at %v, want %v like the network's other sites", tr.layout.name, tr.begins(), wave[0].begins())
				}
				for i, d := range tr.steps {
					count[cellKey{tr.layout.name, d.name}]++
					if (d.scope == networkWide) != wide {
						t.Errorf("%s shares a network with %s", d.name, wave[0].steps[0].name)
					}
					if d.scope == harsh && !tr.layout.redundant && i != len(tr.steps)-1 {
						t.Errorf("%s follows the harsh %s on %s", tr.steps[i+1].name, d.name, tr.layout.name)
					}
				}
			}
			if !wide && len(wave) > 1 && edges > maxEdges {
				t.Errorf("a wave has %d edges, want at most %d", edges, maxEdges)
			}
		}
		for _, l := range layouts {
			for _, d := range disturbances {
				if n := count[cellKey{l.name, d.name}]; n > 1 || (n == 1) != d.appliesTo(l) {
					t.Errorf("%s is planned %d times on %s; applicable: %t", d.name, n, l.name, d.appliesTo(l))
				}
			}
		}
	}
}

func TestSelectByName(t *testing.T) {
	all, name := []string{"a/cut-5", "b/cut-5", "a/cut-900", "a/address"}, func(s string) string { return s }
	for patterns, want := range map[string][]string{
		"all":             all,
		"address,b/cut-5": {"b/cut-5", "a/address"},
		"cut-*,!cut-900":  {"a/cut-5", "b/cut-5"},
		"cut":             nil,
		"":                nil,
	} {
		if got, err := selectByName(all, name, patterns); !slices.Equal(got, want) || (err != nil) != (want == nil) {
			t.Errorf("selection by %q = %v, %v; want %v", patterns, got, err, want)
		}
	}
}
