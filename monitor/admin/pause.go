package admin

import (
	"cmp"
	"slices"

	"github.com/onelease/onelease/cluster/controlpb"
)

// A release, a backup, a move or a takeover pauses a site with data, and visitors wait.
// Checks and metrics report that truthfully as a failure.
// This file marks such failures, so that the status page can distinguish them from an outage.

// MarkPaused records that the named checks, if they fail, do so only because of a pause. Its cause may be unspecified.
func (s *Snapshot) MarkPaused(cause controlpb.Cause, names ...string) {
	for i, c := range s.Checks {
		if !c.OK && slices.Contains(names, c.Name) {
			s.Checks[i].Paused = true
			s.Checks[i].Cause = cause
		}
	}
}

// pauseNames complete the words "paused for".
var pauseNames = map[controlpb.Cause]string{
	controlpb.Cause_CAUSE_RELEASE:    "a release",
	controlpb.Cause_CAUSE_BACKUP:     "a backup",
	controlpb.Cause_CAUSE_RESTORE:    "a restore",
	controlpb.Cause_CAUSE_RESTART:    "a restart",
	controlpb.Cause_CAUSE_MOVE:       "a move",
	controlpb.Cause_CAUSE_TAKEOVER:   "a takeover",
	controlpb.Cause_CAUSE_FIRST_COPY: "the first copy of the replicated data",
}

// pauseName names a pause, also one whose cause only another machine knows.
func pauseName(cause controlpb.Cause) string { return cmp.Or(pauseNames[cause], "work on a plugin") }

// pauseOf returns the finding of a pause. site may be the zero value.
func pauseOf(site Site, cause controlpb.Cause, reason string) finding {
	f := finding{kind: pause, site: site.Name, subject: cause.String(), clause: "paused for " + pauseName(cause), details: []string{reason}}
	if move := cmp.Or(site.Data.GetMove(), site.Data.GetEndedMove()); move != nil && cause == controlpb.Cause_CAUSE_MOVE {
		f.clause += describeRoute(move)
	}
	return f
}

// MeasureUp is like MeasureIf for whether something works. If it is only paused, the history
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
