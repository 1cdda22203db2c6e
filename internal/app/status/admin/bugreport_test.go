package admin

import (
	"slices"
	"testing"
)

func TestReportedMetricsExist(t *testing.T) {
	for _, name := range reportedGauges {
		if !known(name) {
			t.Errorf("reportedGauges has the unknown metric %s", name)
		}
	}

	var labels []string
	for _, group := range Groups {
		for _, m := range group.Metrics {
			labels = append(labels, m.Labels...)
		}
	}
	for _, label := range reportedLabels {
		if !slices.Contains(labels, label) {
			t.Errorf("reportedLabels has the unknown label %s", label)
		}
	}
}
