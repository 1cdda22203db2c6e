package testkit

import (
	"errors"
	"net"
	"syscall"
	"testing"
)

func TestReserveAddr(t *testing.T) {
	// Without a reservation, so many of Linux's 28,000 ports would almost certainly contain a duplicate.
	reserved := map[string]bool{}
	for range 700 {
		addr := ReserveAddr(t)
		if reserved[addr] {
			t.Fatalf("%s was reserved twice", addr)
		}
		reserved[addr] = true
	}

	addr := ReserveAddr(t)
	for range 2 {
		if _, err := net.Dial("tcp", addr); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Fatalf("Dial without a listener = %v, want a refusal", err)
		}
		ln, err := net.Listen("tcp", addr)
		Check(t, err)
		Must(net.Dial("tcp", addr)).Close()
		ln.Close()
	}
}
