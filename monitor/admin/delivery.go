package admin

import (
	"math"
	"path"
	"slices"
)

// These are the names of the check and the metric that show whether responses arrive.
const (
	deliveryCheck     = "delivery"
	UndeliveredMetric = "onelease_streams_undelivered_ratio"
)

// WarnOfDelivery adds a failed deliveryCheck. Strangers can cause it by withholding their acks, so it is only advisory.
func (s *Snapshot) WarnOfDelivery(text string) { s.Advise(deliveryCheck, false, "", text) }

// FailsToDeliver reports whether deliveryCheck warns for any site.
func (r Report) FailsToDeliver() bool {
	return slices.ContainsFunc(r.Checks, func(c Check) bool { return !c.OK && path.Base(c.Name) == deliveryCheck })
}

// undeliveredShare implements BugReport.Undelivered.
func (s *Snapshot) undeliveredShare() (share float64) {
	for _, m := range s.samples {
		if m.metric == UndeliveredMetric {
			share = max(share, m.value)
		}
	}
	return math.Round(10*share) / 10
}
