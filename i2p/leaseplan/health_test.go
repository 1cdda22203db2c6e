package leaseplan

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
)

// TestFirstPublicationIsPending replaces the first lease before the netDB has confirmed it, as a cold start does.
func TestFirstPublicationIsPending(t *testing.T) {
	for storeErr, want := range map[error]error{nil: nil, errors.New("no floodfill responds"): errUnconfirmed} {
		synctest.Test(t, func(t *testing.T) {
			p := newStoringPlan(slog.DiscardHandler)
			store := func(ctx context.Context, _ *Signed) error {
				select {
				case <-time.After(5 * time.Second):
				case <-ctx.Done():
				}
				return storeErr
			}
			list := func(tunnel uint32, seconds time.Duration) {
				p.Report("a", []i2p.Lease{{Tunnel: tunnel, End: time.Now().Add(9 * time.Minute)}}, store)
				p.stepFor(t.Context(), seconds*time.Second)
			}

			list(1, 2)
			list(2, 10)
			if err := p.Check(); !errors.Is(err, ErrPending) {
				t.Errorf("Check after 12 s = %v, want %v", err, ErrPending)
			}
			list(2, 60)
			if err := p.Check(); !errors.Is(err, want) {
				t.Errorf("Check after 72 s = %v, want %v", err, want)
			}
		})
	}
}
