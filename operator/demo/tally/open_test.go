package tally

import (
	"testing"
	"time"
)

// TestOpenRequests checks that a request is judged by when it failed, however long it had lasted.
func TestOpenRequests(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(1_800_000_000+second, 0) }
	kill := func(y *Tally) { y.Kill(at(100)) }
	outage := func(y *Tally) { y.Outage(at(100))(at(150)) }
	lastingOutage := func(y *Tally) { y.Outage(at(100)) }

	for _, c := range []struct {
		name         string
		event        func(*Tally)
		sent, failed int64 // failed is 0 for a request in progress
		want         Requests
	}{
		{"in progress", kill, 10, 0, Requests{Sent: 1}},
		{"failed before a kill", kill, 10, 99, Requests{Sent: 1, Lost: 1}},
		{"open during a kill", kill, 10, 101, Requests{Sent: 1, Cut: 1}},
		{"failed before an outage", outage, 10, 99, Requests{Sent: 1, Lost: 1}},
		{"open when an outage began", outage, 10, 101, Requests{Sent: 1, Cut: 1}},
		{"sent during an outage", outage, 149, 160, Requests{Sent: 1, Cut: 1}},
		{"sent after an outage", outage, 151, 152, Requests{Sent: 1, Lost: 1}},
		{"sent during a lasting outage", lastingOutage, 500, 501, Requests{Sent: 1, Cut: 1}},
	} {
		y := New(1)
		c.event(y)
		number := y.Open(0, at(c.sent))
		if c.failed != 0 {
			y.Fail(0, number, at(c.failed))
		}
		if got := y.Requests(at(1000), 0); got != c.want {
			t.Errorf("%s: Requests = %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestIsRecovering(t *testing.T) {
	kill := time.Unix(1_800_000_000, 0)
	later := kill.Add(time.Second)
	y := New(2)
	expect := func(when string, now time.Time, want bool) {
		t.Helper()
		if got := y.IsRecovering(now); got != want {
			t.Errorf("IsRecovering %s = %v, want %v", when, got, want)
		}
	}

	expect("without a kill", kill, false)
	y.Kill(kill)
	expect("at a kill", kill, true)
	y.Answer(0, y.Open(0, later))
	expect("with one visitor unserved", later, true)
	expect("after RecoverTime", kill.Add(RecoverTime), false)
	y.Answer(1, y.Open(1, later))
	expect("with all visitors served", later, false)
}
