// Package tallytest answers the questions that only tests ask of a tally.Tally.
package tallytest

import (
	"time"

	"github.com/onelease/onelease/operator/demo/tally"
)

// Since summarizes the requests sent after start, without a grace period.
func Since(t *tally.Tally, start time.Time) (sum tally.Requests) {
	for r := range t.All {
		if r.Sent.After(start) {
			sum.Add(r.Outcome)
		}
	}
	return sum
}

// Affected returns the number of visitors that lost at least one request to a kill.
func Affected(t *tally.Tally, kill time.Time) int {
	from, to := kill.Add(-tally.MaxFlightTime), kill.Add(tally.RecoverTime)
	visitors := map[int]bool{}
	for r := range t.All {
		if r.Outcome != tally.Answered && r.Sent.After(from) && r.Sent.Before(to) {
			visitors[r.Remote] = true
		}
	}
	return len(visitors)
}

// A Gap is a run of consecutive unanswered requests from one visitor.
type Gap struct {
	Remote   int
	From, To time.Time // when the first and the last were sent
	Requests int
}

// Gaps returns all gaps, ordered by visitor.
func Gaps(t *tally.Tally) (gaps []Gap) {
	var open *Gap
	for r := range t.All {
		if r.Outcome == tally.Answered {
			open = nil
			continue
		}
		if open == nil || open.Remote != r.Remote {
			gaps = append(gaps, Gap{Remote: r.Remote, From: r.Sent})
			open = &gaps[len(gaps)-1]
		}
		open.To = r.Sent
		open.Requests++
	}
	return gaps
}
