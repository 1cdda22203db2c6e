package tour

import (
	"bytes"
	"context"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// A series is a metric, and the value of its label "result" if it has one.
type series struct{ metric, result string }

// These show which machine serves a download, which its visitor cannot see.
var (
	bytesServed        = series{metric: "onelease_streams_bytes_out_total"}
	downloadsContinued = series{metric: "onelease_backend_downloads_total", result: "continued"}
)

// A counter is the sum of a series on each machine.
type counter map[*machine]float64

func (c *cluster) readCounter(ctx context.Context, s series) (counter, error) {
	sums := counter{}
	for _, m := range c.running() {
		text, err := m.ask(ctx, "/metrics")
		if err != nil {
			return nil, err
		}
		sums[m], err = s.sum(text)
		if err != nil {
			return nil, err
		}
	}
	return sums, nil
}

// sum adds up the series in a page of metrics.
func (s series) sum(page []byte) (sum float64, err error) {
	parser := expfmt.NewTextParser(model.LegacyValidation)
	metrics, err := parser.TextToMetricFamilies(bytes.NewReader(page))
	if err != nil {
		return 0, err
	}

	for _, sample := range metrics[s.metric].GetMetric() {
		result := ""
		for _, label := range sample.GetLabel() {
			if label.GetName() == "result" {
				result = label.GetValue()
			}
		}
		if result == s.result {
			sum += sample.GetCounter().GetValue()
		}
	}
	return sum, nil
}

// busiestSince returns the machine that has over two thirds of the counter's growth, or nil.
func (c counter) busiestSince(before counter) *machine {
	total := 0.0
	for m := range c {
		total += c[m] - before[m]
	}
	for m := range c {
		if c[m]-before[m] > total*2/3 {
			return m
		}
	}
	return nil
}
