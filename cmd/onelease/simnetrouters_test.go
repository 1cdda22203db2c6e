package main

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/netprofile"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestSimnetLatency checks that a site is reachable through simnet's HTTP proxy, and that --latency
// delays the request.
func TestSimnetLatency(t *testing.T) {
	switches.SkipUnlessLong(t) // builds tunnels with latency in real time
	t.Parallel()
	t.Run("latency", func(t *testing.T) { testSimnetDelay(t, 350*time.Millisecond, "--latency", "350ms") })
	t.Run("public profile", func(t *testing.T) { testSimnetDelay(t, netprofile.MinRoundTrip, "--public-profile") })
}

// testSimnetDelay checks that with the given flags a page takes at least latency.
func testSimnetDelay(t *testing.T, latency time.Duration, flags ...string) {
	t.Parallel()
	dir, proxy, keys := testkit.SocketDir(t), testkit.ReserveAddr(t), keyFile(t)
	network, config := filepath.Join(dir, "network.toml"), filepath.Join(dir, "up.toml")
	simnet := start(t, append([]string{"simnet", "--network", network, "--http-proxy", proxy}, flags...)...)
	testkit.Until(t, "simnet has written the network file", func() bool { _, err := os.Stat(network); return err == nil })
	testkit.WriteFile(t, config, fmt.Sprintf("[[own-router]]\nname = 'a'\nnetwork = %q\n", network), 0o644)
	start(t, "up", "--config", config, "--keys", keys, "--dir", filepath.Join(dir, "site"), "--site", page(t, "hello"))

	client := http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{Proxy: http.ProxyURL(&url.URL{Scheme: "http", Host: proxy})}}
	site := "http://" + showKey(t, keys).Address + "/"
	get := func() bool {
		response, err := client.Get(site)
		if err != nil {
			return false
		}
		defer response.Body.Close()
		body, _ := io.ReadAll(response.Body)
		return strings.Contains(string(body), "hello")
	}
	for deadline := time.Now().Add(3 * time.Minute); !get(); time.Sleep(time.Second) {
		if time.Now().After(deadline) {
			t.Fatal("the site was not served through the HTTP proxy within 3 minutes")
		}
	}
	// A busy machine can only increase the time. A router that is in both tunnels shortens the path
	// by one link.
	if start := time.Now(); get() && time.Since(start) < latency {
		t.Errorf("request took %v, want at least %v", time.Since(start), latency)
	}
	simnet.stop()
	if _, err := os.Stat(network); err == nil {
		t.Error("network file exists after exit, want it removed")
	}
}

func TestSimnetBadInput(t *testing.T) {
	t.Parallel()
	existing := secretFile(t, "mine")
	fails(t, exitUsage, []string{"want 0s to 3s"}, "", "simnet", "--network", existing, "--latency", "1m")
	fails(t, exitUsage, []string{"--http-proxy: give one"}, "", "simnet", "--network", existing, "--public-profile")
	fails(t, exitUsage, []string{"--latency"}, "", "simnet", "--network", existing, "--public-profile", "--latency", "1s")
	fails(t, exitFailed, []string{"exists: give another name"}, "", "simnet", "--network", existing)
	if text, _ := os.ReadFile(existing); string(text) != "mine" {
		t.Errorf("simnet --network changed the existing file to %q", text)
	}
	// The directory of a real i2pd must keep its settings and its netDb.
	config := filepath.Join(t.TempDir(), "i2pd.conf")
	testkit.Check(t, os.WriteFile(config, []byte("port = 1"), 0o600))
	fails(t, exitUsage, []string{"was not created by simnet"}, "", "simnet", "--edge", filepath.Dir(config))
	if text, _ := os.ReadFile(config); string(text) != "port = 1" {
		t.Errorf("simnet --edge changed the existing i2pd.conf to %q", text)
	}
}
