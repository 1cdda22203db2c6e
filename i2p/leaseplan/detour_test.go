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

// TestDetourIsSuperseded checks that the netDB's entry never expires, although a visitor stores a detour
// whose only lease is not renewed.
func TestDetourIsSuperseded(t *testing.T) {
	for _, left := range []time.Duration{20 * time.Second, time.Minute, 4 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			var newest, entry atomic.Pointer[i2p.LeaseSet2]
			p := New(Config{
				Sign: func(ls *i2p.LeaseSet2) (*Signed, error) {
					ls.Published, ls.Expires = time.Now(), lastEnd(ls.Leases)
					newest.Store(ls)
					return &Signed{LeaseSet2: ls, Bytes: []byte{1}}, nil
				},
				Install:   func(*Signed, bool) error { return nil },
				Find:      func(context.Context, i2p.Hash, any, bool) (*i2p.LeaseSet2, any, error) { return entry.Load(), "b", nil },
				Suspected: func(router any) bool { return router == "a" },
				Now:       time.Now, Wake: func() {}, Log: slog.New(slog.DiscardHandler),
			})
			store := func(_ context.Context, ls *Signed) error {
				if old := entry.Load(); old == nil || ls.Published.After(old.Published) {
					entry.Store(ls.LeaseSet2)
				}
				return nil
			}
			p.Report("a", []i2p.Lease{{Tunnel: 1, End: time.Now().Add(10 * time.Minute)}}, store)
			p.Report("b", []i2p.Lease{{Tunnel: 2, End: time.Now().Add(left)}}, store)

			for second := range 300 {
				p.Step(t.Context())
				time.Sleep(time.Second)
				if second == 10 {
					if detour, _ := p.Detour(); (detour != nil) != (left >= time.Minute) {
						t.Fatalf("detour with a lease of %v = %v", left, detour)
					}
					entry.Store(newest.Load())
				}
				if second > 10 && time.Until(entry.Load().Expires) < 15*time.Second {
					t.Fatalf("with a lease of %v, the netDB's entry is about to expire after %d s", left, second)
				}
			}
		})
	}
}
