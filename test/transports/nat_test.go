//go:build linux

package transports

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/test/i2pd"
)

// A namespace is a network namespace, identified by the pid of a process in it. The zero value is
// the test's own namespace, which acts as the Internet.
type namespace int

func newNamespace(tb testing.TB) namespace {
	holder := exec.Command("sleep", "infinity")
	holder.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	testkit.Check(tb, holder.Start())
	tb.Cleanup(func() {
		_ = holder.Process.Kill()
		_ = holder.Wait()
	})
	return namespace(holder.Process.Pid)
}

func (ns namespace) command(args ...string) *exec.Cmd {
	if ns != 0 {
		args = append([]string{"nsenter", "--net", "--target", strconv.Itoa(int(ns))}, args...)
	}
	return exec.Command(args[0], args[1:]...)
}

func (ns namespace) shell(tb testing.TB, format string, args ...any) {
	tb.Helper()
	if out, err := ns.command("sh", "-ec", fmt.Sprintf(format, args...)).CombinedOutput(); err != nil {
		tb.Fatalf("shell script failed: %v: %s", err, out)
	}
}

// run starts a program that runs until the end of the test.
func (ns namespace) run(tb testing.TB, args ...string) *i2pd.Process {
	p := i2pd.NewProcess(filepath.Base(args[0]), filepath.Join(tb.TempDir(), "log"))
	testkit.Check(tb, p.Launch(ns.command(args...)))
	tb.Cleanup(func() {
		if p.Kill(); tb.Failed() {
			tb.Logf("log of %v:\n%s", args, strings.Join(p.LastWords(20), "\n"))
		}
	})
	return p
}

// A home is a machine with a private address behind an nftables NAT.
type home struct {
	namespace
	gateway   namespace
	number    int32
	tb        testing.TB
	public    string
	forwarded bool
}

var lastHome atomic.Int32

// natRules configures the NAT. The input chain keeps an early hole punch from taking the port in
// the connection table.
const natRules = `table ip home {
	chain out { type nat hook postrouting priority 100; oifname "wan" masquerade; }
	chain ports { type nat hook prerouting priority -100; }
	chain in { type filter hook input priority 0; policy drop; }
}`

func newHome(tb testing.TB) *home {
	h := &home{namespace: newNamespace(tb), number: lastHome.Add(1), tb: tb}
	h.gateway = newNamespace(tb)
	namespace(0).shell(tb, `echo 1 >/proc/sys/net/ipv4/ip_forward
		ip link add home%[1]d type veth peer name wan netns %[2]d
		ip addr add 31.%[1]d.0.1/24 dev home%[1]d
		ip link set home%[1]d up`, h.number, h.gateway)
	h.shell(tb, `ip link add eth type veth peer name lan netns %d
		ip link set lo up
		ip link set eth up
		ip addr add 192.168.1.2/24 dev eth
		ip route add default via 192.168.1.1`, h.gateway)
	h.setAddress(tb, 2)
	return h
}

// setAddress restarts the NAT with another public address, and returns that address. The machine
// behind it keeps its private address.
func (h *home) setAddress(tb testing.TB, host int) string {
	next := newNamespace(h.tb)
	h.gateway.shell(tb, "ip link set wan netns %[1]d; ip link set lan netns %[1]d", next)
	h.gateway, h.public = next, fmt.Sprintf("31.%d.0.%d", h.number, host)
	h.gateway.shell(tb, `echo '%s' | nft -f -
		echo 1 >/proc/sys/net/ipv4/ip_forward
		ip addr add 192.168.1.1/24 dev lan
		ip addr add %s/24 dev wan
		ip link set lan up
		ip link set wan up
		ip route add default via 31.%d.0.1`, natRules, h.public, h.number)
	if h.forwarded {
		h.forwardPorts(tb)
	}
	return h.public
}

// forwardPorts makes the machine reachable over UDP.
func (h *home) forwardPorts(tb testing.TB) *home {
	h.forwarded = true
	h.gateway.shell(tb, "nft add rule ip home ports ip daddr %s meta l4proto udp dnat to 192.168.1.2", h.public)
	return h
}

// eventually retries until try succeeds, and logs how long that took.
func eventually(tb testing.TB, timeout time.Duration, what string, try func() error) {
	tb.Helper()
	start := time.Now()
	for err := try(); err != nil; err = try() {
		if time.Sleep(time.Second); time.Since(start) > timeout {
			tb.Fatalf("%s: timed out after %v: %v", what, timeout, err)
		}
	}
	tb.Logf("%s: after %.0f s", what, time.Since(start).Seconds())
}
