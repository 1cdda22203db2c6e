package main

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/sample"

	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// buildRelease builds the program of a release. It needs the repository's history.
func buildRelease(t *testing.T, release releases.Release) string {
	dir := t.TempDir()
	build := exec.Command("sh", "-ec", `git -C ../.. archive "$0" | tar -x -C "$1"; go -C "$1" build -ldflags=-w ./cmd/onelease`, release.Commit(), dir)
	build.Env = append(os.Environ(), programs.Env...)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", release, err, out)
	}
	return filepath.Join(dir, "onelease")
}

// A rollingUpgrade is a cluster that was created and started by a released version.
type rollingUpgrade struct {
	t                        *testing.T
	old, dir, proxy, address string
	client                   *http.Client // a visitor
	running                  map[string]*process
	fetched                  atomic.Int64
	visiting                 sync.Mutex // held during each request of visit
}

func newRollingUpgrade(t *testing.T, old string) *rollingUpgrade {
	r := &rollingUpgrade{t: t, old: old, dir: t.TempDir(), proxy: testkit.ReserveAddr(t), running: map[string]*process{}}
	proxy := http.ProxyURL(&url.URL{Scheme: "http", Host: r.proxy})
	r.client = &http.Client{Timeout: time.Minute, Transport: &http.Transport{Proxy: proxy}}
	return r
}

func (r *rollingUpgrade) path(name string) string { return filepath.Join(r.dir, name) }

// command runs the old program until it succeeds.
func (r *rollingUpgrade) command(stdin string, args ...string) (out string) {
	ct.Await(r.t, fmt.Sprint("the released program to succeed with ", args), func() bool {
		cmd := exec.Command(r.old, args...)
		cmd.Stdin = strings.NewReader(stdin)
		text, err := cmd.Output()
		out = strings.TrimSpace(string(text))
		return err == nil
	})
	return out
}

func (r *rollingUpgrade) join(role, name string, more ...string) {
	token := r.command("", "cluster", "invite", "--dir", r.path("b1"), "--role", role, "--name", name)
	r.command(token, append([]string{"cluster", "join", "--dir", r.path(name)}, more...)...)
}

func (r *rollingUpgrade) start(role, name string, more ...string) {
	r.running[name] = startCommand(r.t, exec.Command(r.old, append([]string{role, "--dir", r.path(name), "--admin", "unix:" + r.path(name+".sock")}, more...)...))
}

func (r *rollingUpgrade) awaitReady(name string) {
	awaitCommand(r.t, 0, nil, "status", "--admin", "unix:"+r.path(name+".sock"))
}

// restart restarts a node with this version and the same arguments.
func (r *rollingUpgrade) restart(name string) {
	r.t.Log(time.Now().Format(time.TimeOnly), "upgrade", name)
	old := r.running[name].cmd
	r.stop(name)
	r.running[name] = start(r.t, old.Args[1:]...)
	if strings.HasPrefix(name, "member") {
		awaitCommand(r.t, 0, nil, "undrain", name, "--dir", r.path("b1"))
	}
	r.awaitReady(name)
}

// upgrade restarts a node with this version, and waits for ten more pages.
func (r *rollingUpgrade) upgrade(name string) {
	r.restart(name)
	r.awaitTenPages()
}

// upgradeBetweenRequests is upgrade for a backend without --sam. In 0.13, a request hangs if it arrives during its handover.
func (r *rollingUpgrade) upgradeBetweenRequests(name string) {
	r.visiting.Lock()
	resume := sync.OnceFunc(r.visiting.Unlock)
	defer resume()

	r.restart(name)
	resume()
	r.awaitTenPages()
}

func (r *rollingUpgrade) awaitTenPages() {
	enough := r.fetched.Load() + 10
	ct.Await(r.t, "ten more pages to be fetched", func() bool { return r.fetched.Load() >= enough })
}

// stop stops a node of the release, and keeps its log.
func (r *rollingUpgrade) stop(name string) {
	old := r.running[name]
	old.cmd.Process.Signal(syscall.SIGTERM)
	if err := old.cmd.Wait(); err != nil {
		r.t.Errorf("stop of %s: %v", name, err)
	}
	r.t.Cleanup(func() {
		if r.t.Failed() {
			r.t.Logf("log of %s before its upgrade:\n%s", name, old.log())
		}
	})
}

// logIfFailed adds the logs of the running nodes to a failed test's output.
func (r *rollingUpgrade) logIfFailed() {
	if !r.t.Failed() {
		return
	}
	for name, p := range r.running {
		r.t.Logf("log of %s:\n%s", name, p.log())
	}
}

// fetch returns the site's home page.
func (r *rollingUpgrade) fetch() (string, error) {
	response, err := r.client.Get("http://" + r.address + "/")
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: page = %q, %v", response.Status, text, err)
	}
	return string(text), nil
}

// awaitPage fetches the site's home page until that succeeds.
func (r *rollingUpgrade) awaitPage() (text string) {
	ct.Await(r.t, "a page to be fetched", func() bool {
		var err error
		if text, err = r.fetch(); err != nil {
			r.t.Log("no page yet:", err)
			time.Sleep(5 * time.Second)
		}
		return err == nil
	})
	return text
}

// visit fetches pages until stop is called. After the first success, every request must succeed.
func (r *rollingUpgrade) visit() (stop func()) {
	r.awaitPage()
	var stopped atomic.Bool
	var visitor sync.WaitGroup
	visitor.Go(func() {
		var slowest time.Duration
		for ; !stopped.Load(); time.Sleep(300 * time.Millisecond) {
			r.visiting.Lock()
			sentAt := time.Now()
			if text, err := r.fetch(); text != "hello" {
				r.t.Errorf("page at %s = %q, %v; want hello", sentAt.Format(time.TimeOnly), text, err)
			}
			slowest = max(slowest, time.Since(sentAt))
			r.visiting.Unlock()
			r.fetched.Add(1)
		}
		r.t.Logf("%d pages, the slowest in %v", r.fetched.Load(), slowest)
	})
	return func() { stopped.Store(true); visitor.Wait() }
}

// startRouters starts the network, and returns the flags by which a backend uses the routers.
func (r *rollingUpgrade) startRouters(oneleaseRouters bool) (flags []string) {
	simnet := []string{"simnet", "--http-proxy", r.proxy}
	if oneleaseRouters {
		start(r.t, append(simnet, "--network", r.path("network.toml"))...)
		ct.Await(r.t, "simnet to write the network file", func() bool { return userfile.Exists(r.path("network.toml")) })
		for _, name := range []string{"r1", "r2"} {
			r.start("router", name, "--network", r.path("network.toml"), "--address", testkit.ReserveAddr(r.t), "--share", "-1")
			r.awaitReady(name)
			flags = append(flags, "--router", name+"="+r.path(name+"/router.access"))
		}
		return flags
	}
	for _, name := range []string{"member-1", "member-2", "publisher"} {
		i2cp, sam := testkit.ReserveAddr(r.t), testkit.ReserveAddr(r.t)
		role, _, member := strings.Cut(name, "-")
		r.join("frontend", name)
		args := []string{"--router", i2cp, "--" + role}
		if simnet = append(simnet, "--i2cp", i2cp); member {
			args, flags = append(args, "--sam", sam), append(flags, "--frontend", name+"="+sam)
		}
		r.start("frontend", name, args...)
	}
	start(r.t, simnet...)
	return flags
}

// startFrontends starts the network and a frontend with an embedded Onelease router for each name.
func (r *rollingUpgrade) startFrontends(names ...string) {
	start(r.t, "simnet", "--http-proxy", r.proxy, "--network", r.path("network.toml"))
	ct.Await(r.t, "simnet to write the network file", func() bool { return userfile.Exists(r.path("network.toml")) })
	for _, name := range names {
		r.join("frontend", name)
		r.start("frontend", name, "--router", "own", "--network", r.path("network.toml"), "--sam", testkit.ReserveAddr(r.t))
	}
}

// upgrades are the kinds of running cluster. Each is given the program of a release.
var upgrades = map[string]func(t *testing.T, old string){
	"board":            testUpgradeBoard,
	"machines":         testUpgradeMachines,
	"plugin-data":      testUpgradePluginData,
	"writes":           testUpgradeLosesNoWrite,
	"replication":      testUpgradeThenReplicate,
	"without-majority": testReleaseLeadsAfterOutage,
	"stock": func(t *testing.T, old string) {
		testUpgrade(t, old, "stock", "b1 b2 b3 publisher member-1 member-2 w1 w2")
	},
	"frontends": func(t *testing.T, old string) { testUpgrade(t, old, "frontends", "b1 b2 b3 f1 f2 w1 w2") },
	"routers":   func(t *testing.T, old string) { testUpgrade(t, old, "routers", "b1 b2 b3 r1 w1 w2 r2") },
}

// TestSoakUpgrade checks that no request fails while a running cluster of a release is upgraded node by node, and
// that a cluster that is too old for that is refused.
func TestSoakUpgrade(t *testing.T) {
	if os.Getenv("ONELEASE_SOAK") == "" {
		t.Skip("builds the releases, and waits for drains: make soak-upgrade")
	}

	for _, release := range sample.Last(t, releases.Since("0.13")) {
		t.Run(release.String(), func(t *testing.T) {
			old := buildRelease(t, release)
			t.Parallel() // after all builds, which need the processor
			for kind, test := range upgrades {
				t.Run(kind, func(t *testing.T) {
					t.Parallel()
					test(t, old)
				})
			}
		})
	}
	t.Run("0.12", testOldClusterIsRefused)
}

// newMachineUpgrade starts a network, and generates the key file site.dat.
func newMachineUpgrade(t *testing.T, old string) *rollingUpgrade {
	r := newRollingUpgrade(t, old)
	start(t, "simnet", "--http-proxy", r.proxy, "--network", r.path("network.toml"))
	ct.Await(t, "simnet to write the network file", func() bool { return userfile.Exists(r.path("network.toml")) })
	r.address = r.command("", "key", "generate", r.path("site.dat"))
	return r
}

// startMachines starts a cluster of three machines with the old program.
func (r *rollingUpgrade) startMachines(names []string, flags ...string) {
	flags = append(flags, "--router", "own", "--network", r.path("network.toml"), "--drain-limit", "5s")
	for i, name := range names {
		args := append([]string{"--name", name, "--cluster", testkit.ReserveAddr(r.t)}, flags...)
		if i > 0 {
			token := r.command("", "cluster", "invite", "--dir", r.path(names[0]), "--role", "node")
			args = append(args, "--join", secretFile(r.t, token))
		}
		r.start("up", name, args...)
		r.awaitReady(name)
	}
}

// testUpgradeMachines upgrades the machines of "onelease up --cluster".
func testUpgradeMachines(t *testing.T, old string) {
	order := []string{"m1", "m2", "m3"}
	r := newMachineUpgrade(t, old)
	r.startMachines(order, "--keys", r.path("site.dat"), "--site", page(t, "hello"))
	awaitStatus(t, r.path(order[0]), "1 more failure")
	defer r.visit()()
	for _, name := range order {
		r.upgrade(name)
		awaitStatus(t, r.path(name), "1 more failure")
	}
	awaitStatus(t, r.path(order[0]), "[+] machines: 3 of 3 up")
}

// testUpgradePluginData upgrades machines whose deployed plugin has its live copy on m1, and then
// deploys a version of the plugin that converts its data. Visitors must get that data throughout.
func testUpgradePluginData(t *testing.T, old string) {
	r := newMachineUpgrade(t, old)
	definition := func(commands string) string {
		return fmt.Sprintf(`[[site]]
			name = 'notes'
			keys = %q
			one-at-a-time = ['m1', 'm2', 'm3']
			service = [{ name = 'app', path = %q, settings = { root = '/proc/self/cwd' } }]
		`, r.path("site.dat"), scriptPlugin(t, "notes", commands))
	}
	// Each state directory gets another note, so neither a lost one nor another machine's passes.
	first := definition(`[ -e index.html ] || printf "note $$" >index.html`)
	r.startMachines([]string{"m1", "m2", "m3"}, "--config", testkit.TempFile(t, "up.toml", "follow-revisions = true\n"+first, 0o644))
	r.command("", "apply", testkit.TempFile(t, "sites.toml", first, 0o644), "--dir", r.path("m1"), "--yes")
	note := r.awaitPage()
	if !strings.HasPrefix(note, "note ") {
		t.Fatalf("page before the upgrade = %q, want a note", note)
	}

	for _, name := range []string{"m2", "m1", "m3"} {
		r.restart(name)
		if got := r.awaitPage(); got != note {
			t.Fatalf("page after the upgrade of %s = %q, want %q", name, got, note)
		}
	}

	awaitStatus(t, r.path("m1"), "[+] machines: 3 of 3 up")
	second := definition("grep -q converted index.html || printf ', converted' >>index.html")
	do(t, "apply", testkit.TempFile(t, "sites.toml", second, 0o644), "--dir", r.path("m1"), "--yes")
	if got, want := r.awaitPage(), note+", converted"; got != want {
		t.Errorf("page after the plugin's release = %q, want %q", got, want)
	}
}

// testUpgrade upgrades separate processes.
func testUpgrade(t *testing.T, old, kind, order string) {
	r := newRollingUpgrade(t, old)
	defer r.logIfFailed()
	r.address = r.command("", "key", "generate", r.path("site.dat"))
	identity := identityFile(t)
	r.command("", "cluster", "init", "--dir", r.path("b1"), "--name", "b1", "--address", testkit.ReserveAddr(t), "--keys", r.path("site.dat"), "--identity-file", identity)
	for _, name := range []string{"b1", "b2", "b3"} {
		if name != "b1" {
			r.join("balancer", name, "--address", testkit.ReserveAddr(t))
		}
		r.start("balancer", name, "--identity-file", identity)
		r.awaitReady(name)
	}
	ct.Await(t, "all three balancers to become voters", func() bool {
		return strings.Count(r.command("", "cluster", "members", "--dir", r.path("b1"), "--json"), `"voter": true`) == 3
	})
	flags, withFrontends := []string{"--drain-limit", "5s", "--builtin", "site", "--set", fmt.Sprintf("site.root=%q", page(t, "hello"))}, kind == "frontends"
	if withFrontends {
		r.startFrontends("f1", "f2")
	} else {
		flags = append(flags, r.startRouters(kind != "stock")...)
	}
	for _, name := range []string{"w1", "w2"} {
		r.join("backend", name)
		if withFrontends {
			r.start("backend", name, append([]string{"--sam", testkit.ReserveAddr(t)}, flags...)...)
		} else {
			r.start("backend", name, flags...)
		}
		r.awaitReady(name)
	}
	defer r.visit()()
	for name := range strings.FieldsSeq(order) {
		if strings.HasPrefix(name, "member") {
			r.command("", "drain", name, "--dir", r.path("b1"))
			time.Sleep(160 * time.Second) // a visitor can be moved once its session is two minutes old
		}
		if kind == "routers" && strings.HasPrefix(name, "w") {
			r.upgradeBetweenRequests(name)
		} else {
			r.upgrade(name)
		}
	}
	awaitCommand(t, 0, []string{"of 2 routers", "w1", "w2", "MACHINE"}, "status", "--check", "--dir", r.path("b1"))
}
