package likeness

import (
	"slices"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
)

// The order of leases that expire in the same second is stable, and reveals neither their tunnel
// IDs, their routers nor fractions of the second.
func TestOrderOfTies(t *testing.T) {
	now, rising := time.Unix(1000, 0), 0
	for i := range uint32(1000) {
		a := []i2p.Lease{{Tunnel: 2 * i, End: now.Add(time.Minute)}}
		b := []i2p.Lease{{Tunnel: 2*i + 1, End: now.Add(time.Minute + time.Millisecond)}}
		listed := List([][]i2p.Lease{a, b}, now)
		if !slices.Equal(listed, List([][]i2p.Lease{b, a}, now)) {
			t.Fatal("the order depends on that of the routers")
		}
		if listed[0] == a[0] {
			rising++
		}
	}
	if rising < 400 || rising > 600 {
		t.Errorf("%d of 1000 pairs are in the order of their tunnel IDs", rising)
	}
}
