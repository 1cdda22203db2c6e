package linkaddr

import (
	"net/netip"
	"testing"

	"github.com/onelease/onelease/i2p/router/transport"
)

// TestChoose checks that new addresses cover all blocks, look public, and avoid the machine's networks.
func TestChoose(t *testing.T) {
	const draws = 1000
	vpn := assignment{Addr: netip.MustParseAddr("26.1.2.3"), Bits: 8}
	seen, octets := map[netip.Addr]bool{}, map[byte]bool{}
	for range draws {
		a := choose([]assignment{vpn})
		if !transport.IsPublic(a) || !Is(a) || a.As4()[0] == 26 {
			t.Fatalf("choose = %v, want a public link address outside the VPN", a)
		}
		seen[a], octets[a.As4()[0]] = true, true
	}
	if len(seen) < draws-10 || len(octets) != len(blocks)-1 {
		t.Errorf("%d draws gave %d addresses in %d blocks, want nearly all different, in %d blocks", draws, len(seen), len(octets), len(blocks)-1)
	}
}
