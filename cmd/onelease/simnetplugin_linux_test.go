package main

import (
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// TestSimnetReloadsAPlugin follows a developer through a broken build, a good one, and a second run.
func TestSimnetReloadsAPlugin(t *testing.T) {
	skipDeployments(t)
	dir, proxy := filepath.Join(testkit.SocketDir(t), "site"), testkit.ReserveAddr(t)
	data := filepath.Join(dir, "simnet-services/app/data")
	settings := testkit.TempFile(t, "settings.toml", "root = "+strconv.Quote(data), 0o644)
	app := scriptPlugin(t, "app", writesNote)
	run := func() *process {
		cmd := program(t, "simnet", "--plugin", app, "--settings", settings, "--dir", dir, "--http-proxy", proxy)
		p := &process{t: t}
		cmd.Stdout = p
		p.cmd = startCommand(t, cmd).cmd
		for _, text := range []string{"http://plugin.i2p/", proxy, data} {
			p.awaitLog(text)
		}
		return p
	}
	browser := http.Client{Transport: &http.Transport{Proxy: http.ProxyURL(&url.URL{Scheme: "http", Host: proxy})}}
	awaitPage := func(want string) {
		t.Helper()
		testkit.Until(t, "the page is "+want, func() bool {
			response := testkit.Must(browser.Get("http://plugin.i2p/"))
			defer response.Body.Close()
			page, _ := io.ReadAll(response.Body)
			return string(page) == want
		})
	}

	simnet := run()
	awaitPage("first")
	testkit.Check(t, os.Rename(scriptPlugin(t, "app", "printf lost >index.html; exit 3"), app))
	simnet.awaitLog("Not reloaded: ")
	awaitPage("first")
	testkit.Check(t, os.Rename(scriptPlugin(t, "app", "grep -q second index.html || printf ', second' >>index.html"), app))
	simnet.awaitLog("Reloaded.")
	awaitPage("first, second")
	simnet.stop()

	simnet = run()
	awaitPage("first, second")
	simnet.stop()
}

func TestSimnetPluginBadInput(t *testing.T) {
	t.Parallel()
	missing := filepath.Join(t.TempDir(), "app")
	fails(t, exitUsage, []string{missing}, "", "simnet", "--plugin", missing, "--http-proxy", testkit.ReserveAddr(t))
	fails(t, exitUsage, []string{"--plugin", "--network"}, "", "simnet", "--plugin", missing, "--network", missing)
	fails(t, exitUsage, []string{"--dir requires --plugin"}, "", "simnet", "--network", missing, "--dir", missing)
	fails(t, exitUsage, []string{"KEY=VALUE onelease simnet --env KEY"}, "", "simnet", "--plugin", missing, "--env", "KEY=1")
	fails(t, exitUsage, []string{"variable that is set"}, "", "simnet", "--plugin", missing, "--env", "ONELEASE_UNSET")
}

// TestSimnetRunsAnyPlugin runs one without TLS, as those in other languages are, and visits it through CONNECT.
// It needs /tmp and /dev/shm, so the user's files are elsewhere.
func TestSimnetRunsAnyPlugin(t *testing.T) {
	skipDeployments(t)
	home := testkit.Must(os.MkdirTemp("/var/tmp", "home"))
	t.Cleanup(func() { os.RemoveAll(home) })
	settings := testkit.WriteFile(t, home+"/settings.toml", "root = '/proc/self/cwd'", 0o644)
	app := scriptPlugin(t, "app", `[ -z "$PLUGIN_CLIENT_CERT" ] || exit 1
		rm "$(mktemp -p /tmp)" "$(mktemp -p /dev/shm)" || GREETING='no temporary files'
		{ printf %s "$GREETING"; cat ../../../destination.dat >/dev/null 2>&1 && printf y || printf n; } >index.html`)
	for flag, readsKey := range map[string]bool{"--unconfined": true, "--unconfined=false": false} {
		proxy := testkit.ReserveAddr(t)
		cmd := program(t, "simnet", "--plugin", app, "--settings", settings, "--http-proxy", proxy, "--no-tls", "--env", "GREETING", flag)
		simnet := &process{t: t}
		cmd.Env, cmd.Stdout = append(cmd.Env, "GREETING=hello", "TMPDIR=", "XDG_CACHE_HOME="+home), simnet
		simnet.cmd = startCommand(t, cmd).cmd
		simnet.awaitLog("http://plugin.i2p/")

		conn := testkit.Must(net.Dial("tcp", proxy))
		io.WriteString(conn, "CONNECT plugin.i2p:80 HTTP/1.0\r\n\r\nGET / HTTP/1.0\r\n\r\n")
		response, _ := io.ReadAll(conn)
		conn.Close()
		if want := map[bool]string{true: "helloy", false: "hellon"}[readsKey]; !strings.HasSuffix(string(response), want) {
			t.Errorf("response with %s = %q, want the page %q", flag, response, want)
		}
		simnet.stop()
	}
}
