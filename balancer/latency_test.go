package balancer

import (
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/controlpb"
)

func TestDistantFrontendHasTimeToReattach(t *testing.T) {
	inBubble(t, Policy{}, func(w *fixture) {
		far := w.attachWith(&controlpb.Hello{Version: controlVersion, Name: "far", Member: true, RoundTripMs: 300})
		far.report(1, 3, true)
		far.session.Detach()
		for i, want := range []bool{true, false} {
			time.Sleep(1500 * time.Millisecond)
			if up := w.store.State().Frontends["far"].Pool.Up; up != want {
				t.Errorf("detached frontend's pool is up = %t after %d round trips, want %t", up, 5*(i+1), want)
			}
		}
	})
}
