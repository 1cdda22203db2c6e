package faults

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease/balancer/sealedkeys"
	"github.com/onelease/onelease/cluster/dialer"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/operator/deploy"
	"github.com/onelease/onelease/test/testkit"
	mt "github.com/onelease/onelease/test/testkit/machinetest"
)

// A deployer is an operator with three machines that follow revisions. Their own files proxy the site notes.
type deployer struct {
	*mt.World
	t    *testing.T
	site *mt.Site
}

func newDeployer(t *testing.T, w *mt.World) *deployer {
	d := &deployer{World: w, t: t, site: w.NewSite("notes")}
	for range 3 {
		w.NewMachine(d.site).File.FollowRevisions = true
	}
	return d
}

func runDeployer(t *testing.T, test func(*testing.T, *deployer)) {
	t.Parallel()
	runWorld(t, func(t *testing.T, w *mt.World) {
		d := newDeployer(t, w)
		w.StartAll()
		test(t, d)
	})
}

// staticSite and proxiedSite return a [[site]] with further keys of the site, and of the proxy.
func staticSite(name, keys string) string {
	return fmt.Sprintf("[[site]]\nname = %q\n%s\n[[site.service]]\nbuiltin = 'site'\nsettings = { root = 'public', port = 80 }\n", name, keys)
}

func proxiedSite(name, target, keys string) string {
	return fmt.Sprintf("[[site]]\nname = %q\n[[site.service]]\nbuiltin = 'proxy'\n[site.service.settings]\ntarget = '%s.invalid:8080'\nport = 80\n%s\n", name, target, keys)
}

// write returns a new file with a definition. Unless page is empty, the directory public beside it has that page.
func (d *deployer) write(definition, page string) string {
	dir := d.t.TempDir()
	if page != "" {
		testkit.Check(d.t, os.Mkdir(filepath.Join(dir, "public"), 0o755))
		testkit.WriteFile(d.t, filepath.Join(dir, "public", "page"), page, 0o644)
		testkit.WriteFile(d.t, filepath.Join(dir, "public", "index.html"), "home", 0o644)
	}
	return testkit.WriteFile(d.t, filepath.Join(dir, "sites.toml"), definition, 0o644)
}

// try runs the command on a machine, and returns its output. An empty file is a rollback.
func (d *deployer) try(machine int, file string, drop ...string) (string, error) {
	var out strings.Builder
	err := mt.Apply{File: file, Drop: drop, Out: &out}.Run(d.t.Context(), d.Machines[machine].Dir)
	d.Logf("apply printed %q, and returned %v", &out, err)
	return out.String(), err
}

func (d *deployer) apply(machine int, file string, wantOutput ...string) {
	d.t.Helper()
	d.applyDropping(machine, file, nil, wantOutput...)
}

// removeSites is like apply, for a revision that lacks a site. That must be refused without --drop sites.
func (d *deployer) removeSites(machine int, file string, wantOutput ...string) {
	d.t.Helper()
	_, err := d.try(machine, file)
	expectError(d.t, "apply", err, "add --drop sites")
	d.applyDropping(machine, file, []string{"sites"}, wantOutput...)
}

func (d *deployer) applyDropping(machine int, file string, drop []string, wantOutput ...string) {
	d.t.Helper()
	out, err := d.try(machine, file, drop...)
	testkit.Check(d.t, err)
	for _, want := range wantOutput {
		if !strings.Contains(out, want) {
			d.t.Fatalf("apply printed %q, want %q", out, want)
		}
	}
}

func (d *deployer) refuse(file, want string, drop ...string) {
	d.t.Helper()
	before := d.Machines[0].Revision()
	_, err := d.try(0, file, drop...)
	expectError(d.t, "apply", err, want)
	d.expectRevision(before)
}

func (d *deployer) expectRevision(want uint64) {
	d.t.Helper()
	for _, m := range d.Machines {
		if m.Runs() && m.File.FollowRevisions && m.Revision() != want {
			d.t.Fatalf("%s serves revision %d, want %d", m.Name, m.Revision(), want)
		}
	}
}

// pageOn returns the page that a machine's service would send, or "".
func (d *deployer) pageOn(m *mt.Machine) string {
	root, _ := m.Setting(d.site, "root").(string)
	page, _ := os.ReadFile(filepath.Join(root, "page"))
	return string(page)
}

func (d *deployer) expectPage(want string) {
	d.t.Helper()
	for _, m := range d.Machines {
		if got := d.pageOn(m); got != want {
			d.t.Fatalf("page on %s = %q, want %q", m.Name, got, want)
		}
	}
}

// expectNoFailure has visitors load pages until stop is called, half of them on connections that they keep.
func (d *deployer) expectNoFailure() (stop func()) {
	ctx, cancel := context.WithCancel(d.t.Context())
	var visits sync.WaitGroup
	for i := range 6 {
		v := d.NewVisitor()
		v.Await(d.site, "", time.Minute)
		browser := http.Client{Transport: &http.Transport{DialContext: v.Host().DialContext, DisableKeepAlives: i%2 == 0}, Timeout: mt.PageTimeout}
		visits.Go(func() {
			defer browser.CloseIdleConnections()
			for retry.Sleep(ctx, 500*time.Millisecond) {
				response, err := browser.Head("http://" + d.site.Address() + "/page")
				if err != nil || response.StatusCode != http.StatusOK {
					d.t.Errorf("request at %v = %v, %v; want the page", time.Now(), response, err)
				}
			}
		})
	}
	return func() {
		cancel()
		visits.Wait()
	}
}

func TestGoodDeploymentsLoseNoRequest(t *testing.T) {
	runDeployer(t, func(t *testing.T, d *deployer) {
		defer d.expectNoFailure()()

		d.apply(1, d.write(proxiedSite("notes", "http://notes", "max-requests = 8"), ""), "service proxy: max-requests = 8", "Deploying to m3 (3 of 3)")
		notes := staticSite("notes", "")
		d.apply(0, d.write(notes, "one"), `add "index.html", "page"`)
		d.apply(2, d.write(notes, "two"), `change "page"`)
		d.expectPage("two")
		d.apply(0, d.write(notes, "two"), "Nothing to change")

		d.apply(1, "", "Replace revision 3 with revision 2")
		d.expectPage("one")

		d.apply(1, d.write(staticSite("notes", "max-streams = 500"), ""), "restarts for max-streams", "public does not exist here")
		d.expectPage("one")
		d.expectRevision(4)

		extra := d.NewSite("extra")
		d.apply(2, d.write(staticSite("notes", "max-streams = 500")+staticSite("extra", fmt.Sprintf("keys = %q", extra.KeyFile())), "three"), "add site extra")
		d.NewVisitor().Await(extra, "three", time.Minute)

		d.removeSites(0, "", "stop serving site extra")
		d.apply(0, "", "with revision 2")
		d.apply(0, "", "with revision 1")
		d.apply(0, "", "with the local configuration")
		d.refuse("", "no revision before")
		d.apply(0, d.write(proxiedSite("notes", "http://notes", ""), "")) // it drops the revisions that were undone
		d.Await("all but its manifest to be pruned", time.Minute, func() bool {
			return len(testkit.Must(filepath.Glob(filepath.Join(rollout.Dir(d.Machines[2].Dir), "*", "*")))) == 1
		})
	})
}

func TestBadDeploymentsChangeNothing(t *testing.T) {
	runDeployer(t, func(t *testing.T, d *deployer) {
		other, m3 := d.NewSite("other"), d.Machines[2]
		moved := d.write(proxiedSite("notes", "http://other", "check-path = '/health'"), "")
		m3.Application(other).Set(mt.Down)
		d.refuse(moved, "m3: site notes: service proxy: cannot connect to the new target")

		m3.Application(other).Set(mt.Failing)
		d.refuse(moved, "was reverted to the local configuration: m3: site notes: service proxy: new version does not serve pages: port 80: GET /: status 503")
		for _, m := range d.Machines {
			if got := m.Setting(d.site, "check-path"); got != nil {
				t.Errorf("check-path on %s after the revert = %v, want none", m.Name, got)
			}
		}

		d.refuse(d.write(staticSite("notes", "hops = 1"), "x"), "own file demands 3")
		d.refuse(d.write(staticSite("notes", "weight = 2"), "x"), "weight: each machine keeps that")
		d.refuse(d.write(staticSite("notes", fmt.Sprintf("keys = %q", other.KeyFile())), "x"), "give a new site a new name")
		d.refuse(d.write(staticSite("renamed", fmt.Sprintf("keys = %q", d.site.KeyFile())), "x"), "cannot rename")
		d.refuse(d.write(staticSite("new", "keys = 'missing.dat'"), "x"), "its keys are needed")
		d.refuse(d.write(proxiedSite("ssh", "tcp://other", ""), ""), `add share = ["ssh"]`)

		d.apply(0, d.write(proxiedSite("notes", "http://notes", fmt.Sprintf("allow = [%q]", other.Address())), ""))
		d.refuse("", "--drop accesslist")
		d.refuse(d.write(staticSite("notes", ""), "x"), "--drop accesslist")

		m3.File.Table(d.site).Proxy = "max-posts = 1"
		expectError(t, "reload of a deployed site", m3.Reload(), "the edit of service proxy: max-posts has no effect")
		m3.File.FollowRevisions = false
		expectError(t, "a start without the revision", m3.Restart(), "keep follow-revisions")
		m3.File.FollowRevisions = true
		testkit.Check(t, m3.Start())
		m3.AwaitStatus("up is ready", "max-posts has no effect")

		_, err := d.try(0, "", "accesslist")
		testkit.Check(t, err)
		d.expectRevision(0)
	})
}

func TestPartialProtectionIsRefused(t *testing.T) {
	t.Parallel()
	runWorld(t, func(t *testing.T, w *mt.World) {
		d := newDeployer(t, w)
		w.Machines[2].File.FollowRevisions = false
		w.StartAll()
		listed := fmt.Sprintf("allow = [%q]", d.NewSite("friend").Address())
		for _, protection := range []string{listed, "max-posts = 3", "reject-inproxy = true"} {
			d.refuse(d.write(proxiedSite("notes", "http://notes", protection), ""), "would not apply to the visitors of m3")
		}
		d.apply(0, d.write(proxiedSite("notes", "http://notes", "max-requests = 8"), ""), "m3 does not follow")
		_, err := d.try(0, d.write(proxiedSite("notes", "http://notes", listed), ""), "partial")
		testkit.Check(t, err)
	})
}

// TestPrintedDefinitionReadsOneMachine prints and applies a definition on another machine than the one that has its
// files. In this model all machines see the same paths.
func TestPrintedDefinitionReadsOneMachine(t *testing.T) {
	runDeployer(t, func(t *testing.T, d *deployer) {
		file := d.write(staticSite("notes", ""), "one")
		d.apply(0, file)
		machine := testkit.Must(deploy.Ask(t.Context(), rollout.Client{Control: backendprocess.ControlPath(d.Machines[1].Dir)}))
		testkit.WriteFile(t, file, testkit.Must(machine.Definition()), 0o644)
		testkit.WriteFile(t, filepath.Join(filepath.Dir(file), "public", "page"), "two", 0o644)

		_, err := d.try(1, file)
		expectError(t, "apply on another machine", err, "public differs from revision 1")
		_, err = d.try(1, file, deploy.SkippedLoss)
		testkit.Check(t, err)
		d.expectPage("one")
		d.apply(0, file, `change "page"`)
		d.expectPage("two")
	})
}

// TestRemovedFilesAreGone renames an asset, as a build does that puts a hash into its name.
func TestRemovedFilesAreGone(t *testing.T) {
	runDeployer(t, func(t *testing.T, d *deployer) {
		release := func(version string) {
			file := d.write(staticSite("notes", ""), version)
			for _, name := range []string{version + ".css", version + ".html"} {
				testkit.WriteFile(t, filepath.Join(filepath.Dir(file), "public", name), version, 0o644)
			}
			d.apply(0, file)
		}
		visitor := d.NewVisitor()
		browser := http.Client{Transport: &http.Transport{DialContext: visitor.Host().DialContext, DisableKeepAlives: true}, Timeout: mt.PageTimeout}
		expect := func(when string, want map[string]int) {
			t.Helper()
			visitor.Await(d.site, "", time.Minute)
			for name, status := range want {
				if response, err := browser.Head("http://" + d.site.Address() + "/" + name); err != nil || response.StatusCode != status {
					t.Errorf("%s %s = %v, %v; want status %d", name, when, response, err, status)
				}
			}
		}

		release("v1")
		release("v2")
		release("v3")
		expect("after two releases", map[string]int{"v1.css": 404, "v2.css": 404, "v3.css": 200, "v2.html": 404})
		for _, m := range d.Machines {
			testkit.Check(t, m.Restart())
			m.AwaitStatus("up is ready")
		}
		expect("after a restart", map[string]int{"v2.css": 404, "v3.css": 200})
	})
}

func TestMachinesCatchUp(t *testing.T) {
	runDeployer(t, func(t *testing.T, d *deployer) {
		notes, m1, m3 := staticSite("notes", ""), d.Machines[0], d.Machines[2]
		d.apply(0, d.write(notes, "one"))
		m3.Stop()
		d.apply(0, d.write(notes, "two"), "m3 does not respond")

		free := m3.FillRevisions()
		testkit.Check(t, m3.Start())
		m1.AwaitStatus("m3 cannot adopt revision 2", "no space left")
		if m3.Backend(d.site) != nil || strings.Contains(m3.Status(), "up is ready") {
			t.Errorf("m3 serves or is ready before it has caught up: %s", m3.Status())
		}
		free()
		m3.AwaitStatus("up is ready", "revision 2 is in force")

		m4 := d.NewMachine()
		m4.File.FollowRevisions = true
		testkit.Check(t, m4.Join())
		m4.AwaitStatus("up is ready", "revision 2 is in force")
		d.expectPage("two")

		for _, m := range d.Machines {
			m.Kill()
		}
		testkit.Check(t, m4.Start())
		if got := d.pageOn(m4); got != "two" {
			t.Errorf("page after a start without a leader = %q, want two", got)
		}
	})
}

func TestDriftNamesTheKey(t *testing.T) {
	t.Parallel()
	runWorld(t, func(t *testing.T, w *mt.World) {
		d := newDeployer(t, w)
		m1, m2 := w.Machines[0], w.Machines[1]
		m1.File.FollowRevisions = false // it leads all the same
		own := filepath.Join(filepath.Dir(d.write("", "old")), "public")
		files := "[[site.service]]\nbuiltin = 'site'\nsettings = { root = '%s', port = 81 }"
		m1.File.Table(d.site).Proxy = fmt.Sprintf(files, own)
		w.StartAll()

		out, err := d.try(0, d.write(proxiedSite("notes", "http://notes", "max-posts = 5\n"+fmt.Sprintf(files, "public")), "new"), "partial")
		if err != nil || !strings.Contains(out, "m1 does not follow revisions") {
			t.Fatalf("apply = %q, %v; want a note that m1 does not follow revisions", out, err)
		}
		m2.AwaitStatus("m1 differs from m2 in site notes: service proxy: max-posts, site notes: service site: the content of root")

		testkit.WriteFile(t, filepath.Join(own, "page"), "new", 0o644)
		m1.File.Table(d.site).Proxy = "max-posts = 5\n" + fmt.Sprintf(files, own)
		testkit.Check(t, m1.Reload())
		time.Sleep(15 * time.Second)
		if status := m2.Status(); strings.Contains(status, "differ") {
			t.Errorf("status with equal files = %s, want no drift", status)
		}

		testkit.Check(t, os.Remove(filepath.Join(own, "page")))
		testkit.Check(t, os.Remove(filepath.Join(own, "index.html")))
		m1.AwaitStatus("root directory is empty")
	})
}

func TestOutdatedMachinePassesVisitorsOn(t *testing.T) {
	runDeployer(t, func(t *testing.T, d *deployer) {
		m3 := d.Machines[2]
		d.LAN.Hang(m3.Name)
		d.apply(0, d.write(staticSite("notes", ""), "new"), "m3 does not respond")

		free := m3.FillRevisions()
		d.LAN.Heal()
		m3.AwaitStatus("3 of 3", "m3 cannot adopt revision 1")
		time.Sleep(10 * time.Second)
		for range 8 {
			if page, _ := d.NewVisitor().Get(d.site, mt.PageTimeout); page == m3.Name {
				t.Fatal("a new visitor got the outdated page of m3")
			}
		}

		free()
		m3.AwaitStatus("up is ready", "revision 1 is in force")
		d.Await("m3 to take visitors again", time.Minute, func() bool { return m3.Backend(d.site).Host().Health() == nil })
	})
}

func TestOnlyMembersExchangeRevisions(t *testing.T) {
	runDeployer(t, func(t *testing.T, d *deployer) {
		m1, m2 := d.Machines[0], d.Machines[1]
		ca := testkit.Must(pki.LoadSealed(m2.Dir, sealedkeys.CASeal(d.site.Keys)))
		dial := func(ctx context.Context, addr string) (net.Conn, error) { return d.LAN.Dial(ctx, m2.Name, addr) }
		for id, want := range map[pki.Identity]bool{
			{Role: pki.Operator, Name: "m2"}: true, {Role: pki.Operator, Name: "m9"}: false,
			{Role: pki.Balancer, Name: "m2"}: false, {Role: pki.Backend, Name: "m2"}: false,
		} {
			id.Cluster = ca.Cluster()
			dir := filepath.Join(t.TempDir(), "node")
			testkit.Check(t, ca.SaveCredentials(id, dir))
			config := pki.ClientTLS(pki.Static(testkit.Must(pki.Load(dir))), pki.Balancer, m1.Name, dialer.MachineProtocol)

			conn := testkit.Must(dialer.Secure(t.Context(), m1.Address(), dial, config))
			fmt.Fprint(conn, "POST /revisions/report HTTP/1.0\r\nContent-Length: 2\r\n\r\n{}")
			response, _ := io.ReadAll(conn)
			conn.Close()
			if got := strings.Contains(string(response), "200 OK"); got != want {
				t.Errorf("response to %v = %q, want accepted = %v", id, response, want)
			}
		}
	})
}
