package main

import (
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestFrontendFindsNewBalancers checks that a frontend survives the loss of its initial balancer
// after others have joined.
func TestFrontendFindsNewBalancers(t *testing.T) {
	switches.SkipUnlessLong(t) // waits for the frontend to update its addresses
	t.Parallel()
	s := newSite(t)
	s.join("frontend", "east")
	start(t, "frontend", "--dir", s.nodeDir("east"), "--router", quickRouter(t), "--member", "--publisher", "--sam", testkit.ReserveAddr(t))
	attachedAt := func(balancer string) func() bool {
		return func() bool {
			r := try(t, "", "status", "--json", "--dir", s.nodeDir(balancer))
			if r.code != 0 {
				return false
			}
			status := decode[statusView](t, r.stdout)
			return status.InOffice && len(status.Frontends) == 1 && status.Frontends[0].Attached
		}
	}
	testkit.Until(t, "the frontend attaches", attachedAt("b1"))
	s.add("b2")
	s.add("b3")
	for deadline := time.Now().Add(testkit.HangLimit); ; time.Sleep(time.Second) {
		if info, _ := nodedir.Read(s.nodeDir("east")); len(info.Balancers) == 3 {
			break
		} else if time.Now().After(deadline) {
			t.Fatalf("frontend's balancers = %v, want 3", info.Balancers)
		}
	}
	s.kill("b1")
	testkit.Until(t, "the frontend attaches to the next leader", attachedAt("b2"))
}
