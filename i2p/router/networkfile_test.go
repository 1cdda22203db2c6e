package router

import (
	"net/netip"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// TestPublicRules checks that a network file selects the public network's rules, but not that network.
func TestPublicRules(t *testing.T) {
	for file, want := range map[string]bool{"id = 99": false, "id = 99\npublic-rules = true": true} {
		c := Config{
			Dir:       t.TempDir(),
			Network:   testkit.Must(ReadNetwork(testkit.TempFile(t, "network.toml", file, 0o600))),
			Addresses: []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:20000")},
		}
		if err := c.setDefaults(); (err != nil) != want {
			t.Errorf("%q: error for a loopback address = %v, want one: %t", file, err, want)
		}
		if c.networkID() != 99 || c.reseedServers() != nil {
			t.Errorf("%q: network %d with reseed servers %v, want 99 and none", file, c.networkID(), c.reseedServers())
		}
	}
}
