package admin

import "time"

// A Metric is a row of the table of metrics.
type Metric struct {
	// Name is the Prometheus name. A counter's name ends in _total.
	Name string
	// Counter is set if the metric counts from the start of the process and never decreases.
	// Otherwise the metric is a gauge.
	Counter bool
	// Labels are the names of its labels.
	Labels []string
	// Help is a sentence that describes the metric, including its unit if the name lacks it.
	Help string
}

type sample struct {
	metric string
	value  float64
	labels []string
	site   string // see JoinSite
	paused bool   // see MeasureUp
}

// A Number is the value of a metric.
type Number interface {
	~int | ~int64 | ~uint32 | ~uint64 | ~float64
}

// Measure adds a sample of a metric, with the given label values.
func Measure[N Number](s *Snapshot, metric string, value N, labels ...string) {
	s.samples = append(s.samples, sample{metric: metric, value: float64(value), labels: labels})
}

// MeasureAll adds samples of several metrics, keyed by name, with the same label values.
func MeasureAll[N Number](s *Snapshot, values map[string]N, labels ...string) {
	for metric, value := range values {
		Measure(s, metric, value, labels...)
	}
}

// MeasureBy adds samples of a metric that has one label, keyed by the label's value.
func MeasureBy[N Number](s *Snapshot, metric string, values map[string]N) {
	for label, value := range values {
		Measure(s, metric, value, label)
	}
}

// MeasureIf adds a sample that is 1 if yes is true, and 0 otherwise.
func MeasureIf(s *Snapshot, metric string, yes bool, labels ...string) {
	value := 0
	if yes {
		value = 1
	}
	Measure(s, metric, value, labels...)
}

// MeasureTime adds t in seconds since 1970. It adds nothing if t is zero.
func MeasureTime(s *Snapshot, metric string, t time.Time, labels ...string) {
	if !t.IsZero() {
		Measure(s, metric, float64(t.UnixMilli())/1000, labels...)
	}
}

// MeasureSeconds adds d in seconds.
func MeasureSeconds(s *Snapshot, metric string, d time.Duration, labels ...string) {
	Measure(s, metric, d.Seconds(), labels...)
}

// common returns the samples that every role has.
func (s *Snapshot) common() []sample {
	var c Snapshot
	Measure(&c, "onelease_node_info", 1, s.Role, s.Name)
	c.samples = append(c.samples, s.readiness())
	for _, check := range s.Checks {
		MeasureIf(&c, "onelease_check_ok", check.OK, check.Name)
	}
	return c.samples
}
