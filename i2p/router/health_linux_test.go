package router_test

import (
	"context"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/test/testkit"
)

// TestWrongAddress checks, over real NTCP2 sessions, that a router reports a problem if it
// publishes an address that it does not have.
func TestWrongAddress(t *testing.T) {
	r := join(t, startNetwork(t), "moved", router.Config{
		Addresses: []netip.AddrPort{netip.MustParseAddrPort("127.254.0.1:23456")},
		Listen:    []netip.AddrPort{netip.MustParseAddrPort("127.254.0.2:0")},
	})
	ctx, cancel := context.WithTimeout(t.Context(), testkit.HangLimit)
	defer cancel()
	for !slices.ContainsFunc(r.Status().Problems, func(p router.Problem) bool { return p.Kind == router.ProblemAddress }) {
		if !retry.Sleep(ctx, 50*time.Millisecond) {
			t.Fatalf("Status = %+v, want ProblemAddress", r.Status())
		}
	}
}
