package leaseplan

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
)

// TestConfirmationDoesNotOutlastLookups checks the status while no new LeaseSet is confirmed, although the
// leases of the last confirmed one still work. It must depend on whether lookups still find that one.
func TestConfirmationDoesNotOutlastLookups(t *testing.T) {
	for _, findable := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			var entry atomic.Pointer[i2p.LeaseSet2]
			p := New(Config{
				Sign: func(ls *i2p.LeaseSet2) (*Signed, error) {
					ls.Published, ls.Expires = time.Now(), lastEnd(ls.Leases)
					return &Signed{LeaseSet2: ls, Bytes: []byte{1}}, nil
				},
				Install: func(*Signed, bool) error { return nil },
				Find: func(context.Context, i2p.Hash, any, bool) (*i2p.LeaseSet2, any, error) {
					if !findable {
						return nil, "a", i2p.ErrNotFound
					}
					return entry.Load(), "a", nil
				},
				Suspected: func(any) bool { return false },
				Now:       time.Now, Wake: func() {}, Log: slog.New(slog.DiscardHandler),
			})
			confirmOnlyFirst := func(ctx context.Context, ls *Signed) error {
				if entry.CompareAndSwap(nil, ls.LeaseSet2) {
					return nil
				}
				<-ctx.Done()
				return ctx.Err()
			}

			var leases []i2p.Lease
			for second := range 180 {
				if second%40 == 0 { // each new LeaseSet cancels the previous attempt before its timeout
					leases = append(leases, i2p.Lease{Tunnel: uint32(second + 1), End: time.Now().Add(10 * time.Minute)})
					p.Report("a", leases, confirmOnlyFirst)
				}
				p.Step(t.Context())
				time.Sleep(time.Second)
				_ = p.Check() // the fleet checks at each step
			}
			if err, misses := p.Check(), p.Status().Misses; (err == nil) != findable || (misses == 0) != findable {
				t.Errorf("findable = %v: Check = %v after %d misses", findable, err, misses)
			}
		})
	}
}

// TestPublicationPrecedesDeletion checks that a LeaseSet is delayed only while floodfills keep its predecessor.
func TestPublicationPrecedesDeletion(t *testing.T) {
	now := time.Now()
	for left, wantDelay := range map[time.Duration]bool{10 * time.Second: false, 70 * time.Second: false, 90 * time.Second: true} {
		p := publication{last: &Signed{LeaseSet2: &i2p.LeaseSet2{Expires: now.Add(left)}}, sentAt: now.Add(-5 * time.Second)}
		if delay := p.begin(new(Signed), false, now, now); (delay > 0) != wantDelay {
			t.Errorf("delay with %v left = %v, want one: %v", left, delay, wantDelay)
		}
	}
}
