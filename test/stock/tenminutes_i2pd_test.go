package stock

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/operator/doctor"
	"github.com/onelease/onelease/test/docs"
	"github.com/onelease/onelease/test/i2pd"
	"github.com/onelease/onelease/test/i2pd/samclient"
)

// The routers of TestTenMinutes, by their index in the network.
const (
	tenVisitor   = 6 // runs the HTTP proxy that the document uses
	tenReader    = 7 // a second visitor, which knew the site before the migration
	tenPublisher = 9
)

var tenMembers = []int{10, 11}

// fetchTimeout is the timeout for one page, and thus the precision with which an outage is
// measured.
const fetchTimeout = 5 * time.Second

// readerPort is the port of tenReader's HTTP proxy.
const readerPort = "24446"

// tunnelsConf configures the site as served by i2pd alone.
const tunnelsConf = `[site]
type = http
host = 127.0.0.1
port = 8080
keys = site.dat
inbound.length = 1
outbound.length = 1
i2cp.leaseSetEncType = 4
`

// TestTenMinutes follows docs/other-modes/i2cp.md on stock i2pd, using the document
// and the program from the Debian package. It moves a site from one router to two, fetches the site
// through the HTTP proxy of another router, and kills the router that serves the visitor with
// SIGKILL. It runs doctor and status before and after.
func TestTenMinutes(t *testing.T) {
	t.Parallel() // this test mostly waits
	i2pd.Require(t)
	p := prepareTen(t)
	p.serveWithI2PD()

	began := time.Now()
	p.retireOldTunnel()
	p.runDocumentSteps()
	t.Logf("the first page loaded %.1f s after the old tunnel was removed", time.Since(began).Seconds())
	p.kill()
	took := time.Since(began)
	t.Logf("the migration took %.0f s", took.Seconds())
	if took > 10*time.Minute {
		t.Errorf("the migration took %v, want at most 10m", took)
	}
}

// A tenMinutesTest is one run of TestTenMinutes.
type tenMinutesTest struct {
	t       *testing.T
	net     *i2pd.Network
	page    []docs.Step
	conf    string // tunnels.conf of the first serving router
	dir     string // working directory of the commands
	path    string // PATH with the package's program
	address string // of the site
	runner  *docs.Runner
	old     map[tunnel]bool // the site's leases before the migration
}

// prepareTen builds the package and starts the routers, concurrently.
func prepareTen(t *testing.T) *tenMinutesTest {
	t.Helper()
	i2pd.RequireTool(t, "curl")
	i2pd.RequireTool(t, "dpkg-deb")
	p := &tenMinutesTest{t: t, dir: t.TempDir(), conf: filepath.Join(t.TempDir(), "tunnels.conf"), old: map[tunnel]bool{}}
	if err := os.WriteFile(p.conf, []byte(tunnelsConf), 0o600); err != nil {
		t.Fatal(err)
	}
	var group errgroup.Group
	root := t.TempDir()
	group.Go(func() error { return unpack(root) })
	p.net = i2pd.Start(t, i2pd.Config{
		Routers: 12, Floodfills: floodfills, Killable: tenMembers,
		I2CPPorts: map[int]int{tenMembers[0]: 7654, tenMembers[1]: 7664, tenPublisher: 7674},
		Args: map[int][]string{
			tenVisitor:    proxyArgs("4444"),
			tenReader:     proxyArgs(readerPort),
			tenMembers[0]: {"--tunconf=" + p.conf},
		},
	})
	if err := group.Wait(); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join(root, "usr/share/doc/onelease/docs/other-modes/i2cp.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "\n## Move a site\n")
	section, _, _ = strings.Cut(section, "\n## ")
	p.page, p.path = docs.Steps(section), "PATH="+filepath.Join(root, "usr/bin")+":"+os.Getenv("PATH")
	return p
}

// proxyArgs returns the i2pd arguments for an HTTP proxy.
func proxyArgs(port string) []string {
	return []string{
		"--httpproxy.enabled=1", "--httpproxy.address=127.0.0.1", "--httpproxy.port=" + port,
		"--httpproxy.inbound.length=1", "--httpproxy.outbound.length=1", "--httpproxy.i2cp.leaseSetEncType=4",
	}
}

// unpack builds the Debian package, and extracts it into dir.
func unpack(dir string) error {
	build := exec.Command("nice", "../../packaging/build.sh") // niced, because the routers start meanwhile
	var stderr bytes.Buffer
	build.Stderr = &stderr
	deb, err := build.Output()
	if err != nil {
		return fmt.Errorf("build the package: %w: %s", err, &stderr)
	}
	out, err := exec.Command("dpkg-deb", "-x", filepath.Join("../..", strings.TrimSpace(string(deb))), dir).CombinedOutput()
	if err != nil {
		return fmt.Errorf("unpack the package: %w: %s", err, out)
	}
	return nil
}

// serveWithI2PD serves the site with i2pd alone, on one router.
func (p *tenMinutesTest) serveWithI2PD() {
	p.t.Helper()
	p.runner = &docs.Runner{
		Dir: p.dir, Env: []string{p.path}, Log: p.t.Logf, Limit: 3 * time.Minute, Keys: "keys/site.dat",
		Rewrite: func(command string) string {
			return strings.ReplaceAll(command, "/etc/i2pd/tunnels.conf", p.conf+" --data-dir "+p.net.Router(tenMembers[0]).Dir())
		},
	}
	p.t.Cleanup(p.runner.Close)
	p.run(p.page[:0], docs.Plan{Web: "127.0.0.1:8080"})
	address := strings.Fields(string(p.output("onelease key show " + p.net.Router(tenMembers[0]).Dir() + "/site.dat")))
	at := slices.IndexFunc(address, func(w string) bool { return strings.HasSuffix(w, ".b32.i2p") })
	if at < 0 {
		p.t.Fatalf("output of key show = %q, want a b32 address", address)
	}
	p.address = address[at]
	p.until(2*time.Minute, "fetch from the old site", func() error { return p.fetch(readerPort, p.address) })
	for t := range p.listedLeases() {
		p.old[t] = true
	}
}

// retireOldTunnel imports the old tunnel, removes it, and restarts its router.
func (p *tenMinutesTest) retireOldTunnel() {
	p.t.Helper()
	p.run(p.page[:p.stepIndex("onelease doctor")], docs.Plan{Notes: []docs.Note{{Of: "[i2cp]", Not: "the routers are already configured"}}})
	if err := os.WriteFile(p.conf, nil, 0o600); err != nil {
		p.t.Fatal(err)
	}
	if err := p.net.Router(tenMembers[0]).Restart(p.t.Context()); err != nil {
		p.t.Fatal(err)
	}
}

// runDocumentSteps runs the document's commands from doctor up to the point where a router is
// killed.
func (p *tenMinutesTest) runDocumentSteps() {
	p.t.Helper()
	doctor, curl, drain := p.stepIndex("onelease doctor"), p.stepIndex("curl"), p.stepIndex("onelease drain")
	p.checkStopped(p.page[doctor].Command)
	p.run(p.page[doctor+1:curl], docs.Plan{})
	p.until(3*time.Minute, "the new LeaseSet at the floodfills", p.checkLeaseSetReplaced)
	p.run(p.page[curl:drain], docs.Plan{Notes: []docs.Note{{Of: "curl", Prints: docs.WebPage, Again: true}}})
}

// listedLeases returns the site's leases in the netDB, and how many floodfills have each.
func (p *tenMinutesTest) listedLeases() map[tunnel]int {
	p.t.Helper()
	hash, err := i2p.ParseBase32(p.address)
	if err != nil {
		p.t.Fatal(err)
	}
	leases := map[tunnel]int{}
	for _, ls := range p.net.LookupLeaseSet(p.t.Context(), hash) {
		for _, l := range ls.Leases {
			leases[tunnel{l.Gateway, l.TunnelID}]++
		}
	}
	return leases
}

// checkLeaseSetReplaced returns nil once at most one floodfill still has the old LeaseSet. A
// visitor that gets the old one dials tunnels that no longer exist, and is slow to look it up
// again. Visitors query the floodfills closest to the Destination, which receive the new LeaseSet;
// a more distant floodfill may keep the old one until it expires.
func (p *tenMinutesTest) checkLeaseSetReplaced() error {
	leases := p.listedLeases()
	if len(leases) == 0 {
		return errors.New("no floodfill has a LeaseSet")
	}
	for t, count := range leases {
		if p.old[t] && count > 1 {
			return fmt.Errorf("%d floodfills have the old LeaseSet", count)
		}
	}
	return nil
}

// stepIndex returns the index of the document's first command with the given prefix.
func (p *tenMinutesTest) stepIndex(command string) int {
	p.t.Helper()
	at := slices.IndexFunc(p.page, func(s docs.Step) bool { return strings.HasPrefix(s.Command, command) })
	if at < 0 {
		p.t.Fatalf("the document has no command %s", command)
	}
	return at
}

// checkStopped runs doctor before the site starts. It must find nothing wrong, except for remains
// of the old tunnel.
func (p *tenMinutesTest) checkStopped(command string) {
	p.t.Helper()
	began := time.Now()
	out, _ := p.runner.Output(p.t.Context(), strings.Replace(command, "doctor", "doctor --json", 1)) // exits with 1 if the old tunnel is found
	p.t.Logf("doctor took %.1f s", time.Since(began).Seconds())
	var report doctor.Report
	if err := json.Unmarshal(out, &report); err != nil {
		p.t.Fatalf("%s: %v: %s", command, err, out)
	}
	found := map[string]bool{}
	for _, r := range report.Results {
		switch {
		case r.Fault == "duplicate":
			p.t.Logf("the old tunnel is still found: %s", r.Found)
		case r.State != doctor.OK:
			p.t.Errorf("doctor result = %+v, want OK", r)
		}
		found[r.Check] = true
	}
	for _, check := range []string{"tunnels", "publish-option", "duplicate", "clock", "session"} {
		if !found[check] {
			p.t.Errorf("doctor has not checked %s: %s", check, out)
		}
	}
}

func (p *tenMinutesTest) run(steps []docs.Step, plan docs.Plan) {
	p.t.Helper()
	p.runner.Plan = plan
	if err := p.runner.Run(p.t.Context(), steps); err != nil {
		p.t.Fatal(err)
	}
}

// output runs a command, which must succeed, and returns its output.
func (p *tenMinutesTest) output(command string) []byte {
	p.t.Helper()
	out, err := p.runner.Output(p.t.Context(), command)
	if err != nil {
		p.t.Fatalf("%s: %v: %s", command, err, out)
	}
	return out
}

func (p *tenMinutesTest) until(timeout time.Duration, what string, done func() error) {
	p.t.Helper()
	began := time.Now()
	if err := samclient.Until(p.t.Context(), timeout, done); err != nil {
		p.t.Fatalf("%s: %v", what, err)
	}
	p.t.Logf("%s: ready after %.1f s", what, time.Since(began).Seconds())
}

// fetch gets the page through a router's HTTP proxy.
func (p *tenMinutesTest) fetch(proxy, address string) error {
	ctx, cancel := context.WithTimeout(p.t.Context(), fetchTimeout)
	defer cancel()
	page, err := exec.CommandContext(ctx, "curl", "-sS", "-x", "http://127.0.0.1:"+proxy, "http://"+address+"/").CombinedOutput()
	if err == nil && !strings.Contains(string(page), docs.WebPage) {
		err = errors.New("unexpected page")
	}
	if err != nil {
		return fmt.Errorf("%w: %.200s", err, page)
	}
	return nil
}
