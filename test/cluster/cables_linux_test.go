package cluster_test

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

// hostIndex stands for the test process, which runs the frontends and the operator, in place of a
// balancer's index.
const hostIndex = -1

// A vethNetwork runs each balancer in its own network namespace. A veth pair connects each
// namespace to that of the test process, which forwards packets between them.
//
//	balancer 0: eth0 10.77.0.2 ---- 10.77.0.1 b0 :this process
//	balancer 1: eth0 10.77.1.2 ---- 10.77.1.1 b1 :
type vethNetwork struct {
	t    *testing.T
	ns   []*os.File // a namespace exists while it is open or contains a process
	cuts [][2]int
}

func newVethNetwork(t *testing.T, count int) *vethNetwork {
	t.Helper()
	c := &vethNetwork{t: t}
	for i := range count {
		t.Cleanup(func() { _ = ip("link", "del", c.vethName(i)) }) // usually already deleted
		if err := c.addNamespace(i); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

func (c *vethNetwork) vethName(i int) string { return fmt.Sprintf("b%d", i) }
func (c *vethNetwork) hostIP(i int) string   { return fmt.Sprintf("10.77.%d.1", i) }
func (c *vethNetwork) ip(i int) string       { return fmt.Sprintf("10.77.%d.2", i) }
func (c *vethNetwork) address(i int) string  { return c.ip(i) + ":7660" }

// addNamespace creates the namespace and veth pair of balancer i.
func (c *vethNetwork) addNamespace(i int) error {
	pid := fmt.Sprint(os.Getpid())
	err := onThread(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		ns, err := os.Open("/proc/thread-self/ns/net")
		if err != nil {
			return err
		}
		c.ns = append(c.ns, ns)
		c.t.Cleanup(func() { ns.Close() })
		return firstError(
			ip("link", "set", "lo", "up"),
			ip("link", "add", "eth0", "type", "veth", "peer", "name", c.vethName(i), "netns", pid),
			ip("addr", "add", c.ip(i)+"/24", "dev", "eth0"),
			ip("link", "set", "eth0", "up"),
			ip("route", "add", "default", "via", c.hostIP(i)),
			deferLocalRule(),
		)
	})
	if err != nil {
		return err
	}
	return firstError(
		ip("addr", "add", c.hostIP(i)+"/24", "dev", c.vethName(i)),
		ip("link", "set", c.vethName(i), "up"),
	)
}

// firstError returns the first non-nil error.
func firstError(errs ...error) error {
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

// onThread calls do on an OS thread that exits afterwards, so do may change the thread's
// namespaces.
func onThread(do func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked
		done <- do()
	}()
	return <-done
}

// inNamespace calls do on a thread in the namespace of balancer i.
func (c *vethNetwork) inNamespace(i int, do func() error) error {
	return onThread(func() error {
		if err := unix.Setns(int(c.ns[i].Fd()), unix.CLONE_NEWNET); err != nil {
			return err
		}
		return do()
	})
}

func (c *vethNetwork) start(i int, cmd *exec.Cmd) error { return c.inNamespace(i, cmd.Start) }

// cut silently drops packets sent in one direction. They are dropped on the receiving side, because
// dropping them at the sender would return an error to it.
func (c *vethNetwork) cut(from, to int) {
	c.t.Helper()
	if err := c.changeDropRule("add", from, to); err != nil {
		c.t.Fatal(err)
	}
	c.cuts = append(c.cuts, [2]int{from, to})
}

// partition drops packets between a and b in both directions.
func (c *vethNetwork) partition(a, b int) {
	c.cut(a, b)
	c.cut(b, a)
}

// heal removes all cuts.
func (c *vethNetwork) heal() {
	c.t.Helper()
	for _, cut := range slices.Backward(c.cuts) {
		if err := c.changeDropRule("del", cut[0], cut[1]); err != nil {
			c.t.Fatal(err)
		}
	}
	c.cuts = nil
}

func (c *vethNetwork) changeDropRule(action string, from, to int) error {
	rule := func(iif, direction, addr string) error {
		return ip("rule", action, "pref", "100", "iif", iif, direction, addr, "blackhole")
	}
	switch {
	case to == hostIndex:
		return rule(c.vethName(from), "to", c.hostIP(from))
	case from == hostIndex:
		return c.inNamespace(to, func() error { return rule("eth0", "from", c.hostIP(to)) })
	}
	return rule(c.vethName(from), "to", c.ip(to))
}

var _ testNetwork = (*vethNetwork)(nil)
