// Package tally counts visitors' requests and responses while parts are killed, and reports
// afterwards which losses a kill explains and which are unexplained. The demo and the tests against
// real routers use it.
package tally

import (
	"sync"
	"time"
)

// RecoverTime is how long after a kill a visitor's requests may go unanswered. A later request
// without a response is lost.
const RecoverTime = 30 * time.Second

// maxFlightTime is how long before a kill a request may have been sent and still have been in
// flight when it happened.
const maxFlightTime = time.Second

// A Tally counts requests separately for each visitor. It is safe for concurrent use.
type Tally struct {
	mu          sync.Mutex
	remotes     []remoteTally
	kills       []time.Time
	recoverTime time.Duration
}

// A remoteTally holds one visitor's requests, indexed by number.
type remoteTally struct {
	sent     []time.Time
	answered []bool
}

// New returns a Tally for the given number of visitors, which are numbered from 0.
func New(remotes int) *Tally {
	return &Tally{remotes: make([]remoteTally, remotes), recoverTime: RecoverTime}
}

// RecoverWithin overrides RecoverTime, for visitors that may take longer.
func (t *Tally) RecoverWithin(d time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.recoverTime = d
}

// Send records a visitor's request and returns its number.
func (t *Tally) Send(remote int, now time.Time) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := &t.remotes[remote]
	r.sent = append(r.sent, now)
	r.answered = append(r.answered, false)
	return len(r.sent) - 1
}

// Answer records that a request was answered. Duplicate responses are ignored.
func (t *Tally) Answer(remote, number int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := &t.remotes[remote]
	if number >= 0 && number < len(r.sent) {
		r.answered[number] = true
	}
}

// Kill records that a part was killed.
func (t *Tally) Kill(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.kills = append(t.kills, now)
}

// Requests summarizes the outcomes of the visitors' requests.
type Requests struct {
	Sent     int `json:"sent"`
	Answered int `json:"answered"`
	// Lost counts the requests that should have been answered but were not.
	Lost int `json:"lost"`
	// Cut counts the unanswered requests that a kill explains: those in flight during the kill, and
	// those sent within 30 s after it, before the visitor was served again.
	Cut int `json:"cut"`
}

// Requests summarizes all requests. Those younger than grace may still be answered, and do not
// count as lost yet.
func (t *Tally) Requests(now time.Time, grace time.Duration) Requests {
	return t.between(time.Time{}, now.Add(-grace))
}

// Since summarizes the requests sent after start, without a grace period.
func (t *Tally) Since(start time.Time) Requests { return t.between(start, farFuture) }

var farFuture = time.Unix(1<<40, 0)

// between summarizes the requests sent after start. Those sent after cutoff do not count as lost.
func (t *Tally) between(start, cutoff time.Time) Requests {
	t.mu.Lock()
	defer t.mu.Unlock()
	var sum Requests
	for i := range t.remotes {
		r := &t.remotes[i]
		for n, sent := range r.sent {
			if !sent.After(start) {
				continue
			}
			sum.Sent++
			switch {
			case r.answered[n]:
				sum.Answered++
			case sent.After(cutoff):
			case t.explainedByKillLocked(r, sent):
				sum.Cut++
			default:
				sum.Lost++
			}
		}
	}
	return sum
}

// explainedByKillLocked reports whether a kill explains that a request of r went unanswered.
func (t *Tally) explainedByKillLocked(r *remoteTally, sent time.Time) bool {
	for _, kill := range t.kills {
		until := kill.Add(t.recoverTime)
		if recoveredAt, ok := r.recovered(kill); ok && recoveredAt.Before(until) {
			until = recoveredAt
		}
		if sent.After(kill.Add(-maxFlightTime)) && sent.Before(until) {
			return true
		}
	}
	return false
}

// recovered returns when r sent its first answered request after the kill.
func (r *remoteTally) recovered(kill time.Time) (time.Time, bool) {
	for n, sent := range r.sent {
		if sent.After(kill) && r.answered[n] {
			return sent, true
		}
	}
	return time.Time{}, false
}

// Recovery returns how long after the kill the last visitor was served again, measured to its first
// answered request. It reports false until all visitors have been served.
func (t *Tally) Recovery(kill time.Time) (time.Duration, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var longest time.Duration
	for i := range t.remotes {
		recoveredAt, ok := t.remotes[i].recovered(kill)
		if !ok {
			return 0, false
		}
		longest = max(longest, recoveredAt.Sub(kill))
	}
	return longest, true
}

// Affected returns the number of visitors that lost at least one request to a kill.
func (t *Tally) Affected(kill time.Time) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := 0
	for i := range t.remotes {
		if t.remotes[i].affected(kill) {
			n++
		}
	}
	return n
}

func (r *remoteTally) affected(kill time.Time) bool {
	for n, sent := range r.sent {
		if !r.answered[n] && sent.After(kill.Add(-maxFlightTime)) && sent.Before(kill.Add(RecoverTime)) {
			return true
		}
	}
	return false
}

// A Gap is a run of consecutive unanswered requests from one visitor.
type Gap struct {
	Remote   int
	From, To time.Time // when the first and the last were sent
	Requests int
}

// Gaps returns all gaps, ordered by visitor.
func (t *Tally) Gaps() []Gap {
	t.mu.Lock()
	defer t.mu.Unlock()
	var gaps []Gap
	for i := range t.remotes {
		r, open := &t.remotes[i], false
		for n, sent := range r.sent {
			switch {
			case r.answered[n]:
				open = false
			case !open:
				gaps, open = append(gaps, Gap{Remote: i, From: sent, To: sent, Requests: 1}), true
			default:
				last := &gaps[len(gaps)-1]
				last.To, last.Requests = sent, last.Requests+1
			}
		}
	}
	return gaps
}
