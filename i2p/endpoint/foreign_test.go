package endpoint_test

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
)

// TestForeignKey checks that a visitor still receives replies at its own tunnels after the site has
// looked up another Destination's LeaseSet that contains the visitor's encryption key.
func TestForeignKey(t *testing.T) {
	for name, forgeFirst := range map[string]bool{"before the first visit": true, "after the first visit": false} {
		t.Run(name, func(t *testing.T) {
			withNetwork(t, func(ctx context.Context, t *testing.T, network *fakeNetwork) {
				site, visitor, attacker := newHost(ctx, t, false), newHost(ctx, t, true), newHost(ctx, t, true)
				for _, h := range []*streamingParty{site, visitor, attacker} {
					network.join(ctx, h)
					if err := h.endpoint.Ready(ctx); err != nil {
						t.Fatal(err)
					}
				}
				ln, err := site.stack.Listen(80)
				if err != nil {
					t.Fatal(err)
				}
				go func() {
					for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
						_, _ = conn.Write([]byte("page"))
						conn.Close()
					}
				}()
				visit := func() {
					t.Helper()
					ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
					defer cancel()
					conn := visitor.dial(ctx, t, site.keys.Destination)
					defer conn.Close()
					conn.SetDeadline(time.Now().Add(20 * time.Second))
					if page, err := io.ReadAll(conn); string(page) != "page" {
						t.Errorf("visitor read %q, %v; want %q", page, err, "page")
					}
				}
				if !forgeFirst {
					visit()
				}
				end := time.Now().Add(9 * time.Minute)
				forged := &i2p.LeaseSet2{Destination: attacker.keys.Destination, Published: time.Now().Add(time.Second), Expires: end, Keys: visitor.endpoint.Keys(),
					Leases: []i2p.Lease{{Tunnel: 3, End: end}}} // the attacker's tunnel
				network.leaseSets[attacker.keys.Destination.Hash()] = forged
				_ = site.endpoint.Find(ctx, attacker.keys.Destination.Hash())
				visit()
			})
		})
	}
}
