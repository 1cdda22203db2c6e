package driver

import (
	"errors"
	"fmt"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/tunnel"
)

func TestTunnelSpec(t *testing.T) {
	for _, test := range []struct {
		hops, length           int
		options                i2p.Mapping
		unconfirmed, confirmed string // inbound and outbound hops
	}{
		{0, 0, nil, "3-3 3-3", "3-3 3-3"},
		{4, 0, nil, "4-4 4-4", "4-4 4-4"},
		{4, 2, nil, "2-2 2-2", "2-2 2-2"},
		{1, 0, nil, "3-3 3-3 warns", "1-1 1-1"},
		{-1, 0, nil, "3-3 3-3 warns", "refused"},
		{0, 0, i2p.Mapping{"inbound.length": "1"}, "1-1 3-3", "1-1 3-3"},
		{0, 0, i2p.Mapping{"outbound.length": "1"}, "3-3 3-3 warns", "3-3 1-1"},
		{0, 0, i2p.Mapping{"inbound.lengthVariance": "7", "outbound.lengthVariance": "-1"}, "3-7 3-4 warns", "3-7 2-4"},
		{0, 1, i2p.Mapping{"inbound.lengthVariance": "-1"}, "1-2 1-1 warns", "1-2 1-1 warns"},
		{0, 0, i2p.Mapping{"outbound.length": "0"}, "refused", "refused"},
	} {
		for allow, want := range map[bool]string{false: test.unconfirmed, true: test.confirmed} {
			c := Config{Length: test.length, DefaultHops: test.hops, AllowShorterTunnels: allow, Options: test.options}
			spec, raised := c.Spec(0, 0)
			span := func(lo, hi int) string { return fmt.Sprint(lo, "-", hi) }
			got := span(spec.Inbound.Lengths()) + " " + span(spec.Outbound.Lengths())
			if raised {
				got += " warns"
			}
			if errors.Is(c.CheckTunnels(), tunnel.ErrZeroHops) {
				got = "refused"
			}
			if got != want {
				t.Errorf("default hops %d, Length %d, options %v, confirmed %v: got %s, want %s", test.hops, test.length, test.options, allow, got, want)
			}
		}
	}
}
