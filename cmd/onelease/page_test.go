package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// pageTimeout limits the browser checks of all pages together.
const pageTimeout = 10 * time.Minute

// A watchedPage describes a node's status page to test/page/page.mjs.
type watchedPage struct {
	URL     string   `json:"url"`
	Shows   string   `json:"shows"`
	Well    string   `json:"well,omitempty"`    // colour of the summary line before the router is killed: warn, bad, or good by default
	Figures []string `json:"figures,omitempty"` // at the top of the page
	Lost    string   `json:"lost,omitempty"`    // summary line after the router is killed
	Kind    string   `json:"kind,omitempty"`    // colour of that line: warn or bad
	Charts  []string `json:"charts,omitempty"`
	Busy    []string `json:"busy,omitempty"` // charts that must show values above 0
	Token   string   `json:"token,omitempty"`
	Secrets []string `json:"secrets,omitempty"`
}

// TestPage checks the nodes' status pages in a real browser, before and after a router is killed.
// The checks are in test/page.
func TestPage(t *testing.T) {
	chromium := needChromium(t)
	t.Setenv("STATE_DIRECTORY", t.TempDir()) // for the token of sam
	w := newPageWorld(t)
	w.visit("backend")
	config := map[string]any{"chromium": chromium, "pages": w.pages, "locked": w.locked}
	runBrowser(t, "page.mjs", config, func(string, []string) any {
		w.network.Router("member-1").Kill()
		return nil
	})
}

func needChromium(t *testing.T) (path string) {
	t.Helper()
	if !switches.On(switches.Page) {
		t.Skip("needs Chromium and Node: make test-page")
	}
	path, err := exec.LookPath("chromium")
	if err != nil {
		t.Fatal("install Chromium: ", err)
	}
	return path
}

// runBrowser runs a script of test/page, which must succeed. It calls act for each of the script's requests, and
// replies with the result, or with the time of the request if that is nil.
func runBrowser(t *testing.T, script string, config any, act func(action string, args []string) any) {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("../../test/page")); err != nil {
		t.Fatal(err)
	}
	install := exec.CommandContext(t.Context(), "npm", "ci", "--prefix", dir, "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline")
	if out, err := install.CombinedOutput(); err != nil {
		t.Fatalf("npm ci failed (it needs network access): %v\n%s", err, out)
	}
	ctx, cancel := context.WithTimeout(t.Context(), pageTimeout)
	defer cancel()
	node := exec.CommandContext(ctx, "node", script, string(testkit.Must(json.Marshal(config))))
	node.Dir, node.WaitDelay = dir, time.Second
	var stderr bytes.Buffer
	node.Stderr = &stderr
	in, _ := node.StdinPipe()
	out, err := node.StdoutPipe()
	if err == nil {
		err = node.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	for lines := bufio.NewScanner(out); lines.Scan(); {
		request, isRequest := strings.CutPrefix(lines.Text(), "do ")
		if !isRequest {
			t.Log(lines.Text())
			continue
		}

		now := time.Now().UnixMilli()
		words := strings.Fields(request)
		result := act(words[0], words[1:])
		if result == nil {
			result = now
		}
		testkit.Check(t, json.NewEncoder(in).Encode(result))
	}
	if err := node.Wait(); err != nil {
		t.Errorf("%s: %v\n%s", script, err, stderr.Bytes())
	}
}

// A pageWorld runs one node of each role on an embedded network.
type pageWorld struct {
	*site
	network *embedded.Network
	pages   map[string]watchedPage
	locked  watchedPage
}

func newPageWorld(t *testing.T) *pageWorld {
	w := &pageWorld{site: newSite(t), network: embedded.Start(embedded.Config{Profile: simnet.I2PD245}), pages: map[string]watchedPage{}}
	t.Cleanup(w.network.Close)
	w.kill("b1") // a browser cannot connect to its Unix socket
	w.running["b1"] = w.startWatched("balancer", "3 of 3", "1 of 3 routers is down: member-1", []string{"Routers up", "Publishes", "Failovers"},
		"--dir", w.nodeDir("b1"), "--identity-file", w.identity)
	w.running["b1"].awaitLog("this balancer leads")
	var links, routers []string
	for _, name := range []string{"member-1", "member-2", "publisher"} {
		links, routers = w.startFrontend(name, links, routers)
	}
	w.join("backend", "worker")
	root := page(t, "hello")
	w.startWatched("backend", "2 of 2", "1 of 2 routers is down: member-1", []string{"Traffic", "Visitors", "Stalls", "Packets per frontend"},
		append(links, "--dir", w.nodeDir("worker"), "--builtin", "site", "--set", fmt.Sprintf("site.root=%q", root))...)
	w.startWatched("sam", "3 of 3", "1 of 3 routers is down: member-1", []string{"Destinations per router"},
		append(routers, "--listen", "127.0.0.1:0", "--udp", "none")...)
	w.startWatched("up", "3 of 3", "1 of 3 routers is down: member-1", []string{"Traffic", "Visitors", "Routers up", "Leases per router", "Publishes", "Failovers", "Stalls"},
		append(routers, "--dir", w.nodeDir("site-1"), "--site", root)...)
	w.startIsolatedRouter()
	return w
}

// startIsolatedRouter starts a router without peers on its own private network.
func (w *pageWorld) startIsolatedRouter() {
	network := filepath.Join(w.t.TempDir(), "network.toml")
	if err := os.WriteFile(network, []byte("id = 99\n"), 0o600); err != nil {
		w.t.Fatal(err)
	}
	w.startWatched("router", "of 0 known", "", []string{"Traffic", "Peers", "Tunnels for others"}, "--dir", w.nodeDir("router"), "--network", network)
	page := w.pages["router"]
	// Until its first reseed attempt the router reports that it has no peers, so wait for the
	// status that follows.
	page.Shows, page.Well, page.Kind = "Not working: it knows no working floodfills", "bad", "bad"
	w.pages["router"] = page
}

// visit fetches pages from the cluster's Destination until the test ends.
func (w *pageWorld) visit(role string) {
	page := w.pages[role]
	page.Busy = []string{"Traffic", "Packets per frontend"}
	w.pages[role] = page
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DialContext: w.network.Remote().DialContext, DisableKeepAlives: true}}
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan struct{})
	w.t.Cleanup(func() { stop(); <-ended })
	url := "http://" + w.members().Destination + "/"
	go func() {
		defer close(ended)
		for ctx.Err() == nil {
			request, _ := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
			if response, err := client.Do(request); err == nil { // fails before the site is published and after the kill
				response.Body.Close()
			}
		}
	}()
}

// startWatched starts a node and records the expectations for its page: a figure at the top while
// it is healthy, and the summary line after the router is lost.
func (w *pageWorld) startWatched(role, figure, lost string, charts []string, args ...string) *process {
	addr := testkit.ReserveAddr(w.t)
	p := start(w.t, append([]string{role, "--admin", addr}, args...)...)
	kind := "warn"
	if role == "frontend" {
		kind = "bad"
	}
	link := admin.Link("http://"+addr+"/", testkit.Must(admin.ReadToken(p.adminTokenFile())))
	w.pages[role] = watchedPage{URL: link, Shows: "All is well", Figures: []string{figure}, Lost: lost, Kind: kind, Charts: charts}
	return p
}

// startFrontend starts a frontend for the named router. It appends the corresponding --frontend and
// --router flags to links and routers.
func (w *pageWorld) startFrontend(name string, links, routers []string) (_, _ []string) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { ln.Close() })
	router := w.network.Router(name)
	go func() { _ = router.ServeI2CP(ln) }() // returns when the listener closes
	role, _, _ := strings.Cut(name, "-")
	w.join("frontend", name)
	args := []string{"--dir", w.nodeDir(name), "--router", ln.Addr().String(), "--" + role}
	routers = append(routers, "--router", name+"="+ln.Addr().String()+","+role+",normal")
	switch name {
	case "member-1":
		sam := testkit.ReserveAddr(w.t)
		w.startWatched("frontend", "tunnel", "Not ready: its router is down", []string{"Tunnels", "Packets"}, append(args, "--sam", sam)...)
		return append(links, "--frontend", name+"="+sam), routers
	case "member-2":
		sam := testkit.ReserveAddr(w.t)
		start(w.t, append([]string{"frontend", "--sam", sam}, args...)...)
		return append(links, "--frontend", name+"="+sam), routers
	}
	token := strings.Repeat("0123456789abcdef", 2)
	addr := testkit.ReserveAddr(w.t)
	start(w.t, append([]string{"frontend", "--admin", addr, "--admin-token-file", secretFile(w.t, token+"\n")}, args...)...)
	b32, _, _ := strings.Cut(w.members().Destination, ".")
	w.locked = watchedPage{URL: "http://" + addr + "/", Shows: "All is well", Token: token, Secrets: []string{b32, `"name":`, "onelease_", "session held", w.dir}}
	return links, routers
}
