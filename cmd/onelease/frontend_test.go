package main

import (
	"bufio"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestFrontendServes checks that the leader signs a LeaseSet with the tunnels of a frontend on the
// embedded network, and that backends can attach.
func TestFrontendServes(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	s := newSite(t)
	s.join("frontend", "router-1")
	sam := testkit.ReserveAddr(t)
	admin := s.admin("router-1")
	f := start(t, "frontend", "--dir", s.nodeDir("router-1"), "--router", quickRouter(t), "--member", "--publisher", "--sam", sam, "--admin", admin)
	var status statusView
	testkit.Until(t, "the router has a LeaseSet", func() bool {
		status = decode[statusView](t, s.do("status", "--json"))
		return status.LeaseSet != nil && status.Frontends[0].InstalledSeq > 0
	})
	if l := status.LeaseSet; l.Routers != 1 || l.Leases == 0 || l.Seq == 0 || l.AgeMS > 150_000 {
		t.Errorf("LeaseSet = %+v, want a recent one with the leases of 1 router", l)
	}
	if text := s.do("status"); !strings.Contains(text, " of 1 router, ") || !strings.Contains(text, "member, publisher") || !testkit.Mentions(text, "up") {
		t.Errorf("status:\n%s\nwant 1 router that is up, as member and publisher", text)
	}
	awaitCommand(t, 1, []string{"no working backend"}, "status", "--check", "--dir", s.nodeDir("b1"))
	attach(t, sam)
	for _, node := range []struct{ at, ready, check, more string }{
		{admin, "frontend router-1 is ready\n", "[+] router: session held\n", "GATEWAY"},
		{s.admin("b1"), "balancer b1 is ready\n", "[+] keys: unlocked", "1 router, "},
	} {
		text := do(t, "status", "--admin", node.at)
		if !strings.HasPrefix(text, node.ready) || !strings.Contains(text, node.check) || !strings.Contains(text, node.more) {
			t.Errorf("status of %s:\n%s\nwant %q, %q and %q", node.at, text, node.ready, node.check, node.more)
		}
	}

	// The frontend follows a change of leader.
	s.add("b2")
	s.cluster("transfer", "b2")
	testkit.Until(t, "the frontend is attached to the new leader", func() bool {
		status = decode[statusView](t, s.do("status", "--json"))
		return status.InOffice && status.Frontends[0].Attached && status.Frontends[0].RouterUp
	})
	f.stop()
}

// quickRouter starts a router that builds tunnels immediately, and returns its I2CP address.
func quickRouter(t *testing.T) string {
	t.Helper()
	network := simnet.New(simnet.Config{
		Logger:  slog.New(slog.DiscardHandler),
		Tunnels: simnet.TunnelTimes{First: time.Millisecond, Rest: time.Millisecond},
	})
	t.Cleanup(network.Close)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	router := network.NewRouter(simnet.RouterConfig{Name: "router-1"})
	go func() { _ = router.ServeI2CP(ln) }() // returns when the listener closes
	t.Cleanup(func() { ln.Close() })
	return ln.Addr().String()
}

// attach performs a backend's SAM handshake.
func attach(t *testing.T, addr string) {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(testkit.HangLimit))
	fmt.Fprintln(conn, "HELLO VERSION MIN=3.3 MAX=3.3")
	if line, err := bufio.NewReader(conn).ReadString('\n'); err != nil || !strings.Contains(line, "RESULT=OK") {
		t.Errorf("HELLO reply = %q, %v; want RESULT=OK", line, err)
	}
}

// TestFrontendWithoutRouter checks a frontend whose router is down.
func TestFrontendWithoutRouter(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	s := newSite(t)
	s.join("frontend", "router-1")
	admin := testkit.ReserveAddr(t)
	f := start(t, "frontend", "--dir", s.nodeDir("router-1"), "--router", testkit.ReserveAddr(t), "--sam", "127.0.0.1:0", "--admin", admin)
	f.awaitLog("attached to the leading balancer")
	r := try(t, "", "status", "--admin", admin, "--token-file", f.adminTokenFile(), "--json")
	if report := decode[nodeView](t, r.stdout); r.code != exitFailed || report.Ready || report.Role != "frontend" || len(report.Checks) < 3 {
		t.Errorf("status: exit code %d, output %s; want a frontend that is not ready", r.code, r.stdout)
	}
	var status statusView
	testkit.Until(t, "the leader knows the frontend", func() bool {
		status = decode[statusView](t, s.do("status", "--json"))
		return len(status.Frontends) == 1 && status.Frontends[0].Attached
	})
	if got := status.Frontends[0]; got.Name != "router-1" || !got.Member || got.RouterUp {
		t.Errorf("frontend status = %+v, want member router-1 with its router down", got)
	}
	if r := try(t, "", append([]string{"status", "--check"}, s.access("b1")...)...); r.code != exitFailed || !strings.Contains(r.stdout, "router down") || !strings.Contains(r.stdout, "\n[!] frontends: 0 of 1 ") {
		t.Errorf("status --check: exit code %d, output:\n%s\nwant a failure that reports the router as down", r.code, r.stdout)
	}
	fails(t, exitFailed, []string{"in use by another process"}, "", "frontend", "--dir", s.nodeDir("router-1"), "--router", testkit.ReserveAddr(t))
	s.checkWatch()
	s.wantRefused("drain", "router-1", "no other member")
	s.wantRefused("drain", "router-9", "router-1")
	f.cmd.Process.Signal(syscall.SIGHUP)
	f.awaitLog("certificates reloaded")
	f.stop()
	s.cluster("remove", "router-1", "--role", "frontend")
	fails(t, exitUsage, []string{"directory of a frontend"}, "", "balancer", "--dir", s.nodeDir("router-1"))
	fails(t, exitUsage, []string{"directory of a balancer", "--role frontend"}, "", "frontend", "--dir", s.nodeDir("b1"))
}
