package cluster_test

import (
	"os/exec"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// loopback is a testNetwork for tests that need no partitions.
type loopback []string

// newLoopback returns a network with count addresses, which stay reserved while a balancer is down.
func newLoopback(t *testing.T, count int) (l loopback) {
	t.Helper()
	for range count {
		l = append(l, testkit.ReserveAddr(t))
	}
	return l
}

func (l loopback) address(number int) string { return l[number] }

func (loopback) start(_ int, cmd *exec.Cmd) error { return cmd.Start() }

var _ testNetwork = loopback(nil)
