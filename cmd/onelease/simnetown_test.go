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

	"github.com/onelease/onelease/internal/testkit"
)

// A browser reaches a site through simnet's proxy, and waits for the latency in both directions.
func TestSimnetLatency(t *testing.T) {
	if testing.Short() {
		t.Skip("builds tunnels with latency in real time")
	}
	t.Parallel()
	const latency = 350 * time.Millisecond
	dir, proxy, keys := t.TempDir(), freeAddr(t), keyFile(t)
	network, config := filepath.Join(dir, "network.toml"), filepath.Join(dir, "up.toml")
	simnet := start(t, "simnet", "--network", network, "--http-proxy", proxy, "--latency", latency.String())
	testkit.Until(t, "the network file", func() bool { _, err := os.Stat(network); return err == nil })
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
			t.Fatal("the site was not served")
		}
	}
	// A busy machine only adds to this. A router that is in both tunnels saves a link.
	if start := time.Now(); get() && time.Since(start) < latency {
		t.Errorf("a page took %v", time.Since(start))
	}
	simnet.stop()
	if _, err := os.Stat(network); err == nil {
		t.Error("the network file is left behind")
	}
}

func TestSimnetBadInput(t *testing.T) {
	t.Parallel()
	mine := secretFile(t, "mine")
	fails(t, exitUsage, []string{"want 0s to 3s"}, "", "simnet", "--network", mine, "--latency", "1m")
	fails(t, exitFailed, []string{"exists: give another name"}, "", "simnet", "--network", mine)
	if text, _ := os.ReadFile(mine); string(text) != "mine" {
		t.Errorf("the file was changed to %q", text)
	}
}
