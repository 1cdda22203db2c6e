package main

import (
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"

	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// awaitCommand repeats a command until it has the exit code and prints all the words.
func awaitCommand(t *testing.T, code int, words []string, args ...string) {
	t.Helper()
	for deadline := time.Now().Add(testkit.HangLimit); ; time.Sleep(500 * time.Millisecond) {
		r := try(t, "", args...)
		if r.code == code && !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(r.stdout, w) }) {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("%s: exit code %d, want %d with %q:\n%s%s", args, r.code, code, words, r.stdout, r.stderr)
		}
	}
}

// TestMonitoringOnOwnRouters checks that status, doctor, lookup and the metrics distinguish a
// healthy cluster from a degraded and an unreachable one.
func TestMonitoringOnOwnRouters(t *testing.T) {
	switches.SkipUnlessLong(t) // runs a network and a cluster
	t.Parallel()
	network, _ := ct.NewLoopbackNetwork(t)
	s, address := newSite(t), testkit.ReserveAddr(t)
	s.kill("b1")
	s.running["b1"] = start(t, "balancer", "--dir", s.nodeDir("b1"), "--identity-file", s.identity, "--admin", address)
	s.running["b1"].awaitLog("this balancer leads")
	all, access := map[string]*ct.Router{}, map[string]string{}
	for _, name := range []string{"a", "b"} {
		all[name] = network.NewRouter()
		access[name] = all[name].AccessFile(t)
		s.join("frontend", name)
		start(t, "frontend", "--dir", s.nodeDir(name), "--sam", "127.0.0.1:0", "--router", access[name])
	}
	status, doctor := []string{"status", "--check", "--dir", s.nodeDir("b1")}, []string{"doctor", "--running", "--dir", s.nodeDir("b1")}
	wantMetrics := func(lines ...string) {
		t.Helper()
		ct.Await(t, fmt.Sprint("the metrics to contain ", lines), func() bool {
			response := ct.Must(http.Get("http://" + address + "/metrics"))
			defer response.Body.Close()
			text := string(ct.Must(io.ReadAll(response.Body)))
			return !slices.ContainsFunc(lines, func(line string) bool { return !strings.Contains(text, "\nonelease_balancer_"+line+"\n") })
		})
	}
	awaitCommand(t, 1, []string{"[!] reachable: no backend"}, status...)
	backends := map[string]*process{}
	for _, name := range []string{"one", "two"} {
		s.join("backend", name)
		backends[name] = start(t, "backend", "--dir", s.nodeDir(name), "--builtin", "echo")
		awaitCommand(t, 0, nil, "status", "--check", "--dir", s.nodeDir(name))
	}
	awaitCommand(t, 0, []string{"owns the Destination", "of 2 routers", "standby", "yes"}, status...)
	awaitCommand(t, 0, []string{"accepts the connection"}, append(doctor, "--router", "a="+access["a"])...)
	awaitCommand(t, 0, []string{"serves this Destination", " a\n", " b\n"}, "lookup", s.members().Destination, "--router", access["a"], "--dir", s.nodeDir("b1"))
	wantMetrics("reachable 1", `backend_up{backend="two"} 1`, `frontend_usable{frontend="a"} 1`, "leaseset_routers 2")

	all["a"].Kill()
	backends["one"].kill()
	awaitCommand(t, 1, []string{"backend two owns", "one is down", "a has no router"}, status...)
	awaitCommand(t, 0, []string{"warn  cluster one", "warn  cluster a"}, doctor...)
	wantMetrics("reachable 1", `backend_up{backend="one"} 0`, `backend_owner{backend="two"} 1`, `frontend_usable{frontend="a"} 0`, "leaseset_routers 1")

	all["b"].Kill()
	awaitCommand(t, 1, []string{"[!] reachable: no router is connected"}, status...)
	awaitCommand(t, 1, []string{"no router is connected"}, doctor...)
	awaitCommand(t, 1, []string{"NOT READY"}, "status", "--dir", s.nodeDir("two"))
	wantMetrics("reachable 0")

	s.add("b2")
	s.kill("b2")
	s.running["b1"].awaitLog("no majority of the balancers")
	token := filepath.Join(s.nodeDir("b1"), "admin.token")
	awaitCommand(t, 1, []string{"[!] majority: "}, "status", "--check", "--admin", address, "--token-file", token)
	if text := try(t, "", "status", "--admin", address, "--token-file", token).stdout + s.running["b1"].log(); strings.Contains(text, "serve-without-majority") {
		t.Errorf("status and log without a majority:\n%s\nwant no mention of a setting that separate roles refuse", text)
	}
}

// TestMonitoringOnStockRouters checks that the frontends report their backends to the leader, and
// that status gives the site's expiry without a majority.
func TestMonitoringOnStockRouters(t *testing.T) {
	switches.SkipUnlessLong(t) // waits for a publication in real time
	t.Parallel()
	w := &pageWorld{site: newSite(t), network: embedded.Start(embedded.Config{Profile: simnet.I2PD245}), pages: map[string]watchedPage{}}
	t.Cleanup(w.network.Close)
	links, _ := w.startFrontend("member-2", nil, nil)
	w.startFrontend("publisher", nil, nil)
	status := []string{"status", "--check", "--dir", w.nodeDir("b1")}
	awaitCommand(t, 1, []string{"[!] reachable: no working backend"}, status...)
	w.join("backend", "web")
	web := start(t, append([]string{"backend", "--dir", w.nodeDir("web"), "--builtin", "echo"}, links...)...)
	awaitCommand(t, 0, []string{"web"}, status...)
	web.kill()
	awaitCommand(t, 1, []string{"[!] reachable: no working backend", "web is down"}, status...)

	w.add("b2")
	w.kill("b2")
	w.running["b1"].awaitLog("site will expire")
	fails(t, exitFailed, []string{"no balancer leads", "without a leader the site expires at "}, "", append(status, "--timeout", "5s")...)
}

// TestBackendBeforeStockFrontends checks that a backend without --frontend attaches to the
// frontends of stock routers, even if it was started first.
func TestBackendBeforeStockFrontends(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	w := &pageWorld{site: newSite(t), network: embedded.Start(embedded.Config{Profile: simnet.I2PD245}), pages: map[string]watchedPage{}}
	t.Cleanup(w.network.Close)
	w.join("backend", "web")
	start(t, "backend", "--dir", w.nodeDir("web"), "--builtin", "echo").awaitLog("backend started")
	w.startFrontend("member-2", nil, nil)
	awaitCommand(t, 0, []string{"[+] frontends: 1 of 1 up", "member-2"}, "status", "--dir", w.nodeDir("web"))

	w.cluster("remove", "web")
	awaitCommand(t, 0, []string{`"backends": []`}, "status", "--json", "--dir", w.nodeDir("b1"))
}
