package faults

import (
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// holdStream opens a stream to a TCP target, and leaves it open.
func holdStream(t *testing.T, v *mt.Visitor, site *mt.Site) {
	conn := testkit.Must(v.Host().DialContext(t.Context(), "tcp", site.Address()+":80"))
	testkit.Must(io.WriteString(conn, "GET / HTTP/1.1\r\nHost: site\r\n\r\n"))
	testkit.Must(conn.Read(make([]byte, 1)))
}

// TestDrainNeedsASuccessor stops a machine that has an open stream.
func TestDrainNeedsASuccessor(t *testing.T) {
	const quick, drainLimit = 7 * time.Second, 10 * time.Second
	for name, c := range map[string]struct {
		oneAtATime []string
		before     func(other *mt.Machine, site *mt.Site)
		together   bool
		min, max   time.Duration
	}{
		"the other serves":       {min: drainLimit, max: 2 * drainLimit},
		"the other is down":      {before: func(m *mt.Machine, _ *mt.Site) { m.Kill() }, max: quick},
		"the other is drained":   {before: func(m *mt.Machine, _ *mt.Site) { _ = m.Drain() }, max: quick},
		"the other is a standby": {oneAtATime: []string{"m1", "m2"}, max: quick},
		"the other stops too":    {together: true, max: drainLimit},
	} {
		t.Run(name, func(t *testing.T) {
			runWorld(t, func(t *testing.T, w *mt.World) {
				site := w.NewSite("web", c.oneAtATime...)
				m1, m2 := w.NewMachine(site), w.NewMachine(site)
				m1.File.Table(site).Scheme, m2.File.Table(site).Scheme = "tcp", "tcp"
				if c.oneAtATime == nil {
					m2.File.Table(site).Settings = "standby = true"
				}
				w.StartAll()
				if c.before != nil {
					c.before(m2, site)
				}
				time.Sleep(30 * time.Second)
				v := w.NewVisitor()
				v.Await(site, "m1", time.Minute)
				holdStream(t, v, site)

				var others sync.WaitGroup
				defer others.Wait()
				others.Go(func() {
					time.Sleep(200 * time.Millisecond)
					if c.together {
						m2.Stop()
					} else if _, err := v.Get(site, mt.PageTimeout); err != nil && c.min == 0 {
						t.Errorf("a request after SIGTERM failed: %v", err)
					}
				})
				start := time.Now()
				m1.Stop()
				if took := time.Since(start); took < c.min || took > c.max {
					t.Errorf("the stop took %v, want %v to %v", took, c.min, c.max)
				}
			})
		})
	}
}

func checkReboot(m *mt.Machine, at time.Time) error {
	return rolestatus.AddCluster(new(admin.Snapshot), m.Node().Nodes(), at).CheckReboot()
}

// TestRebootWaitsForIdleVisitors reboots the leader. Its successor must hold the operator back until the
// lost leases have expired, and no longer.
func TestRebootWaitsForIdleVisitors(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("web")
		w.StartCluster(3, site)
		m1, m3 := w.Machines[0], w.Machines[2]
		expectError(t, "the check in a new cluster", checkReboot(m3, time.Now()), "before a planned reboot")
		first := w.Lookup(site)

		var lastLease time.Time
		w.Await("m1 to list a lease that outlives the first LeaseSet", i2p.MaxLeaseSetLife, func() bool {
			time.Sleep(10 * time.Second)
			for _, lease := range w.Lookup(site).Leases {
				if lease.End.After(lastLease) && m1.Holds(site, lease) {
					lastLease = lease.End
				}
			}
			return lastLease.After(first.Expires.Add(time.Minute))
		})

		m1.Stop()
		m1.Edge.Kill()
		time.Sleep(15 * time.Second)
		m1.Edge.Start()
		testkit.Check(t, m1.Start())
		time.Sleep(30 * time.Second)
		m3.AwaitStatus("[+] machines: 3 of 3 up", "1 more failure")

		expectError(t, "the check before the last lease expires", checkReboot(m3, lastLease.Add(-time.Second)), "before a planned reboot")
		testkit.Check(t, checkReboot(m3, time.Now().Add(i2p.MaxLeaseSetLife)))
	})
}

func TestNoMachineIsReadyWithoutAMajority(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("web")
		w.StartCluster(3, site)
		w.LAN.Hang("m2")
		w.LAN.Hang("m3")
		time.Sleep(15 * time.Second)
		for _, m := range w.Machines {
			if status := m.Status(); m.Ready(site) || !strings.Contains(status, "[-] majority") {
				t.Errorf("status of %s, want not ready for lack of a majority:\n%s", m.Name, status)
			}
		}
	})
}

func TestSecondMachineVotesWithTheThird(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("web")
		w.StartCluster(2, site)
		m1, m2 := w.Machines[0], w.Machines[1]
		m2.AwaitStatus("only m1 votes", "m2 will vote once a third")
		m2.Kill()
		m1.AwaitStatus("up is ready", "m2 is down")
		awaitNewVisitor(w, site, "m1")

		m3 := w.NewMachine(site)
		testkit.Check(t, m3.Join())
		time.Sleep(30 * time.Second)
		m3.AwaitStatus("only m1 votes")
		testkit.Check(t, m2.Start())
		w.AwaitVoters(m1, m2, m3)
	})
}

// TestSiteMovesToTheSecondMachine removes the only voter.
func TestSiteMovesToTheSecondMachine(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite("web")
		w.StartCluster(2, site)
		awaitRemoval(w, w.Machines[0])
		w.Machines[0].Kill()
		w.Machines[1].AwaitStatus("up is ready", "[+] machines: 1 of 1 up")
		awaitNewVisitor(w, site, "m2")
	})
}
