package admin

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"
)

// A History is the content of /history.json: the past values of the node's metrics in Charts, for
// an hour or for a day.
type History struct {
	Role string `json:"role"`
	Name string `json:"name"`
	// At is the end of the newest point, by the node's clock, and Step the length of a point in
	// seconds.
	At   time.Time `json:"at"`
	Step int       `json:"step_seconds"`
	// Points is the maximum number of points in a line. There are fewer shortly after the node
	// starts.
	Points int `json:"points"`
	// Truncated is set if there were more lines than a node keeps.
	Truncated bool         `json:"truncated"`
	Charts    []ChartLines `json:"charts"`
}

// ChartLines are the lines of a Chart. A line without a name is the chart's only line.
type ChartLines struct {
	Chart
	Lines []Line `json:"lines"`
}

// A Line is a named series of points, oldest first.
type Line struct {
	Name   string `json:"name"`
	Points Points `json:"points"`
}

// Points is a series of values. NaN means no data, and is encoded as null in JSON.
type Points []float32

// MarshalJSON implements json.Marshaler.
func (p Points) MarshalJSON() ([]byte, error) {
	b := []byte{'['}
	for i, v := range p {
		if i > 0 {
			b = append(b, ',')
		}
		if math.IsNaN(float64(v)) {
			b = append(b, "null"...)
			continue
		}
		b = strconv.AppendFloat(b, float64(v), 'g', 4, 32)
	}
	return append(b, ']'), nil
}

// past returns the History for a span, which is "hour" or "day". It reports false for any other
// span.
func (h *history) past(s *Snapshot, span string, now time.Time) (History, bool) {
	step := fineStep
	steps := h.steps
	ring := func(l *line) *[points]float32 { return &l.fine }
	switch span {
	case "", "hour":
	case "day":
		step = coarse * fineStep
		steps = h.steps / coarse
		ring = func(l *line) *[points]float32 { return &l.coarse }
	default:
		return History{}, false
	}
	ago := now.Sub(h.start) - time.Duration(steps)*step // monotonic, so correct even if the clock was set
	p := History{
		Role:      s.Role,
		Name:      s.Name,
		At:        now.Add(-ago).UTC().Truncate(time.Millisecond),
		Step:      int(step.Seconds()),
		Points:    points,
		Truncated: h.full,
		Charts:    []ChartLines{},
	}
	for _, key := range slices.SortedFunc(maps.Keys(h.lines), lineKey.compare) {
		known, ok := pointsOf(ring(h.lines[key]), steps)
		if !ok {
			continue
		}
		if n := len(p.Charts); n == 0 || p.Charts[n-1].Name != Charts[key.chart].Name {
			p.Charts = append(p.Charts, ChartLines{Chart: Charts[key.chart]})
		}
		chart := &p.Charts[len(p.Charts)-1]
		chart.Lines = append(chart.Lines, Line{key.name, known})
	}
	return p, true
}

func (k lineKey) compare(other lineKey) int {
	return cmp.Or(cmp.Compare(k.chart, other.chart), cmp.Compare(k.curve, other.curve), cmp.Compare(k.name, other.name))
}

// pointsOf returns the last points of a ring, oldest first, and whether any of them has data.
func pointsOf(ring *[points]float32, steps int) (known Points, ok bool) {
	for i := max(0, steps-points); i < steps; i++ {
		v := ring[i%points]
		known = append(known, v)
		ok = ok || !math.IsNaN(float64(v))
	}
	return known, ok
}
