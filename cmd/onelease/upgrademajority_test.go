package main

import (
	"context"
	"io"
	"net"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// A mixedCluster has the machine m1, which runs this version with serve-without-majority and owns the site, and two
// machines of a release. Only those vote, so the leader always runs the release.
type mixedCluster struct {
	*rollingUpgrade
	network *ct.Network
	site    i2p.Destination
	// seen has the site's LeaseSets, in the order in which the netDB has first returned them.
	seen []*i2p.LeaseSet2
}

var releasedMachines = []string{"m2", "m3"}

func newMixedCluster(t *testing.T, old string) *mixedCluster {
	network, file := ct.NewLoopbackNetwork(t)
	c := &mixedCluster{rollingUpgrade: newRollingUpgrade(t, old), network: network}
	t.Cleanup(c.logIfFailed)
	flags := func(name string, more ...string) []string {
		return append(more, "--name", name, "--cluster", testkit.ReserveAddr(t), "--router", "own", "--network", file, "--echo")
	}

	// The release creates the cluster, since this version may choose a state version that the release cannot read.
	c.start("up", "m1", flags("m1")...)
	c.awaitReady("m1")
	c.site = destinationIn(c.path("m1"))
	for _, name := range releasedMachines {
		token := c.command("", "cluster", "invite", "--dir", c.path("m1"), "--role", "node")
		c.start("up", name, flags(name, "--standby", "--join", secretFile(t, token))...) // so all streams are on m1
		c.awaitReady(name)
	}
	awaitStatus(t, c.path("m1"), "1 more failure")

	args := c.running["m1"].cmd.Args[1:]
	c.stop("m1")
	c.running["m1"] = start(t, append(args, "--serve-without-majority")...)
	c.awaitReady("m1")
	c.makeOwner()
	c.command("", "cluster", "transfer", "m2", "--dir", c.path("m2"))
	c.command("", "cluster", "demote", "m1", "--dir", c.path("m2"))
	return c
}

// leaderStatus returns the leader's status, as m1 knows it.
func (c *mixedCluster) leaderStatus() rolestatus.ClusterStatus {
	w := upWorld{t: c.t, dir: c.path("m1")}
	return w.status().Balancer
}

// makeOwner restarts each other owner until m1 is appointed.
func (c *mixedCluster) makeOwner() {
	ct.Await(c.t, "m1 to own the site", func() bool {
		name := c.leaderStatus().Owner
		if slices.Contains(releasedMachines, name) {
			c.running[name].stop()
			c.startAgain(name)
			c.awaitReady(name)
		}
		return name == "m1"
	})
}

// startAgain starts a machine of the release that has exited.
func (c *mixedCluster) startAgain(name string) {
	c.running[name] = startCommand(c.t, exec.Command(c.old, c.running[name].cmd.Args[1:]...))
}

// watchNetDB records the site's LeaseSets until the netDB has one for which done returns true. It returns the number of
// lookups.
func (c *mixedCluster) watchNetDB(what string, done func(*i2p.LeaseSet2) bool) (lookups int) {
	c.t.Helper()
	ct.Await(c.t, what, func() bool {
		lookups++
		ls := c.network.Lookup(c.site.Hash())
		if ls == nil {
			return false
		}

		// A floodfill may still have an earlier one.
		if !slices.ContainsFunc(c.seen, func(old *i2p.LeaseSet2) bool { return old.Published.Equal(ls.Published) }) {
			c.t.Logf("LeaseSet of %s, with %d leases until %s", ls.Published.Format(time.TimeOnly), len(ls.Leases), ls.Expires.Format(time.TimeOnly))
			c.seen = append(c.seen, ls)
		}
		return done(ls)
	})
	return lookups
}

// awaitLogAgain waits until m1 has logged a text more often than in an earlier copy of its log.
func (c *mixedCluster) awaitLogAgain(earlier, text string) {
	testkit.Until(c.t, "m1 logs "+text, func() bool { return strings.Count(c.running["m1"].log(), text) > strings.Count(earlier, text) })
}

// openStream returns a visitor's stream to the site.
func (c *mixedCluster) openStream() (stream net.Conn) {
	visitor := ct.Must(c.network.NewHosting().Open(c.t.Context(), onelease.Opening{}))
	ct.Await(c.t, "a stream to the site", func() bool {
		ctx, cancel := context.WithTimeout(c.t.Context(), 15*time.Second)
		defer cancel()
		var err error
		stream, err = visitor.Host().DialContext(ctx, "i2p", c.site.Base32()+":7")
		return err == nil
	})
	c.t.Cleanup(func() { stream.Close() })
	return stream
}

func checkEcho(t *testing.T, stream net.Conn, text string) {
	t.Helper()
	testkit.Check(t, stream.SetDeadline(time.Now().Add(testkit.HangLimit)))
	got := make([]byte, len(text))
	_, err := io.WriteString(stream, text)
	if err == nil {
		_, err = io.ReadFull(stream, got)
	}
	if err != nil || string(got) != text {
		t.Fatalf("echo of %q = %q, %v", text, got, err)
	}
}

// testReleaseLeadsAfterOutage checks that a leader of the release takes the signing over from an owner that has served
// alone, after a pause of the other machines and after their restart.
func testReleaseLeadsAfterOutage(t *testing.T, old string) {
	c := newMixedCluster(t, old)
	stream := c.openStream()
	checkEcho(t, stream, "before the outages")

	signal := func(s syscall.Signal) func(string) {
		return func(name string) { testkit.Check(t, c.running[name].cmd.Process.Signal(s)) }
	}
	c.checkOutage(stream, signal(syscall.SIGSTOP), signal(syscall.SIGCONT))
	c.checkOutage(stream, func(name string) { c.running[name].kill() }, c.startAgain)
}

// checkOutage calls begin for the machines of the release, and end once m1 serves alone.
func (c *mixedCluster) checkOutage(stream net.Conn, begin, end func(name string)) {
	t := c.t
	c.seen = nil
	c.awaitPublication()
	if owner := c.leaderStatus().Owner; owner != "m1" {
		t.Fatalf("owner before the outage = %q, want m1", owner)
	}
	log := c.running["m1"].log()
	for _, name := range releasedMachines {
		begin(name)
	}

	c.awaitLogAgain(log, "no majority; "+logServesAlone)
	c.watchNetDB("m1's LeaseSet", func(ls *i2p.LeaseSet2) bool {
		signed := c.leaderStatus().LeaseSet
		return signed != nil && signed.Published.Equal(ls.Published)
	})
	checkEcho(t, stream, "without a majority")
	lastAlone := len(c.seen) - 1
	for _, name := range releasedMachines {
		end(name)
	}

	// Only the status shows the signature: a new leader publishes nothing while the netDB has the same leases.
	c.awaitLogAgain(log, logHasLeader)
	polls := c.watchNetDB("the leader to sign with a later date than m1", func(*i2p.LeaseSet2) bool {
		signed := c.leaderStatus().LeaseSet
		isLeaders := signed != nil && signed.Term != 0
		return isLeaders && signed.Published.After(c.seen[lastAlone].Published)
	})
	t.Logf("the leader has signed at poll %d", polls)
	const maxPolls = 100 // which take at least 20 s; a routine renewal takes minutes
	if polls > maxPolls {
		t.Errorf("the leader has signed at poll %d, want at most %d", polls, maxPolls)
	}
	checkEcho(t, stream, "with a leader")

	c.awaitPublication()
	checkEcho(t, stream, "with all machines")
	c.checkDates()
	c.checkNoDuplicate()
	c.checkExpiries(lastAlone)
}

// awaitPublication waits until all machines work, and the netDB has what the leader has signed.
func (c *mixedCluster) awaitPublication() {
	c.t.Helper()
	c.watchNetDB("the leader's publication", func(ls *i2p.LeaseSet2) bool {
		s := c.leaderStatus()
		allUp := len(s.Frontends) == 3 && !slices.ContainsFunc(s.Frontends, func(f rolestatus.ClusterFrontend) bool { return !f.RouterUp || f.Draining })
		return allUp && s.LeaseSet != nil && s.LeaseSet.Expires.Equal(ls.Expires) && int(s.LeaseSet.Leases) == len(ls.Leases)
	})
}

func (c *mixedCluster) checkDates() {
	for i := 1; i < len(c.seen); i++ {
		if prev, next := c.seen[i-1].Published, c.seen[i].Published; !next.After(prev) {
			c.t.Errorf("the LeaseSet's date has moved back from %v to %v", prev, next)
		}
	}
}

// checkExpiries checks that no old lease has displaced a younger one after the LeaseSet with the given index. The expiry
// alone proves nothing: if m1 has all leases, a leader withdraws some, for the returning routers to replace.
func (c *mixedCluster) checkExpiries(lastAlone int) {
	for i := lastAlone + 1; i < len(c.seen); i++ {
		prev, next := c.seen[i-1], c.seen[i]
		hasReturned := func(lease i2p.Lease) bool {
			lists := func(ls *i2p.LeaseSet2) bool { return slices.ContainsFunc(ls.Leases, lease.SameTunnel) }
			return !lists(prev) && slices.ContainsFunc(c.seen[:lastAlone], lists)
		}
		if next.Expires.Before(prev.Expires) && slices.ContainsFunc(next.Leases, hasReturned) {
			c.t.Errorf("an old lease has moved the LeaseSet's expiry back from %v to %v", prev.Expires, next.Expires)
		}
	}
}

// checkNoDuplicate checks that no machine has taken m1's LeaseSets for those of another program.
func (c *mixedCluster) checkNoDuplicate() {
	for name, p := range c.running {
		status := try(c.t, "", "status", "--dir", c.path(name)).stdout
		if strings.Contains(p.log()+status, "another program publishes") {
			c.t.Errorf("%s reports that another program publishes the site; status:\n%s", name, status)
		}
	}
}
