package linetest

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestDiscardIfOver(t *testing.T) {
	const limit = 5
	for _, c := range []struct {
		name          string
		queued        int
		wantDiscarded bool
		wantSent      int64
	}{
		{"at the limit", limit, false, limit},
		{"over the limit", limit + 1, true, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var line Line
				var sent, sentByOther atomic.Int64
				line.SetRate(1000)
				for range c.queued {
					line.Send("full", 100, func() { sent.Add(1) })
					line.Send("other", 100, func() { sentByOther.Add(1) })
				}

				if got := line.DiscardIfOver("full", limit); got != c.wantDiscarded {
					t.Errorf("DiscardIfOver = %v, want %v", got, c.wantDiscarded)
				}
				time.Sleep(time.Minute)
				if got := sent.Load(); got != c.wantSent {
					t.Errorf("the connection sent %d messages, want %d", got, c.wantSent)
				}
				if got := sentByOther.Load(); got != int64(c.queued) {
					t.Errorf("another connection sent %d messages, want all %d", got, c.queued)
				}
			})
		})
	}
}
