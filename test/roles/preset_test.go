package roles

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/test/switches"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

var machineNames = []string{"b1", "b2", "b3"}

// clusterCheck returns one of the checks that a balancer makes of its cluster.
func clusterCheck(c *ct.Cluster, balancer, name string) admin.Check {
	var snap admin.Snapshot
	rolestatus.AddCluster(&snap, c.Node(balancer).Nodes(), time.Now())
	for _, check := range snap.Checks {
		if check.Name == name {
			return check
		}
	}
	return admin.Check{}
}

// awaitClusterCheck waits until a check has the given result and text on each of the balancers.
func awaitClusterCheck(t *testing.T, c *ct.Cluster, name string, ok bool, text string, balancers ...string) {
	t.Helper()
	var check admin.Check
	defer func() {
		if t.Failed() {
			t.Logf("last check: %+v", check)
		}
	}()
	for _, balancer := range balancers {
		ct.Await(t, fmt.Sprintf("the check %s on %s to say %q", name, balancer, text), func() bool {
			check = clusterCheck(c, balancer, name)
			return check.OK == ok && strings.Contains(check.Text, text)
		})
	}
}

func awaitPresetCheck(t *testing.T, c *ct.Cluster, ok bool, text string) {
	t.Helper()
	awaitClusterCheck(t, c, "preset", ok, text, machineNames...)
}

// TestPresetChangesNodeByNode moves from the preset lan to wan. The machines
// are 200 ms apart at first, which the short preset does not survive.
func TestPresetChangesNodeByNode(t *testing.T) {
	switches.SkipUnlessSlow(t)
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // let all timeouts expire
		var roundTrip atomic.Int64
		c := ct.NewWithPreset(t, 3, raftstate.LAN(), func(_, _ string) time.Duration { return time.Duration(roundTrip.Load()) })
		reconnect := func(distance time.Duration) {
			roundTrip.Store(int64(distance))
			for _, name := range machineNames {
				c.Kill(name)
			}
			for _, name := range machineNames {
				c.Revive(name)
			}
		}
		awaitPresetCheck(t, c, true, "lan")
		reconnect(200 * time.Millisecond)
		awaitPresetCheck(t, c, false, "--preset lan is too short for the round trip of 200 ms")

		reconnect(2 * time.Millisecond)
		for i, name := range machineNames {
			c.SetPreset(name, raftstate.Preset{})
			c.Kill(name)
			c.Revive(name)
			if i < len(machineNames)-1 {
				awaitPresetCheck(t, c, false, "; wan on "+strings.Join(machineNames[:i+1], ", ")+")")
			}
			ct.Await(t, "a leader", func() bool { return c.Leader() != nil })
			if leader := c.Leader(); leader.Name() != name { // the followers with the short timing must keep it
				ct.Check(leader.Store().Transfer(t.Context(), name))
			}
			time.Sleep(5 * time.Second)
			var changes []<-chan struct{}
			for _, n := range c.Nodes() {
				changes = append(changes, n.Store().LeaderChanged())
			}
			time.Sleep(time.Minute)
			for _, changed := range changes {
				select {
				case <-changed:
					t.Fatalf("a balancer lost its leader while %d had the new preset", i+1)
				default:
				}
			}
		}
		awaitPresetCheck(t, c, true, "wan")
	})
}
