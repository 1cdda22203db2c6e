//go:build linux

package wan

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onelease/onelease/test/wan/netem"
)

// The targets, in seconds.
const (
	maskedTarget = 15 // for every page, when one of three members is disturbed or Onelease restarts
	startMargin  = 30 // by which a start may take longer than the control's
	// roundTripMargin is the number of round trips by which other waits may exceed the control's.
	roundTripMargin = 2
)

// never is the wait of a visitor that got no page. It is finite, so that it can be compared and stored.
const never = 1e9

// A limit is the longest wait that docs/limits.md allows in a cell that cannot meet its target.
type limit struct {
	seconds  float64
	javaOnly bool // the other visitors must meet the target
}

// javaLease allows a Java I2P visitor to pick a dead lease twice, for a minute each. Without a working
// session it keeps to the lease that it has picked.
var javaLease = limit{seconds: 120, javaOnly: true}

var knownLimits = map[cellKey]limit{
	{"edge", "edge-new"}: {seconds: 90}, // Onelease waits for i2pd to save its netDb

	{"edges", "edge-pause-120"}: javaLease, {"machine", "edge-pause-120"}: javaLease,
	{"edges", "onelease-pause-30"}: javaLease, {"machine", "loss-50"}: javaLease,
	{"edges", "cut-120"}: javaLease, {"edges", "cut-900"}: javaLease, {"machine", "cut-900"}: javaLease,
	{"edges", "address"}: javaLease, {"machine", "address"}: javaLease,
	{"edges", "clock-step-forward"}: javaLease, {"machine", "clock-step-forward"}: javaLease,
}

// excuses reports whether a wait is within the limit. No limit excuses a visitor without a page.
func (l limit) excuses(w wait) bool {
	applies := !l.javaOnly || strings.HasPrefix(w.Visitor, javaPrefix)
	return applies && w.Seconds != never && w.Seconds <= l.seconds
}

type cellKey struct{ Layout, Disturbance string }

// A request is an attempt to get a page.
type request struct {
	sent, done time.Time
	served     bool
}

// nextPage returns the seconds from t until the next page arrived.
func nextPage(requests []request, t time.Time) float64 {
	wait := never
	for _, r := range requests {
		if r.served && r.done.After(t) {
			wait = min(wait, r.done.Sub(t).Seconds())
		}
	}
	return wait
}

// longestGap returns the longest time from a request after t to the next page. It ignores the requests
// after the last page, since the visitor has not waited for those to the end.
func longestGap(requests []request, t time.Time) (longest float64) {
	for _, r := range requests {
		if gap := nextPage(requests, r.sent); r.sent.After(t) && gap != never {
			longest = max(longest, gap)
		}
	}
	return longest
}

// A wait is the time that a visitor needed for a page.
type wait struct {
	Visitor string
	Seconds float64
}

// An experience is what the visitors of one site saw around a disturbance.
type experience struct {
	Waits      []wait
	Lost       int       // requests of active visitors during the disturbance without a page in maskedTarget
	RoundTrips []float64 // times of active visitors' pages before the disturbance, in seconds
}

func (e *experience) add(visitor string, seconds float64) {
	e.Waits = append(e.Waits, wait{visitor, seconds})
}

// addBrowsing adds an active visitor's requests, and returns its wait: the time from the end of the disturbance to
// its next page. If the disturbance is masked, it is the time of its slowest page since the beginning.
func (e *experience) addBrowsing(requests []request, begin, end time.Time, masked bool) float64 {
	slowest := 0.0
	for _, r := range requests {
		took := never
		if r.served {
			took = r.done.Sub(r.sent).Seconds()
		}
		if r.done.Before(begin) {
			if r.served {
				e.RoundTrips = append(e.RoundTrips, took)
			}
			continue
		}
		slowest = max(slowest, took)
		if took > maskedTarget && (masked || r.sent.Before(end)) {
			e.Lost++
		}
	}
	if masked {
		return slowest
	}
	return nextPage(requests, end)
}

func (e *experience) merge(other experience) {
	e.Waits = append(e.Waits, other.Waits...)
	e.Lost += other.Lost
	e.RoundTrips = append(e.RoundTrips, other.RoundTrips...)
}

// summary returns the median and the maximum of the waits.
func (e experience) summary() (median, maximum float64) {
	var seconds []float64
	for _, w := range e.Waits {
		seconds = append(seconds, w.Seconds)
	}
	return medianOf(seconds), slices.Max(seconds)
}

// unserved returns the number of visitors that got no page.
func (e experience) unserved() (n int) {
	for _, w := range e.Waits {
		if w.Seconds == never {
			n++
		}
	}
	return n
}

// medianOf returns the middle value, or the higher of two. It does not interpolate, because of never.
func medianOf(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(values))[len(values)/2]
}

// cell formats the median and the maximum, and any unserved visitors and lost pages.
func (e experience) cell() string {
	median, maximum := e.summary()
	text := formatWait(median) + "/" + formatWait(maximum)
	if n := e.unserved(); n > 0 {
		text += fmt.Sprint("×", n)
	}
	if e.Lost > 0 {
		text += fmt.Sprintf(", %d lost", e.Lost)
	}
	return text
}

func (e experience) String() string {
	var parts []string
	for _, w := range e.Waits {
		parts = append(parts, w.Visitor+" "+formatWait(w.Seconds))
	}
	slices.Sort(parts)
	return fmt.Sprintf("%s; %d lost", strings.Join(parts, ", "), e.Lost)
}

func formatWait(seconds float64) string {
	switch {
	case seconds == never:
		return "never"
	case seconds < 9.95:
		return fmt.Sprintf("%.1f", seconds)
	}
	return fmt.Sprintf("%.0f", seconds)
}

// An outcome is the measurement of a cell. Control is empty if the disturbance is masked.
type outcome struct{ Site, Control experience }

func (o outcome) String() string {
	if len(o.Control.Waits) == 0 {
		return o.Site.String()
	}
	return fmt.Sprintf("%v; control: %v", o.Site, o.Control)
}

type verdict int

const (
	met     verdict = iota
	limited         // misses its target, but is within a known limit
	missed
)

// judge compares an outcome with its target. The round trip is in seconds.
func judge(l *layout, d *disturbance, o outcome, roundTrip float64, limits map[cellKey]limit) verdict {
	if meetsTarget(l, d, o, roundTrip) {
		return met
	}
	known, ok := limits[cellKey{l.name, d.name}]
	if !ok {
		return missed
	}

	o.Site.Waits = slices.DeleteFunc(slices.Clone(o.Site.Waits), known.excuses)
	if len(o.Site.Waits) == 0 || meetsTarget(l, d, o, roundTrip) {
		return limited
	}
	return missed
}

func meetsTarget(l *layout, d *disturbance, o outcome, roundTrip float64) bool {
	median, maximum := o.Site.summary()
	if d.isMasked(l) || d.restart {
		return maximum <= maskedTarget
	}

	margin := roundTripMargin * roundTrip
	if d.scope == atStart {
		margin = startMargin
	}
	controlMedian, controlMaximum := o.Control.summary()
	// Two maxima of never cannot be compared, but the numbers of such visitors can.
	return median <= controlMedian+margin && maximum <= controlMaximum+margin && o.Site.unserved() <= o.Control.unserved()
}

// A report collects the outcomes of all waves.
type report struct {
	mu       sync.Mutex
	outcomes map[cellKey]outcome
	invalid  map[cellKey]bool // the disturbance could not be injected, or an edge crashed
	loads    []float64
	traffic  netem.Stats
}

func newReport() *report {
	return &report{outcomes: map[cellKey]outcome{}, invalid: map[cellKey]bool{}}
}

func (r *report) add(key cellKey, o outcome) {
	r.mu.Lock()
	defer r.mu.Unlock()
	sum := r.outcomes[key]
	sum.Site.merge(o.Site)
	sum.Control.merge(o.Control)
	r.outcomes[key] = sum
}

func (r *report) invalidate(key cellKey) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.invalid[key] = true
}

// loadAverage returns the machine's load over the last minute, or 0 if it is unknown.
func loadAverage() (load float64) {
	text, _ := os.ReadFile("/proc/loadavg")
	_, _ = fmt.Sscan(string(text), &load)
	return load
}

// watchLoad records the machine's load average and the network's late packets until stop is called.
func (r *report) watchLoad(n *netem.Network) (stop func()) {
	before, done := n.Stats(), make(chan struct{})
	var watching sync.WaitGroup
	watching.Go(func() {
		for {
			r.loads = append(r.loads, loadAverage())
			select {
			case <-done:
				return
			case <-time.After(15 * time.Second):
			}
		}
	})
	return func() {
		close(done)
		watching.Wait()
		after := n.Stats()
		r.traffic.Packets += after.Packets - before.Packets
		r.traffic.Late += after.Late - before.Late
	}
}

// roundTrip returns the median time of the controls' pages before their disturbances, in seconds.
func (r *report) roundTrip() float64 {
	var all []float64
	for o := range maps.Values(r.outcomes) {
		all = append(all, o.Control.RoundTrips...)
	}
	return medianOf(all)
}

// table returns the report in Markdown, and a description of each miss. Call it after the last wave.
func (r *report) table(limits map[cellKey]limit) (table string, misses []string) {
	var text strings.Builder
	text.WriteString("| disturbance |")
	for _, l := range layouts {
		text.WriteString(" " + l.title + " |")
	}
	text.WriteString("\n|---|" + strings.Repeat("---|", len(layouts)) + "\n")
	for _, d := range disturbances {
		var cells []string
		for _, l := range layouts {
			cell, miss := r.cell(l, d, limits)
			cells = append(cells, cell)
			if miss != "" {
				misses = append(misses, fmt.Sprintf("%s, %s: %s", d.title, l.title, miss))
			}
		}
		if cmp.Or(cells...) != "" {
			fmt.Fprintf(&text, "| %s | %s |\n", d.title, strings.Join(cells, " | "))
		}
	}
	fmt.Fprintf(&text, "\nSeconds until a page, median/maximum, with the server tunnel's in parentheses. Bold misses its target; † is a known limit.\n"+
		"Round trip %.1f s. Load average %.1f, at most %.1f; %.1f %% of packets late.\n",
		r.roundTrip(), medianOf(r.loads), slices.Max(append(r.loads, 0)), 100*r.traffic.LateSince(netem.Stats{}))
	return text.String(), misses
}

func (r *report) cell(l *layout, d *disturbance, limits map[cellKey]limit) (cell, miss string) {
	key := cellKey{l.name, d.name}
	o, measured := r.outcomes[key]
	switch {
	case r.invalid[key]:
		return "**not measured**", "not measured; see the errors above"
	case !measured:
		return "", ""
	}
	cell = o.Site.cell()
	switch judge(l, d, o, r.roundTrip(), limits) {
	case limited:
		cell += " †"
	case missed:
		cell, miss = "**"+cell+"**", o.String()
	}
	if len(o.Control.Waits) > 0 {
		cell += " (" + o.Control.cell() + ")"
	}
	return cell, miss
}
