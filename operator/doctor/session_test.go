package doctor

import (
	"testing"
	"testing/synctest"
)

// TestThrowawayHasNoHops checks that a short session makes the router build no tunnel through others.
func TestThrowawayHasNoHops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSetup(t)
		defer s.network.Close()
		router := &checkedRouter{Router: s.cfg.Routers[0], dial: s.dials[addrA]}
		session, err := router.openThrowaway(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer session.close()
		options, _ := s.network.Router("a").Session(session.dest.Hash())
		if options["inbound.length"] != "0" || options["outbound.length"] != "0" {
			t.Errorf("session options = %v, want tunnels of length 0", options)
		}
	})
}
