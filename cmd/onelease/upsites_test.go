package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/unixsock"
	"github.com/onelease/onelease/machine/backendprocess"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/clustertest"
)

// A sitesWorld runs "onelease up" with a configuration file, on either kind of router.
type sitesWorld struct {
	*upWorld
	process *process
	file    string
	dial    func(ctx context.Context, network, address string) (net.Conn, error)
	// tables holds the TOML tables of the initial routers, and extra that of one more router, named
	// d.
	tables, extra string
	// tunnels returns the tunnel settings that the newest site has requested from router d.
	tunnels func(site string) i2p.TunnelSpec
}

func sitesOnStockRouters(t *testing.T) *sitesWorld {
	w := &sitesWorld{upWorld: newUpWorld(t)}
	w.dial = w.visitor.DialContext
	table := func(name, flag string) string {
		address, role, _ := strings.Cut(flag[2:], ",")
		return fmt.Sprintf("[[router]]\nname = %q\naddress = %q\nroles = [%q]\n", name, address, role)
	}
	w.tables, w.extra = table("a", w.routers[1])+table("c", w.routers[5]), table("d", w.routers[3])
	w.tunnels = func(site string) i2p.TunnelSpec {
		hash, _ := i2p.ParseBase32(site)
		options, _ := w.network.Router("member-2").Session(hash)
		return i2p.TunnelSpec{}.With(options)
	}
	return w
}

// sitesOnOneleaseRouters uses one embedded router, and an external one as the extra router.
func sitesOnOneleaseRouters(t *testing.T) *sitesWorld {
	network, file := clustertest.NewLoopbackNetwork(t)
	visitor, err := network.NewHosting().Open(t.Context(), onelease.Opening{})
	if err != nil {
		t.Fatal(err)
	}
	extra := network.NewRouter()
	return &sitesWorld{
		upWorld: &upWorld{t: t, dir: filepath.Join(testkit.SocketDir(t), "up")}, dial: visitor.Host().DialContext,
		tables:  fmt.Sprintf("[[own-router]]\nname = \"a\"\nnetwork = %q\n", file),
		extra:   fmt.Sprintf("[[own-router]]\nname = \"d\"\naccess = %q\n", extra.AccessFile(t)),
		tunnels: func(string) i2p.TunnelSpec { return extra.Spec() },
	}
}

// reload replaces the file, sends SIGHUP, and returns the log line with the result.
func (w *sitesWorld) reload(text string) string {
	w.t.Helper()
	const verdict = "reloaded"
	before := strings.Count(w.process.log(), verdict)
	testkit.WriteFile(w.t, w.file, text, 0o644)
	w.process.cmd.Process.Signal(syscall.SIGHUP)
	testkit.Until(w.t, "the reload is logged", func() bool { return strings.Count(w.process.log(), verdict) > before })
	log := w.process.log()
	at := strings.LastIndex(log, verdict)
	line, _, _ := strings.Cut(log[strings.LastIndex(log[:at], "\n")+1:], "\n")
	return line
}

func (w *sitesWorld) mustReload(text string) {
	w.t.Helper()
	if line := w.reload(text); strings.Contains(line, "not reloaded") {
		w.t.Fatal(line)
	}
}

func (w *sitesWorld) site(name string) (s upprocess.SiteStatus) {
	for _, s := range w.status().Sites {
		if s.Name == name {
			return s
		}
	}
	return s
}

func (w *sitesWorld) awaitPage(site, port, want string) {
	w.t.Helper()
	testkit.Until(w.t, site+" is ready", func() bool { return w.site(site).Ready })
	client := http.Client{Timeout: 20 * time.Second, Transport: &http.Transport{DialContext: w.dial, DisableKeepAlives: true}}
	testkit.Until(w.t, site+" serves "+want, func() bool {
		response, err := client.Get("http://" + w.site(site).Destination + port)
		if err != nil {
			return false
		}
		defer response.Body.Close()
		body, _ := io.ReadAll(response.Body)
		if got := strings.TrimSpace(string(body)); got != want {
			w.t.Fatalf("%s serves %q, want %q", site, got, want)
		}
		return true
	})
}

func (w *sitesWorld) metrics() string {
	w.t.Helper()
	client := http.Client{Transport: unixsock.Transport(backendprocess.ControlPath(w.dir))}
	response, err := client.Get("http://up/metrics")
	if err != nil {
		w.t.Fatal(err)
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return string(text)
}

func TestUpSites(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	t.Run("stock", func(t *testing.T) { testUpSites(t, sitesOnStockRouters(t)) })
	t.Run("Onelease", func(t *testing.T) { testUpSites(t, sitesOnOneleaseRouters(t)) })
}

// testUpSites adds, changes and removes sites, services and routers by SIGHUP while one stream of
// the main site stays open.
func testUpSites(t *testing.T, w *sitesWorld) {
	files := func(table, text, more string) string {
		return fmt.Sprintf("[[%s]]\nbuiltin = \"site\"\nsettings = { root = %q%s }\n", table, page(t, text), more)
	}
	const main = "drain-limit = \"1s\"\nhops = 2\n[[service]]\nbuiltin = \"echo\"\nsettings = { port = 7 }\n"
	blog := "[[site]]\nname = \"blog\"\n" + files("site.service", "blog", "")
	w.file = filepath.Join(t.TempDir(), "up.toml")
	testkit.WriteFile(t, w.file, main+w.tables+blog, 0o644)
	var v upView
	w.process, v = w.up("--config", w.file)
	if len(v.Sites) != 2 || v.Sites[0].MadeKeys != filepath.Join(w.dir, "destination.dat") || v.Sites[1].MadeKeys != filepath.Join(w.dir, "sites/blog/destination.dat") {
		t.Fatalf("up printed %+v, want two sites with generated keys", v)
	}
	w.awaitPage("blog", "", "blog")
	var stream net.Conn
	testkit.Until(t, "the main site accepts a stream", func() bool {
		var err error
		stream, err = w.dial(t.Context(), "i2p", v.Destination+":7")
		return err == nil
	})
	defer stream.Close()
	wantEcho := func(after string) {
		t.Helper()
		stream.SetDeadline(time.Now().Add(testkit.HangLimit))
		io.WriteString(stream, after)
		if _, err := io.ReadFull(stream, make([]byte, len(after))); err != nil {
			t.Fatalf("read from the open stream after %s: %v\n%s", after, err, w.process.log())
		}
	}
	wantEcho("the start")

	// Each invalid file also has a valid change, which must not be applied.
	edited := main + w.tables + w.extra + "[[site]]\nname = \"blog\"\n" + files("site.service", "edited", "")
	for text, want := range map[string]string{
		edited + blog: "two sites are named",
		edited + "[[site]]\nname = \"x\"\nkeys = \"missing.dat\"\n" + files("site.service", "x", ""):             "missing.dat",
		edited + fmt.Sprintf("[[site]]\nname = \"x\"\nkeys = %q\n", v.MadeKeys) + files("site.service", "x", ""): "sites main and x have the same keys",
		edited + "[[site.service]]\nname = \"again\"\n" + strings.TrimPrefix(files("", "x", ""), "[[]]\n"):       "both use port",
		strings.Replace(edited, "name = \"blog\"\n", "name = \"blog\"\nhops = 1\n", 1):                           "site blog: hops: nothing was changed",
		edited + "[[site]]\nname = \"x\"\ninbound-length = 9\n" + files("site.service", "x", ""):                 "inbound-length = 9",
	} {
		if line := w.reload(text); !strings.Contains(line, "not reloaded") || !strings.Contains(line, want) {
			t.Errorf("reload of an invalid file: want a refusal with %q, got: %s", want, line)
		}
	}
	if s := w.status(); len(s.Sites) != 2 || len(s.Backend.Frontends) != 1 {
		t.Errorf("status after refused reloads = %+v, want 2 sites and 1 frontend", s)
	}
	w.awaitPage("blog", "", "blog")

	// A router and a service are added, and a built-in service gets new settings.
	w.mustReload(edited + files("service", "second", ", port = 81"))
	w.awaitPage("blog", "", "edited")
	w.awaitPage("main", ":81", "second")
	testkit.Until(t, "both sites have tunnels on the new router", func() bool {
		n := 0
		for _, s := range w.status().Sites {
			for _, f := range s.Frontends {
				if f.Name == "d" && len(f.Tunnels) > 0 {
					n++
				}
			}
		}
		return n == 2
	})
	wantEcho("a new router")

	// A drain applies to all sites, including one that is added later.
	do(t, "drain", "d", "--dir", w.dir)
	shop := "[[site]]\nname = \"shop\"\ninbound-length = 3\noutbound-length = 1\noutbound-variance = 1\noutbound-quantity = 4\n" + files("site.service", "shop", "")
	w.mustReload(edited + shop)
	w.awaitPage("shop", "", "shop")
	w.process.awaitLog("site added")
	testkit.Until(t, "the new site has drained the router", func() bool {
		return strings.Contains(try(t, "", "status", "--dir", w.dir).stdout, "[!] shop/drain d")
	})
	r := try(t, "", "status", "--dir", w.dir, "--check")
	if r.code != exitFailed || !strings.Contains(r.stdout, "[!] blog/drain d") || !strings.Contains(r.stdout, "[!] drain d") || !strings.Contains(r.stdout, w.site("shop").Destination) {
		t.Errorf("status --check during a drain = %+v, want a failure that reports the drain for each site", r)
	}
	do(t, "undrain", "d", "--dir", w.dir)
	testkit.Until(t, "the new site has its own tunnel settings", func() bool {
		spec := w.tunnels(w.site("shop").Destination)
		return spec.Inbound.Length == 3 && spec.Outbound == i2p.TunnelSide{Length: 1, Variance: 1, Quantity: 4}
	})
	if text := do(t, "status", "--dir", w.dir, "--site", "shop"); !strings.HasPrefix(text, "up shop is ready\n") || !strings.Contains(text, "[+] service site") || testkit.Mentions(text, "echo") {
		t.Errorf("status --site shop:\n%s\nwant only that site, and ready", text)
	}
	fails(t, exitUsage, []string{"the sites are main, blog, shop"}, "", "status", "--dir", w.dir, "--site", "x")
	fails(t, exitFailed, []string{"SITE/SERVICE"}, "", "plugin", "reload", "site", "--dir", w.dir)
	fails(t, exitFailed, []string{"built-in"}, "", "plugin", "reload", "shop/site", "--dir", w.dir)
	metrics := w.metrics()
	for _, want := range []string{"\nonelease_ready{site=\"shop\"} 1\n", "\nonelease_streams_open 1\n", "\nonelease_streams_accepted_total{site=\"blog\"} ", `onelease_frontend_router_up{frontend="d",site="blog"} 1`} {
		if !strings.Contains(metrics, want) {
			t.Errorf("metrics do not contain %q:\n%s", want, metrics)
		}
	}
	wantEcho("a new site")

	// A site and a router are removed.
	w.mustReload(main + w.tables + shop)
	testkit.Until(t, "only the remaining sites and routers are shown", func() bool {
		text := try(t, "", "status", "--dir", w.dir, "--json").stdout
		return json.Valid([]byte(text)) && !testkit.Mentions(text, "blog") && !strings.Contains(text, `"name": "d"`)
	})
	w.awaitPage("shop", "", "shop")
	wantEcho("the removals")
	if w.network == nil { // on Onelease routers the stream also survives replacing the embedded router
		w.mustReload(main + strings.Replace(w.tables, `"a"`, `"e"`, 1) + w.tables + shop)
		testkit.Until(t, "the new router has tunnels", func() bool {
			return slices.ContainsFunc(w.status().Frontends, func(f rolestatus.FrontendStatus) bool { return f.Name == "e" && len(f.Tunnels) > 0 })
		})
		testkit.Until(t, "the old router drains", func() bool { return try(t, "", "drain", "a", "--dir", w.dir).code == 0 })
		w.mustReload(main + strings.Replace(w.tables, `"a"`, `"e"`, 1) + shop)
		wantEcho("replacing the router")
	}
	if _, err := os.Stat(v.Sites[1].MadeKeys); err != nil {
		t.Errorf("keys of the removed site were not kept: %v", err)
	}
	stream.Close()
	w.process.cmd.Process.Signal(syscall.SIGTERM)
	waitOrKill(w.process.cmd)
	if log := w.process.log(); testkit.Mentions(log, "panic") || strings.Contains(log, "panicked") || strings.Contains(log, "site stopped") {
		t.Errorf("log reports a panic or a stopped site:\n%s", log)
	}
}

// TestUpSiteFails checks that a failing service stops only its own site, that the status reports
// it, and that SIGHUP restarts the site.
func TestUpSiteFails(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	w := sitesOnStockRouters(t)
	text := func(key string) string {
		return w.tables + fmt.Sprintf("[[site]]\nname = \"good\"\n[[site.service]]\nbuiltin = \"site\"\nsettings = { root = %q }\n", page(t, "good")) +
			fmt.Sprintf("[[site]]\nname = \"bad\"\n[[site.service]]\npath = %q\nsettings = { %s = %q }\n", sitePlugin(t, "1.0"), key, page(t, "fixed"))
	}
	w.file = filepath.Join(t.TempDir(), "up.toml")
	testkit.WriteFile(t, w.file, text("rot"), 0o644)
	w.process, _ = w.up("--config", w.file)
	w.process.awaitLog("site stopped")
	w.awaitPage("good", "", "good")
	if r := try(t, "", "status", "--dir", w.dir); r.code != exitFailed || !strings.Contains(r.stdout, "[-] bad/running: the site has stopped") {
		t.Errorf("status = %+v, want site bad reported as stopped", r)
	}
	do(t, "status", "--dir", w.dir, "--site", "good")
	w.mustReload(text("root"))
	testkit.Until(t, "the site runs again", func() bool { return w.site("bad").Ready })
	if got := do(t, "plugin", "reload", "bad/"+w.site("bad").Backend.Services[0].Name, "--dir", w.dir); got == "" {
		t.Error("plugin reload printed nothing, want a confirmation")
	}
	w.process.stop()
}

// TestUpSitesReplace checks that --replaces takes over the sites with matching names and starts the
// others as new sites.
func TestUpSitesReplace(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	w := sitesOnStockRouters(t)
	site := func(name string) string {
		return fmt.Sprintf("[[site]]\nname = %q\n[[site.service]]\nbuiltin = \"echo\"\n", name)
	}
	w.file = filepath.Join(t.TempDir(), "up.toml")
	testkit.WriteFile(t, w.file, w.tables+site("stays")+site("moves"), 0o644)
	_, old := w.up("--config", w.file)
	before := *w.upWorld
	w.dir = filepath.Join(testkit.SocketDir(t), "next")
	testkit.WriteFile(t, w.file, strings.Replace(w.extra, `"member"`, `"member", "publisher"`, 1)+site("moves")+site("new"), 0o644)
	next, v := w.up("--config", w.file, "--replaces", before.dir)
	if v.Sites[0].Destination != old.Sites[1].Destination || v.Sites[0].MadeKeys != "" || v.Sites[1].MadeKeys == "" {
		t.Errorf("new sites = %+v, old sites = %+v; want only moves taken over", v.Sites, old.Sites)
	}
	next.awaitLog("replaced site stopped publishing")
	if s := before.status().Sites; s[0].Retired != nil || s[1].Retired == nil {
		t.Errorf("Retired = %v and %v, want only the second site retired", s[0].Retired, s[1].Retired)
	}
}

func TestUpNetworkFlag(t *testing.T) {
	up := []string{"up", "--dir", filepath.Join(t.TempDir(), "d"), "--echo", "--router", "a=127.0.0.1:1", "--network"}
	fails(t, exitUsage, []string{"--network needs --router own"}, "", append(up, "network.toml")...)
	fails(t, exitUsage, []string{"--network is empty"}, "", append(up, "")...)
}
