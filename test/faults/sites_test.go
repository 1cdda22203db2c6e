package faults

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// awaitHealthy waits until no machine's status has a problem. A new site's policy follows it into the cluster a moment
// later, and routers that have started in between replace their tunnels, one a minute.
func (d *deployer) awaitHealthy() {
	d.t.Helper()
	hasProblem := func(m *mt.Machine) bool {
		status := m.Status()
		return !strings.Contains(status, "up is ready") || strings.Contains(status, "[!]") || strings.Contains(status, "[-]")
	}
	time.Sleep(30 * time.Second)
	d.Await("a status without problems", time.Minute, func() bool { return !slices.ContainsFunc(d.Machines, hasProblem) })
}

// exportedKeys is "onelease key export --site".
func exportedKeys(m *mt.Machine, name string) (*i2p.Keys, error) {
	return clustermember.Export{Dir: m.Dir, Read: i2p.ReadKeyFile}.Keys(name)
}

// TestSitesComeAndGo retires the first site and an added one, deletes the latter's keys, and uses its name again.
func TestSitesComeAndGo(t *testing.T) {
	runDeployer(t, func(t *testing.T, d *deployer) {
		m1, blog, wiki := d.Machines[0], staticSite("blog", ""), staticSite("wiki", "")
		d.apply(0, d.write(staticSite("notes", "")+blog+wiki, "x"), "the keys of site wiki are in no backup")
		plainCopy := filepath.Join(clustermember.SiteDir(m1.Dir, "wiki"), "destination.dat")
		oldWiki := testkit.Must(i2p.ReadKeyFile(plainCopy))

		d.removeSites(1, d.write(blog, "x"), "stop serving site notes", "stop serving site wiki", "the first site's keys are copied")
		testkit.Check(t, os.Remove(d.site.KeyFile()))
		testkit.Check(t, m1.Restart())
		d.awaitHealthy()
		d.Await("a reboot to be allowed", 12*time.Minute, func() bool {
			return rolestatus.AddCluster(new(admin.Snapshot), m1.Node().Nodes(), time.Now()).CheckReboot() == nil
		})
		d.awaitHealthy()
		for _, m := range d.Machines {
			for name, want := range map[string]*i2p.Keys{"notes": d.site.Keys, "wiki": oldWiki} {
				if got := testkit.Must(exportedKeys(m, name)); !slices.Equal(got.Bytes(), want.Bytes()) {
					t.Errorf("%s exports other keys of %s than those that were served", m.Name, name)
				}
			}
		}

		m1.Stop()
		d.Await("a leader", time.Minute, func() bool { return d.Leader() != nil })
		testkit.Check(t, d.RemoveDestination(&mt.Site{Keys: oldWiki}, true))
		d.apply(1, d.write(blog+wiki, "x"), "the keys of site wiki are in no backup")
		testkit.Check(t, m1.Start())
		d.awaitHealthy()
		if _, err := os.Stat(plainCopy); err == nil {
			t.Error("m1 still has the plain copy of the deleted keys")
		}
		if testkit.Must(exportedKeys(m1, "wiki")).Destination.Hash() == oldWiki.Destination.Hash() {
			t.Error("the deleted keys have returned")
		}

		d.apply(2, d.write(staticSite("notes", "")+blog+wiki, "back"))
		d.NewVisitor().Await(d.site, "back", 2*time.Minute)
	})
}

// TestSiteKeepsItsName tries to rename a deployed site, with and without its key file.
func TestSiteKeepsItsName(t *testing.T) {
	runDeployer(t, func(t *testing.T, d *deployer) {
		d.apply(0, d.write(staticSite("notes", ""), "first"))

		d.refuse(d.write(staticSite("journal", ""), "x"), "site notes would go offline")
		d.refuse(d.write(staticSite("journal", fmt.Sprintf("keys = %q", d.site.KeyFile())), "x"), "cannot rename")
		d.NewVisitor().Await(d.site, "first", time.Minute)
	})
}

// TestUnconfirmedRemovalKeepsKeyFile removes a Destination as a script without --yes does. Its key file brings it
// back, also if an earlier removal of the same keys was confirmed.
func TestUnconfirmedRemovalKeepsKeyFile(t *testing.T) {
	runDeployer(t, func(t *testing.T, d *deployer) {
		m1, notes, wiki := d.Machines[0], staticSite("notes", ""), staticSite("wiki", "")
		d.apply(0, d.write(notes+wiki, "x"))
		keyFile := filepath.Join(clustermember.SiteDir(m1.Dir, "wiki"), "destination.dat")
		keys := testkit.Must(i2p.ReadKeyFile(keyFile))
		for _, isConfirmed := range []bool{true, false} {
			d.removeSites(0, d.write(notes, "x"))
			time.Sleep(15 * time.Second) // the site drains
			testkit.Check(t, d.RemoveDestination(&mt.Site{Keys: keys}, isConfirmed))
			time.Sleep(time.Minute)
			testkit.Check(t, m1.Restart())
			d.awaitHealthy()
			if _, err := os.Stat(keyFile); (err != nil) != isConfirmed {
				t.Fatalf("key file after a removal with confirmation = %t: %v", isConfirmed, err)
			}

			if isConfirmed {
				testkit.Check(t, i2p.WriteKeyFile(keyFile, keys, i2p.KeyBinary))
			}
			d.apply(0, d.write(notes+wiki, "back"))
			d.NewVisitor().Await(&mt.Site{Keys: keys}, "back", 2*time.Minute)
		}
	})
}

// TestRevertedSitesLeaveNoTrace fails a revision that adds three sites with protections: one with new keys, one with the
// operator's, and one that was retired.
func TestRevertedSitesLeaveNoTrace(t *testing.T) {
	runDeployer(t, func(t *testing.T, d *deployer) {
		notes, own, retired, broken := staticSite("notes", ""), d.NewSite("own"), d.NewSite("retired"), d.NewSite("broken")
		withKeys := func(s *mt.Site, keys string) string {
			return staticSite(s.Name, fmt.Sprintf("keys = %q\n%s", s.KeyFile(), keys))
		}
		d.apply(0, d.write(notes+withKeys(retired, ""), "x"))
		d.removeSites(0, d.write(notes, "x"))
		d.awaitHealthy()
		describeState := func() (all []string) {
			for hash, dest := range d.Leader().Node().Store().State().Destinations {
				all = append(all, fmt.Sprint(hash.Base32(), dest.Name, dest.Privacy, dest.Choice, dest.Policy))
			}
			return slices.Sorted(slices.Values(all))
		}
		before := describeState()

		const binding = "private = 'address'\none-at-a-time = ['m2', 'm1']\nhops = 4"
		d.Machines[2].Application(broken).Set(mt.Failing)
		failing := proxiedSite("broken", "http://broken", "check-path = '/health'")
		d.refuse(d.write(notes+staticSite("fresh", binding)+withKeys(own, binding)+withKeys(retired, binding)+failing, "x"), "reverted to revision 2: m3: site broken")
		d.awaitHealthy()
		if after := describeState(); !slices.Equal(after, before) {
			t.Errorf("Destinations after the revert = %q, want %q", after, before)
		}
		for _, m := range d.Machines {
			for _, pattern := range []string{"sites/fresh", "sites/own", "sites/broken", "members/*-fresh", "trial"} {
				if found := testkit.Must(filepath.Glob(filepath.Join(m.Dir, pattern))); len(found) > 0 {
					t.Errorf("the revert has left %s", found)
				}
			}
		}

		d.refuse(d.write(notes+staticSite("alias", fmt.Sprintf("keys = %q", retired.KeyFile())), "x"), "already serves these keys as site retired")
		d.apply(0, d.write(notes+withKeys(own, "")+withKeys(retired, "")+staticSite("fresh", "private = 'address'\none-at-a-time = ['m2', 'm1']"), "public"))
		d.NewVisitor().Await(own, "public", 2*time.Minute)
		d.NewVisitor().Await(retired, "public", 2*time.Minute)
		d.Machines[0].AwaitStatus("up is ready", "m2 serves alone")
	})
}
