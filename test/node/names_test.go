package node_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/test/switches"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// TestDialHostNames checks that a Node with an embedded router dials names from a hosts file and
// from a subscription.
func TestDialHostNames(t *testing.T) {
	switches.SkipUnlessLong(t) // waits for a publication in real time
	t.Parallel()
	dir := t.TempDir()
	network := ct.Must(privatenet.Start(t.Context(), privatenet.Config{Dir: dir}))
	defer network.Close()
	config := onelease.Config{Dir: t.TempDir(), OwnRouter: true, Network: filepath.Join(dir, "network.toml"), Logger: ct.Quiet}
	ct.Check(network.WriteFile(config.Network))

	server := ct.Must(onelease.Start(config))
	defer server.Close()
	entry := func(name string) string { return fmt.Sprintf("%s=%s\n", name, server.Destination().Base64()) }
	go http.Serve(ct.Must(server.Listen(80)), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, entry("listed.i2p")) }))
	ct.Check(server.Ready(t.Context()))

	hosts := filepath.Join(dir, "hosts.txt")
	ct.Check(os.WriteFile(hosts, []byte(entry("feed.i2p")), 0o600))
	config.Dir, config.Names = t.TempDir(), onelease.Names{Hosts: []string{hosts}, Subscriptions: []string{"http://feed.i2p/hosts.txt"}}
	visitor := ct.Must(onelease.Start(config))
	defer visitor.Close()
	client := http.Client{Timeout: time.Minute, Transport: &http.Transport{DialContext: visitor.DialContext, DisableKeepAlives: true}}
	for _, name := range []string{"feed.i2p", "listed.i2p"} {
		ct.Await(t, name, func() bool {
			response, err := client.Get("http://" + name)
			return err == nil && response.Body.Close() == nil
		})
	}
	visitor.Close()
	if cache, err := os.ReadFile(filepath.Join(config.Dir, "subscribed-hosts.txt")); !strings.Contains(string(cache), entry("listed.i2p")) {
		t.Errorf("subscription cache = %q, %v; want an entry for listed.i2p", cache, err)
	}
}

func TestBadNamesAndNetwork(t *testing.T) {
	stock := []onelease.Router{{Name: "a", Addr: "127.0.0.1:1", Member: true, Publisher: true}}
	missing := filepath.Join(t.TempDir(), "missing")
	for want, config := range map[string]onelease.Config{
		"missing":                    {OwnRouter: true, Network: missing},
		"Network requires OwnRouter": {Routers: stock, Network: missing},
		"hosts file":                 {Routers: stock, Names: onelease.Names{Hosts: []string{missing}}},
		"over I2P only":              {Routers: stock, Names: onelease.Names{Subscriptions: []string{"http://example.com/"}}},
	} {
		config.Dir, config.Logger = t.TempDir(), ct.Quiet
		if _, err := onelease.Start(config); !errors.Is(err, onelease.ErrConfig) || !strings.Contains(err.Error(), want) {
			t.Errorf("Start = %v, want ErrConfig containing %q", err, want)
		}
	}
}
