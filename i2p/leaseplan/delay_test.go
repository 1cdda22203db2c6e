package leaseplan

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
)

// newStoringPlan returns a Plan whose lookups get no answer.
func newStoringPlan(log slog.Handler) *Plan {
	return New(Config{
		Sign: func(ls *i2p.LeaseSet2) (*Signed, error) {
			ls.Published, ls.Expires = time.Now(), lastEnd(ls.Leases)
			return &Signed{LeaseSet2: ls}, nil
		},
		Install: func(*Signed, bool) error { return nil },
		Find: func(context.Context, i2p.Hash, any, bool) (*i2p.LeaseSet2, any, error) {
			return nil, "a", context.DeadlineExceeded
		},
		Suspected: func(any) bool { return false },
		Now:       time.Now, Wake: func() {}, Log: slog.New(log),
	})
}

func (p *Plan) stepFor(ctx context.Context, d time.Duration) {
	for range d / time.Second {
		p.Step(ctx)
		time.Sleep(time.Second)
	}
}

// TestDelayEndsBeforeExpiry adds a lease 8 s after a publication.
func TestDelayEndsBeforeExpiry(t *testing.T) {
	for firstLease, want := range map[time.Duration]int32{25 * time.Second: 2, 5 * time.Minute: 1} {
		synctest.Test(t, func(t *testing.T) {
			var stores atomic.Int32
			store := func(context.Context, *Signed) error {
				stores.Add(1)
				return nil
			}
			p := newStoringPlan(slog.DiscardHandler)
			leases := []i2p.Lease{{Tunnel: 1, End: time.Now().Add(firstLease)}}
			p.Report("a", leases, store)
			p.stepFor(t.Context(), 8*time.Second)

			p.Report("a", append(leases, i2p.Lease{Tunnel: 2, End: time.Now().Add(9 * time.Minute)}), store)
			p.stepFor(t.Context(), 5*time.Second)
			if got := stores.Load(); got != want {
				t.Errorf("with a first lease of %v, %d LeaseSets were stored within 13 s, want %d", firstLease, got, want)
			}
		})
	}
}

// A warningCounter counts the warnings of failed publications.
type warningCounter struct{ atomic.Int32 }

func (c *warningCounter) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "not published yet") {
		c.Add(1)
	}
	return len(line), nil
}

func TestOnlyLastingFailuresWarn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var warnings warningCounter
		p := newStoringPlan(slog.NewTextHandler(&warnings, nil))
		lease := i2p.Lease{Tunnel: 1, End: time.Now().Add(9 * time.Minute)}
		p.Report("a", []i2p.Lease{lease}, func(context.Context, *Signed) error { return errors.New("no tunnel") })

		p.stepFor(t.Context(), 25*time.Second)
		if got := warnings.Load(); got != 0 {
			t.Errorf("%d warnings after the time of two lost builds, want 0", got)
		}
		p.stepFor(t.Context(), time.Minute)
		if got := warnings.Load(); got != 1 {
			t.Errorf("%d warnings after 85 s, want 1", got)
		}
	})
}
