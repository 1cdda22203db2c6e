package transport

import (
	"net/netip"
	"testing"
)

func TestIsPublic(t *testing.T) {
	for address, want := range map[string]bool{
		"127.0.0.1": false, "10.1.2.3": false, "192.168.1.1": false, "172.31.0.1": false, "172.32.0.1": true, "169.254.169.254": false,
		"100.100.0.1": false, "0.0.0.0": false, "224.0.0.1": false, "255.255.255.255": false, "::ffff:127.0.0.1": false,
		"::": false, "::1": false, "fe80::1": false, "fd00::1": false, "ff02::1": false, "2001:db8::1": false, "201::1": false,
		"8.8.8.8": true, "30.11.21.1": true, "2a00:1450::1": true,
	} {
		if got := IsPublic(netip.MustParseAddr(address)); got != want {
			t.Errorf("IsPublic(%s) = %v, want %v", address, got, want)
		}
	}
	if IsPublic(netip.Addr{}) {
		t.Error("IsPublic of the zero Addr = true, want false")
	}
}
