package peers

import (
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
)

// TestRefusingPeerIsPaused checks how often a peer that always refuses is asked, in a network so small
// that every tunnel needs it.
func TestRefusingPeerIsPaused(t *testing.T) {
	w := newWorld(t, 3, nil)
	refuser, asked := w.routers[0].Hash(), 0
	for range time.Hour / time.Second {
		if _, err := w.Choose(Request{Length: 3}); err == nil {
			asked++
			w.Declined(refuser)
		}
		w.clock = w.clock.Add(time.Second)
	}
	if least := int(time.Hour / maxPause); asked < least || asked > least+8 {
		t.Errorf("the peer was asked %d times in an hour, want %d to %d", asked, least, least+8)
	}
	w.Agreed([]i2p.Hash{refuser})
	w.Declined(refuser)
	if hops := choose(t, w, Request{Length: 3}); !slices.Contains(hops, refuser) {
		t.Errorf("hops after a single refusal = %v, want %v among them", hops, refuser)
	}
}
