package tally

import (
	"slices"
	"testing"
	"time"
)

func TestTallyTellsCutFromLost(t *testing.T) {
	start := time.Unix(1_800_000_000, 0)
	at := func(seconds int) time.Time { return start.Add(time.Duration(seconds) * time.Second) }
	send := func(y *Tally, second int, answered bool) {
		n := y.Send(0, at(second))
		if answered {
			y.Answer(0, n)
			y.Answer(0, n) // a duplicate
		}
	}
	for _, c := range []struct {
		name       string
		kill       int // time of the kill in seconds, or 0 for none
		unanswered []int
		want       Requests
	}{
		{"all answered", 0, nil, Requests{Sent: 60, Answered: 60}},
		{"lost with nothing killed", 0, []int{5}, Requests{Sent: 60, Answered: 59, Lost: 1}},
		{"lost before the kill", 10, []int{5}, Requests{Sent: 60, Answered: 59, Lost: 1}},
		{"cut until the first answer", 10, []int{10, 11, 12}, Requests{Sent: 60, Answered: 57, Cut: 3}},
		{"lost after the first answer", 10, []int{11, 13}, Requests{Sent: 60, Answered: 58, Cut: 1, Lost: 1}},
	} {
		t.Run(c.name, func(t *testing.T) {
			y := New(1)
			if c.kill > 0 {
				y.Kill(at(c.kill))
			}
			for second := range 60 {
				send(y, second, !slices.Contains(c.unanswered, second))
			}
			if got := y.Requests(at(100), 0); got != c.want {
				t.Errorf("Requests = %+v, want %+v", got, c.want)
			}
		})
	}
}

func TestTallyNeverExcusesMoreThanTheRecoveryTime(t *testing.T) {
	start := time.Unix(1_800_000_000, 0)
	y := New(1)
	y.Kill(start)
	for second := range 60 {
		y.Send(0, start.Add(time.Duration(second)*time.Second))
	}
	if got := y.Requests(start.Add(time.Hour), 0); got.Cut != 30 || got.Lost != 30 {
		t.Errorf("Requests of a visitor that never recovers = %+v, want 30 cut and 30 lost", got)
	}
	if _, ok := y.Recovery(start); ok {
		t.Error("Recovery reported success without any answer")
	}
}
