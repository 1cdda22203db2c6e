package quietlog

import (
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestStreak(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Streak
		for i, step := range []struct {
			err  error
			want bool
		}{{io.EOF, false}, {io.EOF, false}, {nil, false}, {io.EOF, false}, {io.EOF, false}, {io.EOF, true}, {nil, false}} {
			if got := s.Persists(step.err); got != step.want {
				t.Errorf("attempt %d: Persists(%v) = %t, want %t", i, step.err, got, step.want)
			}
			time.Sleep(settleTimeout / 2)
		}
	})
}
