package tallytest

import (
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/operator/demo/tally"
)

func TestGapsAreRunsOfUnanswered(t *testing.T) {
	start := time.Unix(1_800_000_000, 0)
	y := tally.New(2)
	for second := range 10 {
		n := y.Send(1, start.Add(time.Duration(second)*time.Second))
		if second != 3 && second != 4 && second != 7 {
			y.Answer(1, n)
		}
	}
	want := []Gap{
		{Remote: 1, From: start.Add(3 * time.Second), To: start.Add(4 * time.Second), Requests: 2},
		{Remote: 1, From: start.Add(7 * time.Second), To: start.Add(7 * time.Second), Requests: 1},
	}
	if got := Gaps(y); !slices.Equal(got, want) {
		t.Errorf("Gaps = %v, want %v", got, want)
	}
}
