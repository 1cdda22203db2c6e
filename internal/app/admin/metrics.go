package admin

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
)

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

// registry returns a private registry, so that metrics that libraries register globally are not
// exposed.
func (o *Watcher) registry() *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), o)
	return r
}

// Describe implements prometheus.Collector. It describes nothing, since a role's metrics are
// known only when they are collected.
func (o *Watcher) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (o *Watcher) Collect(into chan<- prometheus.Metric) {
	s, err := o.snapshot(context.Background())
	if err != nil {
		into <- prometheus.NewInvalidMetric(prometheus.NewDesc("onelease_ready", "", nil, nil), err)
		return
	}
	for _, m := range append(s.common(), s.samples...) { // s is shared, so do not append to s.samples
		into <- m.collected()
	}
}

// common returns the samples that every role has.
func (s *Snapshot) common() []sample {
	var c Snapshot
	Measure(&c, "onelease_node_info", 1, s.Role, s.Name)
	MeasureIf(&c, "onelease_ready", s.Ready())
	for _, check := range s.Checks {
		MeasureIf(&c, "onelease_check_ok", check.OK, check.Name)
	}
	return c.samples
}

// descriptions holds the Prometheus descriptions of the metrics in Groups.
var descriptions = describeAll()

// A family identifies a metric by its name and number of labels. The name alone is not enough,
// because a node with several frontends reports the frontend metrics with an additional label.
type family struct {
	name   string
	labels int
}

type metricDesc struct {
	desc, ofSite *prometheus.Desc
	kind         prometheus.ValueType
}

func describeAll() map[family]metricDesc {
	all := map[family]metricDesc{}
	for _, g := range Groups {
		for _, m := range g.Metrics {
			kind := prometheus.GaugeValue
			if m.Counter {
				kind = prometheus.CounterValue
			}
			all[family{m.Name, len(m.Labels)}] = metricDesc{
				prometheus.NewDesc(m.Name, m.Help, m.Labels, nil), prometheus.NewDesc(m.Name, m.Help, append([]string{siteLabel}, m.Labels...), nil), kind,
			}
		}
	}
	return all
}

// collected converts m to a prometheus.Metric. The result is invalid if the table has no metric
// with that name and number of labels.
func (m sample) collected() prometheus.Metric {
	d, ok := descriptions[family{m.metric, len(m.labels)}]
	if !ok {
		return prometheus.NewInvalidMetric(prometheus.NewInvalidDesc(errUnknown(m.metric)), errUnknown(m.metric))
	}
	if m.site != "" {
		d.desc, m.labels = d.ofSite, append([]string{m.site}, m.labels...)
	}
	metric, err := prometheus.NewConstMetric(d.desc, d.kind, m.value, m.labels...)
	if err != nil {
		return prometheus.NewInvalidMetric(d.desc, err)
	}
	return metric
}

type errUnknown string

// Error implements error.
func (e errUnknown) Error() string {
	return "the table has no metric " + string(e) + " with that number of labels"
}

var _ prometheus.Collector = (*Watcher)(nil)
