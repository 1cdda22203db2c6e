//go:build linux

package wan

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func experienceOf(seconds ...float64) (e experience) {
	for _, s := range seconds {
		e.add("visitor", s)
	}
	return e
}

func findDisturbance(name string) *disturbance {
	return disturbances[slices.IndexFunc(disturbances, func(d *disturbance) bool { return d.name == name })]
}

func TestJudge(t *testing.T) {
	const roundTrip = 1.5
	one, three := layouts[0], layouts[1]
	limits := map[cellKey]limit{{"edge", "cut-900"}: {seconds: 60}, {"edge", "cut-120"}: {seconds: never}}
	for _, c := range []struct {
		name          string
		layout        *layout
		disturbance   string
		site, control []float64
		want          verdict
	}{
		{"within two round trips", one, "cut-20", []float64{1, 5, 13}, []float64{1, 2, 10}, met},
		{"median too long", one, "cut-20", []float64{1, 5.1, 6}, []float64{1, 2, 10}, missed},
		{"maximum too long", one, "cut-20", []float64{1, 1, 13.1}, []float64{1, 2, 10}, missed},
		{"a visitor is never served", one, "cut-20", []float64{1, 1, never}, []float64{1, 2, 119}, missed},
		{"nor is the control's", one, "cut-20", []float64{1, 1, never}, []float64{1, 2, never}, met},
		{"most are never served", one, "cut-20", []float64{1, never, never}, []float64{1, 2, never}, missed},
		{"more are never served", one, "cut-20", []float64{1, never, never, never}, []float64{1, 2, never, never}, missed},
		{"masked", three, "cut-20", []float64{1, 15}, nil, met},
		{"not masked", three, "cut-20", []float64{1, 1, 15.1}, nil, missed},
		{"the network cannot be masked", three, "builds", []float64{20}, []float64{20}, met},
		{"start", three, "start", []float64{50}, []float64{20}, met},
		{"slow start", one, "edge-new", []float64{51}, []float64{20}, missed},
		{"known limit", one, "cut-900", []float64{60}, []float64{20}, limited},
		{"no limit allows never", one, "cut-120", []float64{never}, []float64{20}, missed},
		{"restart", one, "onelease-restart", []float64{15}, []float64{2}, met},
		{"slow restart", one, "onelease-restart", []float64{16}, []float64{20}, missed},
		{"beyond a known limit", one, "cut-900", []float64{61}, []float64{20}, missed},
	} {
		o := outcome{experienceOf(c.site...), experienceOf(c.control...)}
		if got := judge(c.layout, findDisturbance(c.disturbance), o, roundTrip, limits); got != c.want {
			t.Errorf("%s: verdict = %d, want %d", c.name, got, c.want)
		}
	}
}

func TestJavaLimitExcusesOnlyJava(t *testing.T) {
	for slow, want := range map[string]verdict{javaPrefix + "new": limited, "i2pd new": missed} {
		site := experienceOf(2)
		site.add(slow, 60)
		if got := judge(layouts[1], findDisturbance("cut-120"), outcome{Site: site}, 1.5, knownLimits); got != want {
			t.Errorf("verdict if %s waits = %d, want %d", slow, got, want)
		}
	}
}

func TestBrowsing(t *testing.T) {
	at := func(second int) time.Time { return time.Unix(int64(second), 0) }
	requests := []request{
		{at(0), at(2), true},
		{at(11), at(41), false},
		{at(16), at(34), true},
		{at(26), at(35), true},
		{at(31), at(61), false},
	}
	if gap := longestGap(requests, at(10)); gap != 23 {
		t.Errorf("longest gap = %v, want 23", gap)
	}
	for _, c := range []struct {
		masked bool
		wait   float64
		lost   int
	}{{false, 4, 2}, {true, never, 3}} {
		var e experience
		wait := e.addBrowsing(requests, at(10), at(30), c.masked)
		if wait != c.wait || e.Lost != c.lost || !slices.Equal(e.RoundTrips, []float64{2}) {
			t.Errorf("masked %t: wait = %v, experience = %#v, want a wait of %v, %d lost and a round trip of 2", c.masked, wait, e, c.wait, c.lost)
		}
	}
}

func TestReportTable(t *testing.T) {
	r := newReport()
	control := experienceOf(1, 2, 9)
	control.RoundTrips, control.Lost = []float64{1.5}, 3
	r.add(cellKey{"edge", "cut-5"}, outcome{experienceOf(1, 4.9, 11), control})
	r.add(cellKey{"edge", "cut-20"}, outcome{experienceOf(1, 2, never), control})
	r.add(cellKey{"edges", "cut-20"}, outcome{Site: experienceOf(1, 20)})
	r.invalidate(cellKey{"machine", "fsync"})
	table, misses := r.table(map[cellKey]limit{{"edges", "cut-20"}: {seconds: 30}})
	for _, row := range []string{
		"| line cut for 5 s | 4.9/11 (2.0/9.0, 3 lost) |  |  |  |  |\n",
		"| line cut for 20 s | **2.0/never×1** (2.0/9.0, 3 lost) | 20/20 † |  |  |  |\n",
		"| fsync takes 3 s, for 60 s |  |  | **not measured** |  |  |\n",
		"Round trip 1.5 s.",
	} {
		if !strings.Contains(table, row) {
			t.Errorf("table lacks %q:\n%s", row, table)
		}
	}
	if len(misses) != 2 || strings.Contains(table, "cold start") {
		t.Errorf("misses = %q, want two, and no row without a measurement in:\n%s", misses, table)
	}
}
