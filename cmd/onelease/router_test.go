package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

func TestRouterSettings(t *testing.T) {
	t.Parallel()
	for role, head := range map[string]string{
		"router": "dir = 'r'\n",
		"up":     "dir = 's'\n[[service]]\nbuiltin = 'echo'\n[[own-router]]\nname = 'a'\n",
	} {
		path := filepath.Join(t.TempDir(), role+".toml")
		testkit.WriteFile(t, path, head+`network = ""`, 0o644)
		if v, err := checkFile(path, ""); err != nil || v.OK || !strings.Contains(v.Problems[0].Error, "allow-direct") {
			t.Errorf("%s with an empty network: checkFile = %+v, %v; want a refusal that names allow-direct", role, v, err)
		}

		head = "allow-direct = true\n" + head
		for settings, ok := range map[string]bool{
			"address = ['auto']": true, "ssu2 = 'off'": true, "ssu2 = 'yes'": false,
			"address = ['auto']\nssu2 = 'outbound'": false, "address = ['auto', '91.1.1.2:23456']": false,
		} {
			testkit.WriteFile(t, path, head+settings, 0o644)
			if v, err := checkFile(path, ""); err != nil || v.OK != ok {
				t.Errorf("%s with %q: checkFile = %+v, %v; want OK = %v", role, settings, v, err, ok)
			}
		}
		for _, address := range []string{"0.0.0.0:23456", "[::]:23456", "192.168.1.5:23456", "127.0.0.1:23456"} {
			testkit.WriteFile(t, path, head+"address = ['"+address+"']", 0o644)
			if v, err := checkFile(path, ""); err != nil || v.OK || !strings.Contains(v.Problems[0].Error, "cannot be published") {
				t.Errorf("%s with %s: checkFile = %+v, %v; want the address rejected", role, address, v, err)
			}
		}
	}
	fails(t, exitUsage, []string{"--allow-direct"}, "", "router", "--dir", t.TempDir(), "--network", "")
}

func TestZeroedFiles(t *testing.T) {
	t.Parallel()
	network, zeros := secretFile(t, "id = 99\n"), strings.Repeat("\x00", 679)
	for _, name := range []string{"router.keys", "router.access", "site.dat"} {
		dir := testkit.SocketDir(t)
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(zeros), 0o600); err != nil {
			t.Fatal(err)
		}
		args := []string{"router", "--dir", dir, "--network", network}
		if name == "site.dat" {
			args = []string{"key", "show", path}
		}
		if r := try(t, "", args...); r.code == 0 || !strings.Contains(r.stderr, name) || !strings.Contains(r.stderr, "only zero bytes") {
			t.Errorf("zeroed %s: got %+v, want an error that names the file", name, r)
		}
		if after, _ := os.ReadFile(path); string(after) != zeros {
			t.Errorf("zeroed %s was overwritten, want it left unchanged", name)
		}
	}
}

// TestOwnRouterStatus checks the status and metrics of a router, a SAM bridge and a site with an
// additional embedded router, while first the network and then the router is lost.
func TestOwnRouterStatus(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	dir := testkit.SocketDir(t)
	inDir := func(name string) string { return filepath.Join(dir, name) }
	network, err := privatenet.Start(t.Context(), privatenet.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer network.Close()
	private := network.Config("unused", router.Config{}).Network
	seeds := t.TempDir()
	for i, ri := range private.Infos {
		testkit.WriteFile(t, filepath.Join(seeds, fmt.Sprintf("routerInfo-%d.dat", i)), string(ri.Bytes()), 0o644)
	}
	testkit.WriteFile(t, inDir("network.toml"), fmt.Sprintf("id = %d\nrouters = [%q]", private.ID, seeds), 0o644)
	testkit.WriteFile(t, inDir("up.toml"), "[[own-router]]\nname = 'b'\nssu2 = 'outbound'\nnetwork = 'network.toml'", 0o644)
	run := func(role string, args ...string) *process {
		return start(t, append([]string{role, "--admin", "unix:" + inDir(role+".sock")}, args...)...)
	}
	await := func(role, path string, patterns ...string) {
		t.Helper()
		client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
			return net.Dial("unix", inDir(role+".sock"))
		}}}
		for _, pattern := range patterns {
			want := regexp.MustCompile(pattern)
			testkit.Until(t, role+" shows "+pattern, func() bool {
				response, err := client.Get("http://localhost" + path)
				if err != nil {
					return false
				}
				defer response.Body.Close()
				body, _ := io.ReadAll(response.Body)
				return want.Match(body)
			})
		}
	}
	r := run("router", "--dir", inDir("r"), "--network", inDir("network.toml"))
	await("router", "/metrics", `\nonelease_ready 1`, `builds_total{result="succeeded"} [1-9]`, `dropped_total{reason="client_slow"}`)
	access := "a=" + inDir("r/router.access")
	run("up", "--dir", inDir("site"), "--config", inDir("up.toml"), "--router", access, "--hops", "2", "--echo")
	run("sam", "--listen", testkit.ReserveAddr(t), "--udp", "none", "--router", access)
	await("up", "/metrics", `\nonelease_ready 1`, `builds_total{result="succeeded",router="b"} [1-9]`,
		`onelease_backend_router_suspicions_total{router="a"}`, `onelease_backend_messages_dropped_total{`)
	await("sam", "/metrics", `\nonelease_ready 1`, `onelease_sam_messages_dropped_total{`)

	await("router", "/status.json", `"exposure": ?"introducers"`, `"introducers": ?[1-3]`, `"ssu2_peers": ?[1-9]`)
	await("up", "/readyz", `reachability b: outbound only`)
	for _, args := range [][]string{{"status", "--dir", inDir("r")}, {"doctor", "--dir", inDir("r")}, {"doctor", "--dir", inDir("site")}} {
		out := try(t, "", args...).stdout
		for _, want := range []string{"reachability: ", " by SSU2", " out, of 256", "builds: "} {
			if !strings.Contains(out, want) {
				t.Errorf("%v does not show %q:\n%s", args, want, out)
			}
		}
	}

	network.Close()
	await("router", "/readyz", `\[-\] tunnels: \d inbound`)
	await("up", "/readyz", `\[-\] reachable: `, `\[!\] tunnels b: `)
	await("sam", "/readyz", `\[-\] reachable: `)

	r.kill()
	await("up", "/metrics", `onelease_backend_router_losses_total{router="a"} [1-9]`, `onelease_backend_frontend_up{frontend="a"} 0`)
	await("sam", "/metrics", `onelease_sam_router_losses_total{router="a"} [1-9]`)
}
