//go:build linux

package transports

import (
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/testkit"
)

// runIn starts a program in ns that runs until the end of the test.
func runIn(tb testing.TB, ns i2pd.Namespace, args ...string) *i2pd.Process {
	p := i2pd.NewProcess(filepath.Base(args[0]), filepath.Join(tb.TempDir(), "log"))
	testkit.Check(tb, p.Launch(ns.Command(args...)))
	tb.Cleanup(func() {
		if p.Kill(); tb.Failed() {
			tb.Logf("log of %v:\n%s", args, strings.Join(p.LastWords(20), "\n"))
		}
	})
	return p
}

// A natHost is a machine with a private address behind an nftables NAT.
type natHost struct {
	i2pd.Namespace
	gateway        i2pd.Namespace
	id             int32
	tb             testing.TB
	publicAddr     string
	portsForwarded bool
}

var lastNATHostID atomic.Int32

// natRules configures the NAT. The input chain keeps an early hole punch from taking the port in
// the connection table.
const natRules = `table ip home {
	chain out { type nat hook postrouting priority 100; oifname "wan" masquerade; }
	chain ports { type nat hook prerouting priority -100; }
	chain in { type filter hook input priority 0; policy drop; }
}`

func newNATHost(tb testing.TB) *natHost {
	h := &natHost{Namespace: i2pd.NewNamespace(tb), id: lastNATHostID.Add(1), tb: tb}
	h.gateway = i2pd.NewNamespace(tb)
	i2pd.Namespace(0).Shell(tb, `echo 1 >/proc/sys/net/ipv4/ip_forward
		ip link add home%[1]d type veth peer name wan netns %[2]d
		ip addr add 31.%[1]d.0.1/24 dev home%[1]d
		ip link set home%[1]d up`, h.id, h.gateway)
	h.Shell(tb, `ip link add eth type veth peer name lan netns %d
		ip link set lo up
		ip link set eth up
		ip addr add 192.168.1.2/24 dev eth
		ip route add default via 192.168.1.1`, h.gateway)
	h.setAddress(tb, 2)
	return h
}

// setAddress restarts the NAT with another public address, and returns that address. The machine
// behind it keeps its private address.
func (h *natHost) setAddress(tb testing.TB, host int) string {
	newGateway := i2pd.NewNamespace(h.tb)
	h.gateway.Shell(tb, "ip link set wan netns %[1]d; ip link set lan netns %[1]d", newGateway)
	h.gateway, h.publicAddr = newGateway, fmt.Sprintf("31.%d.0.%d", h.id, host)
	h.gateway.Shell(tb, `echo '%s' | nft -f -
		echo 1 >/proc/sys/net/ipv4/ip_forward
		ip addr add 192.168.1.1/24 dev lan
		ip addr add %s/24 dev wan
		ip link set lan up
		ip link set wan up
		ip route add default via 31.%d.0.1`, natRules, h.publicAddr, h.id)
	if h.portsForwarded {
		h.forwardPorts(tb)
	}
	return h.publicAddr
}

// forwardPorts makes the machine reachable over UDP.
func (h *natHost) forwardPorts(tb testing.TB) *natHost {
	h.portsForwarded = true
	h.gateway.Shell(tb, "nft add rule ip home ports ip daddr %s meta l4proto udp dnat to 192.168.1.2", h.publicAddr)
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
