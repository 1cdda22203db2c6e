package faults

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/internal/unixsock"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/admintest"
	"github.com/onelease/onelease/test/testkit/clustertest"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// A monitoredCluster is a cluster whose processes Prometheus scrapes.
type monitoredCluster struct {
	*mt.World
	t       *testing.T
	witness *controlplane.Node // may be nil
}

// record builds a cluster in virtual time, and then records its metrics for the given time.
func record(t *testing.T, duration time.Duration, build func(*monitoredCluster)) (r *admintest.Recording) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		c := &monitoredCluster{World: w, t: t}
		build(c)

		targets := admintest.Targets{}
		for _, m := range w.Machines {
			if m.Runs() {
				targets[m.Name] = m.Metrics
			}
		}
		if c.witness != nil {
			targets["witness"] = func() []string { return admintest.Lines(t, rolestatus.BalancerNode(c.witness, time.Now())) }
		}
		r = admintest.Record(targets, duration)
	})
	return r
}

// startMain starts machines that serve one site.
func (c *monitoredCluster) startMain(machines int) {
	c.StartCluster(machines, c.NewSite(upprocess.MainSite))
}

// addWitness adds a third voter to two machines.
func (c *monitoredCluster) addWitness() {
	c.addLockedBalancer()
	c.Machines[0].AwaitStatus("3 of 3 voters")
}

func (c *monitoredCluster) addLockedBalancer() {
	const name, address = "witness", "witness:7660"
	dir := filepath.Join(c.t.TempDir(), name)
	dial := func(ctx context.Context, to string) (net.Conn, error) { return c.LAN.Dial(ctx, name, to) }
	token := testkit.Must(pki.ParseToken(testkit.Must(c.Invite(pki.Balancer, name))))
	testkit.Check(c.t, controlplane.Join(c.t.Context(), controlplane.JoinConfig{Dir: dir, Token: token, Address: address, Dial: dial}))

	c.t.Cleanup(unixsock.Mount(dir, unusedSockets{}))
	c.witness = testkit.Must(controlplane.Start(controlplane.Config{Dir: dir, Listener: c.LAN.ListenAt(address), Dial: dial, Logger: clustertest.Quiet}))
	c.t.Cleanup(c.witness.Kill)
}

// unusedSockets replaces Unix sockets, since a real one would stop the virtual clock.
type unusedSockets struct{}

func (unusedSockets) Listen(path string) (net.Listener, error)       { return memconn.Listen(path), nil }
func (unusedSockets) Dial(context.Context, string) (net.Conn, error) { return nil, net.ErrClosed }

// retire removes a site from all machines.
func (c *monitoredCluster) retire(site *mt.Site) {
	for _, m := range c.Machines {
		m.File.Remove(site)
		testkit.Check(c.t, m.Reload())
	}
}

// healthyLayouts are those of the manual. Package roles has the separate processes.
var healthyLayouts = map[string]func(*monitoredCluster){
	"one machine":    func(c *monitoredCluster) { c.startMain(1) },
	"two machines":   func(c *monitoredCluster) { c.startMain(2) },
	"three machines": func(c *monitoredCluster) { c.startMain(3) },
	"non-voters":     func(c *monitoredCluster) { c.startMain(8) },
	"a witness": func(c *monitoredCluster) {
		c.startMain(2)
		c.addWitness()
	},
	"a witness, and live copies and a private site": func(c *monitoredCluster) {
		private := c.NewSite("private")
		private.Private = blind.PSK
		c.StartCluster(2, c.NewSite("notes", "m1"), c.NewSite("chat", "m2", "m1"), private)
		c.AddClient(private, "laptop")
		c.addWitness()
	},
	"a witness, and retired sites": func(c *monitoredCluster) {
		first, added := c.NewSite("first"), c.NewSite("added")
		c.StartCluster(2, first, added, c.NewSite("served"))
		c.addWitness()
		c.retire(first)
		c.retire(added)
	},
	"standbys": func(c *monitoredCluster) {
		site := c.NewSite(upprocess.MainSite)
		for _, settings := range []string{"standby = true", "", "standby = true"} {
			c.NewMachine(site).File.Table(site).Settings = settings
		}
		c.StartAll()
	},
}

func TestAlertsAreSilentInHealthyLayouts(t *testing.T) {
	const (
		// A new cluster tolerates no failure until its first LeaseSets have expired. OneleaseNoRedundancy waits for longer.
		startTime      = 12 * time.Minute
		tunnelLifetime = 10 * time.Minute
	)
	for name, build := range healthyLayouts {
		t.Run(name, func(t *testing.T) {
			record(t, tunnelLifetime, func(c *monitoredCluster) {
				build(c)
				time.Sleep(startTime)
			}).ExpectSilence(t)
		})
	}
}

// TestAlertsFireForALostMachine leaves one machine and a witness, which is still no reason to unlock that.
func TestAlertsFireForALostMachine(t *testing.T) {
	r := record(t, 16*time.Minute, func(c *monitoredCluster) {
		healthyLayouts["a witness"](c)
		c.Machines[1].Kill()
	})
	r.ExpectFiring(t, "OneleaseMachineDown", "OneleaseNoRedundancy", "OneleaseFewRouters")
	r.ExpectNever(t, "OneleaseBalancerLocked")
}

// TestAlertsSpareALoneWitness checks that no alert asks for the keys when both machines are lost.
func TestAlertsSpareALoneWitness(t *testing.T) {
	r := record(t, 6*time.Minute, func(c *monitoredCluster) {
		healthyLayouts["a witness"](c)
		time.Sleep(time.Minute)
		for _, m := range c.Machines {
			m.Kill()
		}
	})
	r.ExpectFiring(t, "OneleaseNoLeader")
	r.ExpectNever(t, "OneleaseBalancerLocked")
}

// TestAlertsFireForALockedBalancer has a balancer that is no witness, since only one machine has the keys.
func TestAlertsFireForALockedBalancer(t *testing.T) {
	record(t, 6*time.Minute, func(c *monitoredCluster) {
		c.startMain(1)
		c.addLockedBalancer()
	}).ExpectFiring(t, "OneleaseBalancerLocked", "OneleaseNodeNotWorking")
}

// TestAlertsFireForAnOverdueBackup also has a nightly job that has missed one night.
func TestAlertsFireForAnOverdueBackup(t *testing.T) {
	backedUp := func(at func() int64) (r *admintest.Recording) {
		runWorld(t, func(*testing.T, *mt.World) {
			line := fmt.Sprint("onelease_data_last_backup_timestamp_seconds ", at())
			r = admintest.Record(admintest.Targets{"east": func() []string { return []string{line} }}, 62*time.Minute)
		})
		return r
	}
	ago := func(age time.Duration) func() int64 {
		return func() int64 { return time.Now().Add(-age).Unix() }
	}

	backedUp(func() int64 { return 0 }).ExpectFiring(t, "OneleaseBackupOverdue")
	backedUp(ago(49*time.Hour)).ExpectFiring(t, "OneleaseBackupOverdue")
	backedUp(ago(46*time.Hour)).ExpectNever(t, "OneleaseBackupOverdue")
}
