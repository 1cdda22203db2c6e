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

func TestReportKeepsWholeReleaseNumbers(t *testing.T) {
	var report BugReport
	for _, version := range []string{"0.1", "0.9+1a2b3c4d", "0.10+1a2b3c4d", "0.10+git20270102030405.1a2b3c4d5e"} {
		report.AddVersion("machine", version)
	}
	if want := []string{"machine 0.1", "machine 0.9", "machine 0.10"}; !slices.Equal(report.Others, want) {
		t.Errorf("versions = %q, want %q", report.Others, want)
	}
}
