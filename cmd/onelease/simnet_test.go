package main

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/i2cp"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestSimnetFates checks that the simnet subcommands kill, freeze and restart one router without
// affecting the other.
func TestSimnetFates(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	a, b := testkit.ReserveAddr(t), testkit.ReserveAddr(t)
	start(t, "simnet", "--i2cp", a, "--i2cp", b)
	responds := func(addr string) bool {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		cfg := i2cp.Config{Addr: addr, HandshakeTimeout: time.Second}
		return i2cp.Visit(ctx, cfg, func(context.Context, *i2cp.Client) error { return nil }) == nil
	}
	testkit.Until(t, "both routers answer", func() bool { return responds(a) && responds(b) })
	for _, command := range []string{"kill", "hang"} {
		if got := do(t, "simnet", command, a); got == "" || responds(a) {
			t.Errorf("%s %s printed %q, and a responds = %v; want a message and no response", command, a, got, responds(a))
		}
		testkit.Until(t, "router b still responds", func() bool { return responds(b) })
		do(t, "simnet", "start", a)
		testkit.Until(t, "router a responds again", func() bool { return responds(a) })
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
