package admin

import (
	"cmp"
	"math"
	"strings"
	"time"
)

// The history covers the last hour at a resolution of 5 s, and the last day at a resolution of 2
// min. Each time series (a line) takes 6 KiB. A site on three routers has about 50 lines, and a
// node keeps at most maxLines.
const (
	points   = 720
	fineStep = 5 * time.Second
	coarse   = 24 // fine steps in a coarse one
	maxLines = 256
)

// noData is the value of a point without data.
var noData = float32(math.NaN())

// A history holds the past values of the metrics in Charts. It aggregates the samples of each
// Snapshot into points, one for each time step.
type history struct {
	start     time.Time
	steps     int // number of completed fine steps
	snapshots int
	last      time.Time // time of the last Snapshot
	closed    time.Time // time of the last Snapshot in a completed step
	lines     map[lineKey]*line
	full      bool // a line was dropped because of maxLines
}

// A lineKey identifies a line by the metric's position in Charts and the line's name.
type lineKey struct {
	chart, curve int
	name         string
}

// A line is the time series of one metric with one set of label values. Its points are stored in
// ring buffers indexed by step number, so a given step has the same index in all lines.
type line struct {
	fine, coarse         [points]float32
	value                float64
	seen                 int // number of the last Snapshot that contained the line
	fineMean, coarseMean mean
}

// A mean collects the values of one point.
type mean struct{ sum, count float64 }

func (m *mean) add(v float64) {
	m.sum += v
	m.count++
}

func newHistory(now time.Time) *history {
	return &history{start: now, last: now, closed: now, lines: map[lineKey]*line{}}
}

// add adds the samples of a Snapshot.
func (h *history) add(now time.Time, samples []sample) {
	h.advance(now)
	values := map[lineKey]float64{}
	for _, s := range samples {
		if s.paused {
			continue
		}
		for _, p := range plotted[s.metric] {
			c := Charts[p.chart].curves[p.curve]
			values[lineKey{p.chart, p.curve, c.lineName(s.labels)}] += s.value * cmp.Or(c.scale, 1)
		}
	}
	first := h.snapshots == 0
	h.snapshots++
	for key, value := range values {
		if l := h.line(key); l != nil {
			l.record(Charts[key.chart].Kind, value, h.snapshots, first)
		}
	}
	h.last = now
}

func (c curve) lineName(labels []string) string {
	name := c.name
	if !c.sum && len(labels) > 0 {
		name = strings.TrimSpace(strings.Join(labels, " ") + " " + name)
	}
	return name
}

// line returns the line for key, creating it if necessary. If there are already maxLines, it
// replaces the line that has been absent from Snapshots for longest. If none is absent, it returns
// nil.
func (h *history) line(key lineKey) *line {
	if l := h.lines[key]; l != nil {
		return l
	}
	if len(h.lines) >= maxLines && !h.evict() {
		h.full = true
		return nil
	}
	l := &line{}
	for i := range points {
		l.fine[i], l.coarse[i] = noData, noData
	}
	h.lines[key] = l
	return l
}

func (h *history) evict() bool {
	var oldest lineKey
	minSeen := h.snapshots - 1
	for key, l := range h.lines {
		if l.seen < minSeen {
			oldest, minSeen = key, l.seen
		}
	}
	if minSeen == h.snapshots-1 {
		return false
	}
	delete(h.lines, oldest)
	return true
}

// record adds a value from a Snapshot. A counter that appears after the first Snapshot is assumed
// to have started at 0. One that was absent for a while, such as a leader's counters while the node
// is a follower, continues from its last value.
func (l *line) record(kind Kind, value float64, snapshot int, first bool) {
	before := l.value
	if first {
		before = value
	}
	l.value = value
	l.seen = snapshot
	switch kind {
	case Level:
		l.fineMean.add(value)
	case Changes:
		changed := 0.0
		if before != 0 && before != value {
			changed = 1
		}
		l.fineMean.add(changed)
	default:
		if value < before { // the counter was reset
			before = 0
		}
		l.fineMean.add(value - before)
	}
}

// advance completes the steps whose time has passed, and stores their points.
func (h *history) advance(now time.Time) {
	elapsed := int(now.Sub(h.start) / fineStep)
	if elapsed <= h.steps {
		return
	}
	covered := h.last.Sub(h.closed).Seconds()
	h.closed = h.last
	for first := true; h.steps < elapsed; first = false {
		for key, l := range h.lines {
			value := noData
			if first {
				value = l.fineMean.point(Charts[key.chart].Kind, covered)
			}
			l.put(Charts[key.chart].Kind, h.steps, value)
		}
		h.steps++
	}
}

// point returns the value of the point, and resets m. For a Rate, seconds is the time that the
// samples cover.
func (m *mean) point(kind Kind, seconds float64) float32 {
	defer func() { *m = mean{} }()
	switch {
	case m.count == 0, kind == Rate && seconds <= 0:
		return noData
	case kind == Rate:
		return float32(m.sum / seconds)
	case kind == Level:
		return float32(m.sum / m.count)
	}
	return float32(m.sum)
}

// put stores the point of a fine step. If that completes a coarse step, it stores the coarse point
// too.
func (l *line) put(kind Kind, step int, value float32) {
	l.fine[step%points] = value
	if !math.IsNaN(float64(value)) {
		l.coarseMean.add(float64(value))
	}
	if (step+1)%coarse > 0 {
		return
	}
	if kind == Rate {
		kind = Level // a coarse rate is the average of the fine rates
	}
	l.coarse[step/coarse%points] = l.coarseMean.point(kind, 0)
}
