package node_test

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// TestPrivateNode hosts and visits private sites through the Go API: a Node, its successor, whose keys
// replace the setting, and a Destination with the options of a SAM session.
func TestPrivateNode(t *testing.T) {
	switches.SkipUnlessLong(t) // simulates a network
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // let all timeouts expire
		network, keys := ct.NewNetwork(t), testkit.Keys(t)
		start := func(c onelease.Config) *onelease.Node { return startOn(t, network, c) }
		awaitPage := func(address, key, want string) {
			t.Helper()
			ct.Await(t, "a new visitor to get the page "+want, func() bool {
				visitor := start(onelease.Config{ClientKeys: []string{key}})
				defer visitor.Close()
				page, _ := ct.GetByName(visitor.Host(), address, 30*time.Second)
				return page == want
			})
		}
		old := start(onelease.Config{Keys: keys, Private: "psk", Service: ct.Page("old")})
		testkit.Check(t, old.Ready(t.Context()))
		key := testkit.Must(old.AddClient(onelease.Client{Name: "alice"}))
		awaitPage(old.Address(), key, "old")

		next := start(onelease.Config{Keys: keys.WithPrivacy("psk"), Replaces: old, Service: ct.Page("new")})
		awaitPage(next.Address(), key, "new")
		if names, err := next.Clients(); next.Address() != old.Address() || !slices.Equal(names, []string{"alice"}) {
			t.Errorf("the successor has the address %s and the clients %v, %v; want %s and alice", next.Address(), names, err, old.Address())
		}

		hosted := testkit.Must(network.NewHosting().Open(t.Context(), onelease.Opening{Publish: true, Options: i2p.Mapping{
			"i2cp.leaseSetType": "5", "i2cp.leaseSetAuthType": "2", "i2cp.leaseSetClient.psk.0": "alice:" + key,
		}}))
		go func() { _ = ct.Page("hosted").Serve(t.Context(), hosted.Host()) }() // until the test ends
		awaitPage(hosted.Address(), key, "hosted")
		if network.Lookup(keys.Destination.Hash()) != nil || network.Lookup(hosted.Host().Destination().Hash()) != nil {
			t.Error("the netDB has a plain LeaseSet")
		}
	})
}

func TestPrivateConfigRefused(t *testing.T) {
	own, key := []onelease.Router{{Name: "r", Own: &onelease.OwnRouter{Dial: dialRefused}}}, blind.NewKey().Base64()
	stock := []onelease.Router{{Name: "r", Addr: "127.0.0.1:1", Member: true}}
	offline := offlineKeys(t)
	for want, c := range map[string]onelease.Config{
		"needs Onelease routers":  {Routers: stock, Private: "psk"},
		"ClientKeys need":         {Routers: stock, ClientKeys: []string{key}},
		"the site is public":      {Routers: own, Clients: []onelease.Client{{Name: "alice", Key: key}}},
		"44 characters":           {Routers: own, Private: "psk", Clients: []onelease.Client{{Name: "alice"}}},
		"combined with a Cluster": {Routers: own, Private: "psk", Cluster: &onelease.Cluster{Dir: t.TempDir()}},
		`add private = "psk"`:     {Routers: own, Keys: testkit.Keys(t).WithPrivacy("psk")},
		"--drop private":          {Routers: own, Keys: testkit.Keys(t).WithPrivacy("address")},
		"master key":              {Routers: own, Private: "psk", Keys: offline},
	} {
		c.Dir, c.Service, c.Logger = t.TempDir(), ct.Page("page"), ct.Quiet
		node, err := onelease.Start(c)
		if err == nil {
			node.Close()
		}
		if !errors.Is(err, onelease.ErrConfig) || !strings.Contains(err.Error(), want) {
			t.Errorf("Start = %v, want an ErrConfig with %q", err, want)
		}
	}
}

// TestPrivacyOutlivesTheDirectory checks that a private site's keys or its Config must say that it is private.
func TestPrivacyOutlivesTheDirectory(t *testing.T) {
	start := func(c onelease.Config) error {
		c.Routers = []onelease.Router{{Name: "r", Own: &onelease.OwnRouter{Dial: dialRefused}}}
		c.Logger = ct.Quiet
		node, err := onelease.Start(c)
		if err != nil {
			return err
		}
		return node.Close()
	}
	wantRefusal := func(what string, c onelease.Config) {
		t.Helper()
		if err := start(c); !errors.Is(err, onelease.ErrConfig) || !strings.Contains(err.Error(), "Config.Private") {
			t.Errorf("Start with %s = %v, want an ErrConfig that names Config.Private", what, err)
		}
	}

	dir := t.TempDir()
	testkit.Check(t, start(onelease.Config{Dir: dir, Private: "psk"}))
	testkit.Check(t, start(onelease.Config{Dir: dir}))
	generated := testkit.Must(i2p.ReadKeyFile(filepath.Join(dir, onelease.KeysFile)))
	wantRefusal("the keys of a lost directory", onelease.Config{Dir: t.TempDir(), Keys: generated})
	testkit.Check(t, start(onelease.Config{Dir: t.TempDir(), Keys: generated, Private: "psk"}))
	testkit.Check(t, start(onelease.Config{Dir: t.TempDir(), Keys: generated.WithPrivacy("")}))

	supplied := onelease.Config{Dir: t.TempDir(), Keys: testkit.Keys(t), Private: "psk"}
	testkit.Check(t, start(supplied))
	supplied.Private = ""
	wantRefusal("supplied keys and no setting", supplied)
}

// TestRevocationReachesTheReplacedNode revokes a client at the successor, while the client visits the predecessor.
func TestRevocationReachesTheReplacedNode(t *testing.T) {
	switches.SkipUnlessLong(t) // simulates a network
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // let all timeouts expire
		network, keys := ct.NewNetwork(t), testkit.Keys(t)
		old := startOn(t, network, onelease.Config{Keys: keys, Private: "psk", Service: ct.Page("old")})
		visitors := map[string]*onelease.Node{}
		for _, name := range []string{"alice", "bob"} {
			key := testkit.Must(old.AddClient(onelease.Client{Name: name}))
			visitors[name] = startOn(t, network, onelease.Config{ClientKeys: []string{key}})
		}
		get := func(name string) string {
			page, _ := ct.GetByName(visitors[name].Host(), old.Address(), 15*time.Second)
			return page
		}
		ct.Await(t, "both clients to get a page", func() bool { return get("alice") == "old" && get("bob") == "old" })

		next := startOn(t, network, onelease.Config{Keys: keys, Private: "psk", Replaces: old, Service: ct.Page("new")})
		testkit.Check(t, next.Ready(t.Context()))
		testkit.Check(t, next.RevokeClient("bob"))
		for start := time.Now(); time.Since(start) < 11*time.Minute; time.Sleep(10 * time.Second) {
			get("alice")
			get("bob")
		}

		if alice, bob := get("alice"), get("bob"); alice != "new" || bob != "" {
			t.Errorf("pages after eleven minutes = %q for the client and %q for the revoked one, want new and none", alice, bob)
		}
	})
}

func startOn(t *testing.T, network *ct.Network, c onelease.Config) *onelease.Node {
	c.Dir = t.TempDir()
	c.Logger = ct.Quiet
	c.Routers = []onelease.Router{{Name: "r", Own: &onelease.OwnRouter{Dial: network.NewRouter().Dial}}}
	node := testkit.Must(onelease.Start(c))
	t.Cleanup(func() { node.Close() })
	return node
}
