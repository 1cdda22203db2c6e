package controlplane

import (
	"log/slog"
	"time"

	"github.com/onelease/onelease/cluster/nodepb"
	"github.com/onelease/onelease/cluster/roster"
)

const (
	// outageDelay is how long there must be no leader before that is logged. Elections take less.
	outageDelay = 5 * time.Second
	// outageLogInterval is the time between repetitions of the warning.
	outageLogInterval = time.Minute
)

// An outageLog logs when the Destinations will expire while there is no leader.
type outageLog struct {
	next   time.Time // when to log; zero while there is a leader
	logged bool
}

// continues is called periodically while there is no leader.
func (o *outageLog) continues(log *slog.Logger, list func() *nodepb.NodeList, now time.Time) {
	if o.next.IsZero() {
		o.next = now.Add(outageDelay)
	}
	if now.Before(o.next) {
		return
	}
	o.next = now.Add(outageLogInterval)
	o.logged = true
	l := list()
	logCaretakers(log, l)
	for _, d := range l.GetDestinations() {
		if roster.NeedsMajority(l, d) {
			log.Warn("no majority of the balancers; one machine serves the site, so it is down unless the others have a majority",
				"destination", d.GetName(), "hint", roster.RecoveryHint)
		}
	}

	first := roster.FirstToExpire(l)
	if c := first.GetCaretaker(); c != nil && !c.GetEnabled() {
		log = log.With("note", roster.CaretakerNote(l, first))
	}
	switch expires := time.Unix(first.GetExpires(), 0).UTC(); {
	case first == nil && roster.HasOutlook(l): // all are covered above
	case first == nil:
		log.Warn("no majority of the balancers; no LeaseSet can be signed unless the others have a majority", "hint", roster.RecoveryHint)
	case expires.After(now):
		attrs := []any{"destination", first.GetName(), "expires", expires, "left", expires.Sub(now).Round(time.Second)}
		if owner := first.GetOwner(); owner != "" {
			attrs = append(attrs, "needs-backend", owner)
		}
		log.Warn("no majority of the balancers; site will expire by this time at the latest, unless the others have a majority", append(attrs, "hint", roster.RecoveryHint)...)
		if expires.Before(o.next) {
			o.next = expires
		}
	default:
		log.Warn("no majority of the balancers; the last known LeaseSet has expired, so the site is down unless the others have a majority", "destination", first.GetName(), "expired", expires, "hint", roster.RecoveryHint)
	}
}

// logCaretakers logs what serve-without-majority does for each Destination.
func logCaretakers(log *slog.Logger, list *nodepb.NodeList) {
	for _, d := range roster.ServedAlone(list) {
		since := time.Unix(d.GetCaretaker().GetSince(), 0).UTC()
		log.Warn("no majority of the balancers; this machine serves the site alone, and its loss or restart would end the site",
			"destination", d.GetName(), "since", since, "hint", roster.RecoveryHint)
	}
	for _, d := range list.GetDestinations() {
		if note := roster.CaretakerNote(list, d); note != "" && d.GetCaretaker().GetEnabled() {
			log.Warn("no majority of the balancers", "destination", d.GetName(), "note", note, "hint", roster.RecoveryHint)
		}
	}
}

// end is called while there is a leader.
func (o *outageLog) end(log *slog.Logger) {
	if o.logged {
		log.Info("majority of the balancers restored")
	}
	*o = outageLog{}
}
