package tour

import (
	"bytes"
	"context"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// A traffic has the machines' counters at one time. They show the route of a download, which its visitor cannot see.
type traffic struct {
	served counter // bytes that the application has written
	routed counter // packets that the router has sent
}

// A counter is a metric's value on each machine.
type counter map[*machine]float64

func (c *cluster) traffic(ctx context.Context) (traffic, error) {
	t := traffic{served: counter{}, routed: counter{}}
	for _, m := range c.running() {
		text, err := m.ask(ctx, "/metrics")
		if err != nil {
			return t, err
		}
		parser := expfmt.NewTextParser(model.LegacyValidation)
		metrics, err := parser.TextToMetricFamilies(bytes.NewReader(text))
		if err != nil {
			return t, err
		}
		for _, sample := range metrics["onelease_streams_bytes_out_total"].GetMetric() {
			t.served[m] += sample.GetCounter().GetValue()
		}
		for _, sample := range metrics["onelease_frontend_packets_out_total"].GetMetric() {
			t.routed[m] += sample.GetCounter().GetValue()
		}
	}
	return t, nil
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
