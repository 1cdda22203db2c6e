package admin

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
)

// A jsonHistory is the decoded form of /history.json.
type jsonHistory struct {
	Role      string
	At        time.Time
	Step      int `json:"step_seconds"`
	Points    int
	Truncated bool
	Charts    []struct {
		Name, Kind, Unit, Title string
		Lines                   []struct {
			Name   string
			Points []*float64
		}
	}
}

// line returns the points of a line, with -1 for unknown values. It returns nil if there is no such
// line.
func (h jsonHistory) line(chart, name string) (all []float64) {
	for _, c := range h.Charts {
		for _, l := range c.Lines {
			for _, v := range l.Points {
				switch {
				case c.Name != chart || l.Name != name:
				case v == nil:
					all = append(all, -1)
				default:
					all = append(all, *v)
				}
			}
		}
	}
	return all
}

func getHistory(t *testing.T, w *Watcher, span string) (h jsonHistory) {
	t.Helper()
	code, text := get(w.Handler(), "/history.json"+span)
	if err := json.Unmarshal([]byte(text), &h); err != nil || code != 200 {
		t.Fatalf("GET /history.json = %d, JSON error %v: %s", code, err, text)
	}
	return h
}

// timedSource returns a Source whose metrics are set by change, as a function of the seconds since
// start.
func timedSource(start time.Time, change func(s *Snapshot, second int)) Source {
	return func() *Snapshot {
		s := &Snapshot{Role: RoleBalancer, Name: "b1"}
		change(s, int(time.Since(start)/time.Second))
		return s
	}
}

// TestHistory checks that points are averages, rates or differences, depending on the kind of
// chart.
func TestHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := Watch(timedSource(time.Now(), func(s *Snapshot, second int) {
			Measure(s, "onelease_balancer_frontend_leases", 3, "r1")
			if second >= 10 && second < 20 {
				Measure(s, "onelease_balancer_frontend_leases", second%5, "r2")
			}
			Measure(s, "onelease_balancer_issued_term", min(1, second/3)+min(1, second/12))
			MeasureIf(s, "onelease_balancer_frontend_router_up", second < 7, "r1")
			MeasureIf(s, "onelease_balancer_frontend_router_up", true, "r2")
			Measure(s, "onelease_frontend_packets_in_total", 1000+40*second)
			if second >= 8 { // the node leads from here on, and has already published once
				Measure(s, "onelease_balancer_publishes_total", 1+max(0, second-20))
			}
		}))
		defer w.Close()
		if h := getHistory(t, w, ""); len(h.Charts) != 0 || h.Role != RoleBalancer {
			t.Errorf("initial history = %+v, want a balancer without charts", h)
		}
		time.Sleep(25*time.Second + time.Millisecond)
		h := getHistory(t, w, "?span=hour")
		if h.Step != 5 || h.Points != points || !h.At.Equal(time.Date(2000, 1, 1, 0, 0, 25, 0, time.UTC)) || h.Truncated {
			t.Errorf("history = %+v, want a complete one with 5 s steps, ending at 00:00:25", h)
		}
		for _, want := range []struct {
			chart, name string
			points      []float64
		}{
			{"leases", "r1", []float64{3, 3, 3, 3, 3}},
			{"leases", "r2", []float64{-1, -1, 2, 2, -1}},
			{"failovers", "issued", []float64{0, 0, 1, 0, 0}},
			{"routers", "reported by frontends", []float64{2, 1.4, 1, 1, 1}},
			{"packets", "in", []float64{40, 40, 40, 40, 40}},
			{"publishes", "", []float64{-1, 1, 0, 0, 4}},
			{"ready", "", []float64{1, 1, 1, 1, 1}},
			{"stalls", "late", nil},
		} {
			if got := h.line(want.chart, want.name); !slices.Equal(got, want.points) {
				t.Errorf("line %s of chart %s = %v, want %v", want.name, want.chart, got, want.points)
			}
		}
		if code, _ := get(w.Handler(), "/history.json?span=year"); code != 400 {
			t.Errorf("status for span=year = %d, want 400", code)
		}
	})
}

// TestHistoryEnds checks that the history keeps exactly one hour of fine points and one day of
// coarse points.
func TestHistoryEnds(t *testing.T) {
	h, start := newHistory(time.Now()), time.Now()
	var now time.Time
	for second := 0; second <= 26*3600; second += 3 {
		now = h.start.Add(time.Duration(second) * time.Second)
		h.add(now, []sample{
			{"onelease_frontend_tunnels", float64(second / 3600), nil, "", false}, {"onelease_frontend_packets_in_total", float64(7 * second), nil, "", false},
			{"onelease_balancer_publishes_total", float64(second / 60), nil, "", false},
		})
	}
	for _, c := range []struct {
		span, chart    string
		oldest, newest float32
	}{
		{"hour", "tunnels", 25, 25}, {"day", "tunnels", 2, 25}, {"hour", "packets", 7, 7}, {"day", "packets", 7, 7}, {"day", "publishes", 2, 2},
	} {
		p, _ := h.past(&Snapshot{}, c.span, now)
		i := slices.IndexFunc(p.Charts, func(l ChartLines) bool { return l.Name == c.chart })
		got := p.Charts[i].Lines[0].Points
		if len(got) != points || got[0] != c.oldest || got[points-1] != c.newest || p.At.Sub(start).Round(time.Second) != 26*time.Hour {
			t.Errorf("chart %s, span %s: %d points until %v, from %v to %v; want %v to %v", c.chart, c.span, len(got), p.At, got[0], got[len(got)-1], c.oldest, c.newest)
		}
	}
}

// TestHistoryGap checks that points are unknown while a node is stuck, and that a counter's
// increase during the gap is averaged over the whole gap.
func TestHistoryGap(t *testing.T) {
	start := time.Now()
	h := newHistory(start)
	record := func(second int, count float64) {
		h.add(start.Add(time.Duration(second)*time.Second), []sample{{"onelease_frontend_packets_in_total", count, nil, "", false}})
	}
	for second := range 8 {
		record(second, float64(10*second))
	}
	record(27, 270)
	record(30, 300)
	l := h.lines[lineKey{slices.IndexFunc(Charts, func(c Chart) bool { return c.Name == "packets" }), 0, "in"}]
	got := fmt.Sprint(l.fine[:6])
	if got != "[10 10 NaN NaN NaN 10]" {
		t.Errorf("points = %s, want [10 10 NaN NaN NaN 10]", got)
	}
	record(31, 5) // the counter was reset
	record(35, 45)
	if got := l.fine[6]; got != 35./4 { // 30 from second 27 to 30, plus 5 until second 31
		t.Errorf("rate after the reset = %v, want 8.75", got)
	}
}

// TestHistoryAgain checks that when a balancer leads again, the LeaseSets that it published earlier
// are not counted a second time.
func TestHistoryAgain(t *testing.T) {
	h, start := newHistory(time.Now()), time.Now()
	leads := func(second int) bool { return (second >= 2 && second < 7) || second >= 16 }
	for second := range 21 {
		var samples []sample
		if leads(second) {
			samples = append(samples, sample{"onelease_balancer_publishes_total", float64(50 + second), nil, "", false})
		}
		h.add(start.Add(time.Duration(second)*time.Second), samples)
	}
	l := h.lines[lineKey{slices.IndexFunc(Charts, func(c Chart) bool { return c.Name == "publishes" }), 0, ""}]
	if got := fmt.Sprint(l.fine[:4]); got != "[54 2 NaN 13]" {
		t.Errorf("points = %s, want [54 2 NaN 13]", got)
	}
}

// TestHistoryPlaces checks that a new line replaces one that is no longer reported, and that the
// history is marked as full if too many lines are active at once.
func TestHistoryPlaces(t *testing.T) {
	h, start := newHistory(time.Now()), time.Now()
	record := func(second int, names ...string) {
		var samples []sample
		for _, name := range names {
			samples = append(samples, sample{"onelease_balancer_frontend_leases", 1, []string{name}, "", false})
		}
		h.add(start.Add(time.Duration(second)*time.Second), samples)
	}
	for i := range 3 * maxLines {
		record(i, "stays", fmt.Sprint("r", i))
	}
	leases := slices.IndexFunc(Charts, func(c Chart) bool { return c.Name == "leases" })
	if len(h.lines) != maxLines || h.full || h.lines[lineKey{leases, 0, "stays"}] == nil || h.lines[lineKey{leases, 0, fmt.Sprint("r", 3*maxLines-1)}] == nil {
		t.Errorf("%d lines, full = %v; want maxLines including the persistent and the newest line, and not full", len(h.lines), h.full)
	}
	var all []string
	for i := range maxLines + 1 {
		all = append(all, fmt.Sprint("n", i))
	}
	for i := range 3 {
		record(1000+i, all...)
	}
	if len(h.lines) != maxLines || !h.full {
		t.Errorf("with %d active names: %d lines, full = %v; want maxLines and full", len(all), len(h.lines), h.full)
	}
}

// TestCharts checks that each chart uses existing metrics of the right kind, and that its curves
// have unique names.
func TestCharts(t *testing.T) {
	counters := map[string]bool{}
	for _, g := range Groups {
		for _, m := range g.Metrics {
			counters[m.Name] = m.Counter
		}
	}
	for _, c := range Charts {
		names := map[string]bool{}
		for _, curve := range c.curves {
			counter, ok := counters[curve.metric]
			if !ok || counter != (c.Kind == Rate || c.Kind == Count) {
				t.Errorf("chart %s: metric %s: exists = %v, counter = %v; want a metric suitable for a %s chart", c.Name, curve.metric, ok, counter, c.Kind)
			}
			if names[curve.name] {
				t.Errorf("chart %s has two curves named %q", c.Name, curve.name)
			}
			names[curve.name] = true
		}
		if c.Title == "" || c.Unit == "" || strings.Contains(c.Title+c.Unit, "|") {
			t.Errorf("chart %s: title = %q, unit = %q; want both set and without |", c.Name, c.Title, c.Unit)
		}
	}
}

func TestReleaseLeavesAGap(t *testing.T) {
	now := time.Now()
	h := newHistory(now)
	for _, step := range []struct{ service, disk bool }{{true, true}, {false, true}, {false, false}, {true, true}} {
		var s Snapshot
		s.Need("service", step.service, "", "")
		s.Need("disk", step.disk, "", "")
		s.MarkPaused(controlpb.Cause_CAUSE_RELEASE, "service")
		h.add(now, s.common())
		now = now.Add(fineStep)
	}
	past, _ := h.past(new(Snapshot), "hour", now)
	if got, want := fmt.Sprint(past.Charts[0].Lines[0].Points), "[1 NaN 0]"; got != want {
		t.Errorf("readiness before a release, during it, and with a fault = %s, want %s", got, want)
	}
}
