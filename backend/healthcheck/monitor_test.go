package healthcheck

import (
	"context"
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

var errStatus = errors.New("status 500")

func fails(context.Context) error { return errStatus }

func hangs(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestServedVisitorOutweighsTheCheck(t *testing.T) {
	for name, request := range map[string]func(context.Context) error{"fails": fails, "hangs": hangs} {
		for _, decisive := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				var m Monitor
				check := Check{Request: request, Decisive: decisive}
				m.Responded(500)
				if m.Check(t.Context(), check) == nil {
					t.Fatalf("check that %s = nil, want an error", name)
				}
				m.Responded(200)
				if err := m.Check(t.Context(), check); (err != nil) != decisive {
					t.Errorf("check that %s, Decisive = %v: %v after a page, want an error only if it is decisive", name, decisive, err)
				}
			})
		}
	}
}

// busyFor returns how long check reports a busy application.
func busyFor(check func() error) time.Duration {
	began := time.Now()
	for errors.Is(check(), ErrBusy) {
		time.Sleep(time.Second)
	}
	return time.Since(began).Truncate(time.Minute)
}

func TestEachAbandonedRequestExcusesOnce(t *testing.T) {
	for _, test := range []struct {
		name      string
		request   func(context.Context) error
		abandoned int
		want      time.Duration
	}{
		{"fails", fails, 0, 0},
		{"fails", fails, 2, 2 * time.Minute},
		{"hangs", hangs, 0, time.Minute},
		{"hangs", hangs, 3, 3 * time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			var m Monitor
			m.Begin().End()
			for range test.abandoned {
				m.Begin().Abandon()
			}
			got := busyFor(func() error {
				defer func() { m.Begin() }() // behind the check
				return m.Check(t.Context(), Check{Request: test.request, Always: true})
			})
			if got != test.want {
				t.Errorf("check that %s behind %d requests: busy for %v, want %v", test.name, test.abandoned, got, test.want)
			}
		})
	}
}

func TestFullQueueIsBusyWhileItMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m Monitor
		stuckAt := time.Now().Add(5 * time.Minute)
		got := busyFor(func() error {
			if !time.Now().After(stuckAt) {
				m.Progressed()
			}
			return m.Congested(Check{}, os.ErrDeadlineExceeded)
		})
		if got != 6*time.Minute {
			t.Errorf("a queue that moved for 5m was busy for %v, want 6m", got)
		}
	})
}

func TestSlowWorkExcusesQuickFailures(t *testing.T) {
	for name, end := range map[string]func(*Work){"completed": (*Work).End, "abandoned": (*Work).Abandon} {
		synctest.Test(t, func(t *testing.T) {
			var m Monitor
			go func(work *Work) {
				for range 15 {
					time.Sleep(20 * time.Second)
					end(work)
					work = m.Begin()
				}
			}(m.Begin())
			got := busyFor(func() error { return m.Check(t.Context(), Check{Request: fails, Decisive: true}) })
			if got != 6*time.Minute {
				t.Errorf("5m of slow requests that were %s excused the failure for %v, want 6m", name, got)
			}
		})
	}
}
