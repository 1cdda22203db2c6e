package admin

import "slices"

// The release of a plugin with data pauses its service, and visitors wait. Checks and metrics report that truthfully
// as a failure. This file marks such failures, so that the status page can distinguish them from an outage.

// MarkPaused records that the named checks, if they fail, do so only because of a release.
func (s *Snapshot) MarkPaused(names ...string) {
	for i, c := range s.Checks {
		if !c.OK && slices.Contains(names, c.Name) {
			s.Checks[i].Paused = true
		}
	}
}

// MeasureUp is like MeasureIf for whether something works. If it is only paused for a release, the history
// gets a gap instead of an outage.
func MeasureUp(s *Snapshot, metric string, up, paused bool, labels ...string) {
	MeasureIf(s, metric, up, labels...)
	s.samples[len(s.samples)-1].paused = paused && !up
}

// readiness returns the sample of onelease_ready.
func (s *Snapshot) readiness() sample {
	isFault := func(c Check) bool { return !c.OK && !c.Advisory && !c.Paused }
	var m Snapshot
	MeasureUp(&m, "onelease_ready", s.Ready(), !slices.ContainsFunc(s.Checks, isFault))
	return m.samples[0]
}
