// Package tally counts visitors' requests and responses while parts are killed, and reports
// afterwards which losses a kill explains and which are unexplained. The demo and the tests against
// real routers use it.
//
// This package is unsupported: any release may change, move or delete it.
package tally

import (
	"sync"
	"time"
)

// RecoverTime is how long after a kill a visitor's requests may go unanswered. A later request
// without a response is lost.
const RecoverTime = 30 * time.Second

// MaxFlightTime is how long before a kill a request may have been sent and still have been in
// flight when it happened. It applies only if the visitor cannot notice a failure, as with datagrams.
const MaxFlightTime = time.Second

// A Tally counts requests separately for each visitor. It is safe for concurrent use.
type Tally struct {
	mu          sync.Mutex
	remotes     []remoteTally
	kills       []time.Time
	outages     []*outage
	recoverTime time.Duration
}

// A remoteTally holds one visitor's requests, indexed by number.
type remoteTally struct {
	sent     []time.Time
	answered []bool
	// failedAt has the unanswered requests from Open. The time is zero while a request is in progress.
	failedAt map[int]time.Time
}

// An outage lasts from a kill until the part is back. Its end is zero until then.
type outage struct{ began, ended time.Time }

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
	return t.remotes[remote].add(now)
}

// Open is like Send, for a request whose failure the visitor notices. It is in progress until Answer or Fail.
func (t *Tally) Open(remote int, now time.Time) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := &t.remotes[remote]
	if r.failedAt == nil {
		r.failedAt = map[int]time.Time{}
	}
	number := r.add(now)
	r.failedAt[number] = time.Time{}
	return number
}

// Fail records that a request from Open has failed.
func (t *Tally) Fail(remote, number int, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.remotes[remote].failedAt[number] = now
}

func (r *remoteTally) add(now time.Time) int {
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
		delete(r.failedAt, number)
	}
}

// Kill records that a part was killed.
func (t *Tally) Kill(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.kills = append(t.kills, now)
}

// Outage is like Kill, for a part whose return the caller observes and passes to end. It explains exactly the
// failures of requests that were in progress meanwhile.
func (t *Tally) Outage(now time.Time) (end func(time.Time)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o := &outage{began: now}
	t.outages = append(t.outages, o)

	return func(now time.Time) {
		t.mu.Lock()
		defer t.mu.Unlock()
		o.ended = now
	}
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

// An Outcome is what became of a request.
type Outcome int

// The outcomes. Lost and Cut are as in Requests.
const (
	Answered Outcome = iota
	Lost
	Cut
	InProgress // see Open
)

// A Request is one request of a visitor.
type Request struct {
	Remote  int
	Sent    time.Time
	Outcome Outcome
}

// All yields the requests, ordered by visitor and then by time. The loop must not use the Tally.
func (t *Tally) All(yield func(Request) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range t.remotes {
		r := &t.remotes[i]
		for n, sent := range r.sent {
			outcome := t.outcomeLocked(r, n)
			if !yield(Request{Remote: i, Sent: sent, Outcome: outcome}) {
				return
			}
		}
	}
}

// Add counts a request.
func (sum *Requests) Add(outcome Outcome) {
	sum.Sent++
	switch outcome {
	case Answered:
		sum.Answered++
	case Lost:
		sum.Lost++
	case Cut:
		sum.Cut++
	}
}

// Requests summarizes all requests. Those younger than grace may still be answered, and do not
// count as lost yet.
func (t *Tally) Requests(now time.Time, grace time.Duration) (sum Requests) {
	for r := range t.All {
		if pending := r.Outcome != Answered && r.Sent.After(now.Add(-grace)); pending {
			sum.Sent++
			continue
		}
		sum.Add(r.Outcome)
	}
	return sum
}

func (t *Tally) outcomeLocked(r *remoteTally, number int) Outcome {
	if r.answered[number] {
		return Answered
	}

	sent := r.sent[number]
	failed, isNoticed := r.failedAt[number]
	if !isNoticed {
		failed = sent.Add(MaxFlightTime)
	}
	switch {
	case failed.IsZero():
		return InProgress
	case t.explainedByKillLocked(r, sent, failed), t.explainedByOutageLocked(sent, failed):
		return Cut
	}
	return Lost
}

func (t *Tally) explainedByOutageLocked(sent, failed time.Time) bool {
	for _, o := range t.outages {
		sentBeforeEnd := o.ended.IsZero() || sent.Before(o.ended)
		if sentBeforeEnd && failed.After(o.began) {
			return true
		}
	}
	return false
}

// explainedByKillLocked reports whether a kill explains that a request of r went unanswered.
func (t *Tally) explainedByKillLocked(r *remoteTally, sent, failed time.Time) bool {
	for _, kill := range t.kills {
		until := kill.Add(t.recoverTime)
		if recoveredAt, ok := r.recovered(kill); ok && recoveredAt.Before(until) {
			until = recoveredAt
		}
		if failed.After(kill) && sent.Before(until) {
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

// IsRecovering reports whether a Kill would still explain the failure of some visitor's next request.
func (t *Tally) IsRecovering(now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range t.remotes {
		if t.explainedByKillLocked(&t.remotes[i], now, now.Add(MaxFlightTime)) {
			return true
		}
	}
	return false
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
