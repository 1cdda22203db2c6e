package admin

import (
	"math"
	"strings"
	"time"
)

// How much is kept: an hour in points of 5 s, and a day in points of 2 min. A line takes
// 6 KiB; a site on three routers has some 50, and none has more than maxLines.
const (
	points   = 720
	fineStep = 5 * time.Second
	coarse   = 24 // fine steps in a coarse one
	maxLines = 256
)

// nothing is the value of a point without data.
var nothing = float32(math.NaN())

// A history has the past values of the metrics in Charts. It gets the samples of each Snapshot,
// and makes points of them, one for each step of time.
type history struct {
	began  time.Time
	steps  int // fine steps that have ended
	looks  int
	last   time.Time // of the last Snapshot
	closed time.Time // of the last Snapshot in a step that has ended
	lines  map[lineKey]*line
	full   bool // there was no place for a line
}

// A lineKey has the position of the metric in Charts, and the name of its line there.
type lineKey struct {
	chart, curve int
	name         string
}

// A line is one metric with one value of each label. Time is counted in steps, so that all
// lines have theirs at the same places of their rings.
type line struct {
	fine, coarse [points]float32
	value        float64
	seen         int // number of the last Snapshot that had it
	now, long    mean
}

// A mean collects the values of one point.
type mean struct{ sum, count float64 }

func (m *mean) add(v float64) {
	m.sum += v
	m.count++
}

func newHistory(now time.Time) *history {
	return &history{began: now, last: now, closed: now, lines: map[lineKey]*line{}}
}

// add adds the samples of a Snapshot.
func (h *history) add(now time.Time, samples []sample) {
	h.advance(now)
	values := map[lineKey]float64{}
	for _, s := range samples {
		for _, p := range plotted[s.metric] {
			values[lineKey{p.chart, p.curve, Charts[p.chart].curves[p.curve].lineName(s.labels)}] += s.value
		}
	}
	first := h.looks == 0
	h.looks++
	for key, value := range values {
		if l := h.line(key); l != nil {
			l.take(Charts[key.chart].Kind, value, h.looks, first)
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

// line returns the line of the key, and makes it if there is none. If there are maxLines already,
// it replaces the one that has been missing in Snapshots for the longest time; if none is missing,
// it returns nil.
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
		l.fine[i], l.coarse[i] = nothing, nothing
	}
	h.lines[key] = l
	return l
}

func (h *history) evict() bool {
	var oldest lineKey
	least := h.looks - 1
	for key, l := range h.lines {
		if l.seen < least {
			oldest, least = key, l.seen
		}
	}
	if least == h.looks-1 {
		return false
	}
	delete(h.lines, oldest)
	return true
}

// take adds the value in a Snapshot. A counter that appears after the first Snapshot has started
// at 0. One that was missing for a while, as a leader's counters while it does not lead, goes on
// from its last value.
func (l *line) take(kind Kind, value float64, look int, first bool) {
	before := l.value
	if first {
		before = value
	}
	l.value, l.seen = value, look
	switch kind {
	case Level:
		l.now.add(value)
	case Changes:
		changed := 0.0
		if before != 0 && before != value {
			changed = 1
		}
		l.now.add(changed)
	default:
		if value < before { // it began anew
			before = 0
		}
		l.now.add(value - before)
	}
}

// advance ends the steps whose time has passed, and stores their points.
func (h *history) advance(now time.Time) {
	over := int(now.Sub(h.began) / fineStep)
	if over <= h.steps {
		return
	}
	covered := h.last.Sub(h.closed).Seconds()
	h.closed = h.last
	for first := true; h.steps < over; first = false {
		for key, l := range h.lines {
			value := nothing
			if first {
				value = l.now.point(Charts[key.chart].Kind, covered)
			}
			l.put(Charts[key.chart].Kind, h.steps, value)
		}
		h.steps++
	}
}

// point returns the value of the point. The samples of a Rate cover that many seconds.
func (m *mean) point(kind Kind, seconds float64) float32 {
	defer func() { *m = mean{} }()
	switch {
	case m.count == 0, kind == Rate && seconds <= 0:
		return nothing
	case kind == Rate:
		return float32(m.sum / seconds)
	case kind == Level:
		return float32(m.sum / m.count)
	}
	return float32(m.sum)
}

// put stores the point of a fine step, and at its end that of a coarse one.
func (l *line) put(kind Kind, step int, value float32) {
	l.fine[step%points] = value
	if !math.IsNaN(float64(value)) {
		l.long.add(float64(value))
	}
	if (step+1)%coarse > 0 {
		return
	}
	if kind == Rate {
		kind = Level // that of rates
	}
	l.coarse[step/coarse%points] = l.long.point(kind, 0)
}
