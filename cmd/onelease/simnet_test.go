package main

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/internal/testkit"
)

// TestSimnetFates: another process kills a router, has one hang, and brings both back. The others
// go on.
func TestSimnetFates(t *testing.T) {
	t.Parallel()
	a, b := freeAddr(t), freeAddr(t)
	start(t, "simnet", "--i2cp", a, "--i2cp", b)
	answers := func(addr string) bool {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		cfg := i2cp.Config{Addr: addr, HandshakeTimeout: time.Second}
		return i2cp.Visit(ctx, cfg, func(context.Context, *i2cp.Client) error { return nil }) == nil
	}
	testkit.Until(t, "both routers answer", func() bool { return answers(a) && answers(b) })
	for _, fate := range []string{"kill", "hang"} {
		if got := do(t, "simnet", fate, a); got == "" || answers(a) || !answers(b) {
			t.Errorf("after %s %s: %q; a answers: %v, b: %v", fate, a, got, answers(a), answers(b))
		}
		do(t, "simnet", "start", a)
		testkit.Until(t, "it is back", func() bool { return answers(a) })
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			conn.Close()
		}
	}()
	fails(t, exitFailed, []string{"is not a router of onelease simnet"}, "", "simnet", "kill", ln.Addr().String())
}
