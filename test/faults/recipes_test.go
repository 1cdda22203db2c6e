package faults

import (
	"errors"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// TestRemovedMachineStaysRemoved boots a removed machine whose certificates have expired. It has the
// CA's key, and issues new ones. A member with such certificates must return.
func TestRemovedMachineStaysRemoved(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		w.StartCluster(3, w.NewSite("web"))
		m1, m3, backup := w.Machines[0], w.Machines[2], w.Backup()
		m3.ForgetToken()
		m3.Kill()
		m3.AgeCertificates(13 * month)
		testkit.Check(t, m3.Start())
		m3.AwaitStatus("up is ready", "3 of 3 up")

		m3.Kill()
		testkit.Check(t, m3.Remove())
		testkit.Check(t, w.Restore(backup))
		time.Sleep(5 * time.Second)
		m3.AgeCertificates(13 * month)
		testkit.Check(t, m3.Start())
		time.Sleep(30 * time.Second)
		m3.AwaitStatus("up is not ready")
		m1.AwaitStatus("2 of 2 up")

		testkit.Check(t, m3.Join())
		m3.AwaitStatus("up is ready", "3 of 3 up")
	})
}

// TestRemovedMachineSaysSo checks that a machine which runs on after its removal does not advise a recovery, which would
// split the cluster. A machine that has only lost the others must not claim to be removed.
func TestRemovedMachineSaysSo(t *testing.T) {
	const removed, recovery = "this machine was removed from the cluster", "onelease cluster recover"
	runWorld(t, func(t *testing.T, w *mt.World) {
		w.StartCluster(4, w.NewSite("web"))
		m1, m2, m3, m4 := w.Machines[0], w.Machines[1], w.Machines[2], w.Machines[3]
		testkit.Check(t, m4.Remove())
		m4.AwaitStatus(removed)
		if status := m4.Status(); strings.Contains(status, recovery) {
			t.Errorf("status of a removed machine = %q, want no advice to recover", status)
		}

		m1.Kill()
		m2.Kill()
		m3.AwaitStatus(recovery)
		if status := m3.Status(); strings.Contains(status, removed) {
			t.Errorf("status without a majority = %q, want no removal", status)
		}
	})
}

// TestRecipes follows docs/cluster.md under traffic: it reboots a machine, changes an address,
// replaces a machine, and shrinks the cluster to one.
func TestRecipes(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		site := w.NewSite(upprocess.MainSite)
		w.StartCluster(3, site)
		m1, m2, m3, v := w.Machines[0], w.Machines[1], w.Machines[2], w.NewVisitor()
		defer v.Browse(site, time.Second)()
		v.Await(site, "", time.Minute)

		m1.Stop()
		v.Await(site, "", recoveryLimit)
		testkit.Check(t, m1.Start())
		m2.AwaitStatus("1 more failure")

		m4 := w.NewMachine(site)
		m4.Dir = m3.CopyDir()
		m4.File.Name = ""
		expectError(t, "the start of a cloned machine", m4.Start(), "is a copy of machine m3")

		m3.File.Port++
		testkit.Check(t, m3.Restart())
		awaitBalancers(w, m2, m1, m2, m3)
		m2.AwaitStatus("1 more failure")
		v.Await(site, "", recoveryLimit)

		m1.Kill()
		consequences := regexp.MustCompile(`\[!\] (balancers|frontends|backends|all-routers)`)
		w.Await("one warning about the lost machine", time.Minute, func() bool {
			status := m2.Status()
			return strings.Contains(status, "[!] machines: 2 of 3 up; m1 is down") && !consequences.MatchString(status)
		})
		awaitRemoval(w, m1)
		m4.File.Name = m4.Name
		testkit.Check(t, m4.Join())
		m2.AwaitStatus("3 of 3 up", "1 more failure")
		awaitBalancers(w, m2, m2, m3, m4)
		v.Await(site, "", recoveryLimit)

		for _, m := range []*mt.Machine{m4, m3} {
			awaitRemoval(w, m)
			m.Kill()
		}
		m2.AwaitStatus("up is ready", "[+] machines: 1 of 1 up")
		awaitNewVisitor(w, site, "m2")
		insist(w, "a new token", m3.RenewToken)
		expectError(t, "the start of a removed machine with a token", m3.Start(), "join with a new --dir")
	})
}

// awaitBalancers waits until the directory of m lists the addresses of the members, for the doctor.
func awaitBalancers(w *mt.World, m *mt.Machine, members ...*mt.Machine) {
	w.Await("the list of balancers to be current", time.Minute, func() bool {
		listed := slices.Sorted(slices.Values(testkit.Must(nodedir.Read(m.Dir)).Balancers))
		return slices.EqualFunc(listed, members, func(address string, member *mt.Machine) bool { return address == member.Address() })
	})
}

// TestFounderIsReplaced joins a machine under the name of the first, which is the only member in the
// cluster's first snapshot.
func TestFounderIsReplaced(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		w.LAN.RoundTrip = func(_, _ string) time.Duration { return 400 * time.Millisecond }
		w.StartCluster(3, w.NewSite("web"))
		m1 := w.Machines[0]
		m1.Kill()
		awaitRemoval(w, m1)
		testkit.Check(t, m1.Join())
		w.Await("m1 to receive a snapshot", time.Minute, func() bool { return len(testkit.Must(m1.Node().Store().Members())) > 0 })
		w.LAN.Cut("m1") // before the log has followed
		w.LAN.Hang("m1")
		time.Sleep(10 * time.Second)
		if m1.Node().Store().Leader().Self {
			t.Fatal("the new m1 has elected itself")
		}

		w.LAN.Heal()
		m1.AwaitStatus("up is ready", "[+] machines: 3 of 3 up", "1 more failure")
	})
}

// TestSitesFollowTheFile adds and removes a site on two machines.
func TestSitesFollowTheFile(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		home, shop := w.NewSite(upprocess.MainSite), w.NewSite("shop")
		w.StartCluster(2, home)
		m1, m2 := w.Machines[0], w.Machines[1]
		awaitNewVisitor(w, home, "m1")
		awaitNewVisitor(w, home, "m2")

		m2.File.Add(shop)
		testkit.Check(t, m2.Reload())
		awaitNewVisitor(w, shop, "m2")
		m2.AwaitStatus("[!] sites: ")
		m1.File.Add(shop).KeyFile = ""
		testkit.Check(t, m1.Reload())
		m2.AwaitStatus("[+] sites: ")

		remove := func(m *mt.Machine) {
			m.File.Remove(shop)
			testkit.Check(t, m.Reload())
			w.Await("the backend to leave the cluster", time.Minute, func() bool {
				return !userfile.Exists(filepath.Join(m.Dir, "members", "backend-shop"))
			})
		}
		remove(m2)
		awaitNewVisitor(w, shop, "m1")
		remove(m1)
		m1.File.Add(shop).KeyFile = ""
		testkit.Check(t, m1.Reload())
		awaitNewVisitor(w, shop, "m1") // the cluster has kept the keys, which m1 never had in a file

		other := w.NewSite("other")
		m2.File.Add(other).Name = "shop"
		expectError(t, "a reload with other keys for shop", m2.Reload(), "this machine has the keys of")
		m2.File.Remove(other)
		m2.File.Table(home).Settings = "hops = 2"
		testkit.Check(t, m2.Restart())
		m1.AwaitStatus("[!] policy: the cluster uses hops 2", "this machine keeps 3 hops")
	})
}

// TestRenameKeepsProtections removes a Destination from the cluster, and adds it under another name with
// files that have none of its settings. The referee checks its privacy and its live copy.
func TestRenameKeepsProtections(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		home, club := w.NewSite(upprocess.MainSite), w.NewSite("club", "m1", "m2")
		club.Private = blind.PSK
		w.StartCluster(2, home, club)
		alice, bob := w.AddClient(club, "alice"), w.AddClient(club, "bob")
		blocked := w.NewClient(alice)
		testkit.Check(t, errors.Join(w.Revoke(club, "bob"), w.Block(club, blocked), w.Machines[1].Choose(club)))
		w.NewClient(alice).Await(club, "m2", time.Minute)

		for _, m := range w.Machines {
			m.File.Remove(club)
			testkit.Check(t, m.Reload())
		}
		time.Sleep(15 * time.Second) // the site drains
		testkit.Check(t, w.RemoveDestination(club, true))
		for _, m := range w.Machines {
			table := m.File.Add(club)
			*table = mt.Table{Site: club, Name: "lodge", KeyFile: table.KeyFile}
			testkit.Check(t, m.Reload())
			time.Sleep(15 * time.Second)
		}

		w.Machines[1].AwaitStatus("up is ready")
		w.NewClient(alice).Await(club, "m2", time.Minute)
		for name, v := range map[string]*mt.Visitor{"revoked": w.NewClient(bob), "blocked": blocked} {
			if page, err := v.Get(club, mt.PageTimeout); err == nil {
				t.Errorf("the %s client got a page from %s", name, page)
			}
		}
	})
}

// TestRemovalBindsRestartedLeader restarts all machines, including a removed one. Until there is a
// leader, the others' state is a snapshot from before the removal.
func TestRemovalBindsRestartedLeader(t *testing.T) {
	runWorld(t, func(t *testing.T, w *mt.World) {
		w.StartCluster(3, w.NewSite("web"))
		m1, m2, m3 := w.Machines[0], w.Machines[1], w.Machines[2]
		m3.Kill()
		m3.ForgetToken()
		testkit.Check(t, m3.Remove())
		time.Sleep(20 * time.Second)
		for range 6 {
			disturb(w, killedProcess, 0, m1, m2, m3)
			time.Sleep(8 * time.Second)
		}
		m1.AwaitStatus("up is ready", "[+] machines: 2 of 2 up")
	})
}
