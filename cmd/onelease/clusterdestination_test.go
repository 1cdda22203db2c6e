package main

import (
	"context"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

func TestDestinationsOnStockRouters(t *testing.T) {
	switches.SkipUnlessLong(t) // runs a network and a cluster
	t.Parallel()
	d := newDeployment(t)
	testDestinations(t, d.site, d.visitor.DialContext, d.frontends)
}

func TestDestinationsOnOneleaseRouters(t *testing.T) {
	switches.SkipUnlessLong(t) // runs a network and a cluster
	t.Parallel()
	network, s := ct.NewNetwork(t), newSite(t)
	s.join("frontend", "a")
	start(t, "frontend", "--dir", s.nodeDir("a"), "--sam", "127.0.0.1:0", "--router", network.NewRouter().AccessFile(t))
	testDestinations(t, s, ct.Must(network.NewHosting().Open(t.Context(), onelease.Opening{})).Host().DialContext, nil)
}

// testDestinations adds a Destination, replaces the leader, and removes the Destination again. A
// download from the first Destination stays open throughout.
func testDestinations(t *testing.T, s *site, dial func(context.Context, string, string) (net.Conn, error), frontends []string) {
	client := http.Client{Timeout: 4 * time.Minute, Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	awaitPage := func(address, want string) {
		t.Helper()
		ct.Await(t, "a visitor to get the page of "+want, func() bool {
			quick := client
			quick.Timeout = 10 * time.Second
			response, err := quick.Get("http://" + address)
			if err != nil {
				return false
			}
			defer response.Body.Close()
			body, err := io.ReadAll(response.Body)
			if err == nil && string(body) != want {
				t.Fatalf("got page %q, want %q", body, want)
			}
			return err == nil
		})
	}
	command := func(args ...string) runResult { return try(t, "", append(args, s.access("operator")...)...) }
	serve := func(destination string) { // all backends have the same name
		token := do(t, append([]string{"cluster", "invite", "--role", "backend", "--name", "web", "--destination", destination}, s.access("operator")...)...)
		if r := try(t, token, "cluster", "join", "--dir", s.nodeDir(destination)); r.code != 0 {
			t.Fatalf("cluster join = %+v, want success", r)
		}
		start(t, append([]string{"backend", "--dir", s.nodeDir(destination), "--destination", destination, "--builtin", "site", "--set", `site.root="` + page(t, destination) + `"`}, frontends...)...)
	}
	s.add("b2")
	s.add("b3")
	s.join("operator", "operator")
	first, shopKeys := s.members().Destination, keyFile(t)
	shop := ct.Must(i2p.ReadKeyFile(shopKeys)).Destination.Base32()
	serve("default")
	awaitPage(first, "default")
	const size = 2 << 20 // more than the visitor buffers
	request := ct.Must(http.NewRequest(http.MethodGet, "http://"+first+"/large.bin", nil))
	request.Header.Set("Range", "bytes=0-2097151")
	download := ct.Must(client.Do(request)).Body
	defer download.Close()

	if r := command("cluster", "destination", "add", "shop", "--keys", shopKeys); r.code != 0 || !strings.Contains(r.stdout, shop) {
		t.Fatalf("destination add = %+v, want the address", r)
	}
	if r := command("status", "--check"); r.code != exitFailed || !strings.Contains(r.stdout, "[!] destination shop: reachable: ") {
		t.Errorf("status --check without a backend = %+v, want shop reported as unreachable", r)
	}
	if r := try(t, "", "doctor", "--running", "--dir", s.nodeDir("operator")); r.code != exitFailed || !strings.Contains(r.stdout, "cluster shop") {
		t.Errorf("doctor without a backend = %+v, want a failure of shop", r)
	}
	serve("shop")
	awaitPage(shop, "shop")
	ct.Await(t, "both Destinations to pass status --check", func() bool { return command("status", "--check").code == 0 })

	before := decode[statusView](t, command("status", "--destination", "shop", "--json").stdout)
	s.kill(before.Leader)
	ct.Await(t, "a new leader to be elected", func() bool { return command("status").code == 0 })
	s.start(before.Leader)
	ct.Await(t, "shop to be healthy under the new leader", func() bool {
		r := command("status", "--destination", shop, "--json", "--check")
		return r.code == 0 && decode[statusView](t, r.stdout).Term > before.Term
	})
	awaitPage(shop, "shop")
	awaitPage(first, "default")

	do(t, append([]string{"cluster", "destination", "remove", "shop"}, s.access("operator")...)...)
	ct.Await(t, "the backend to notice that its Destination was removed", func() bool { return try(t, "", "status", "--dir", s.nodeDir("shop")).code != 0 })
	for name := range s.running {
		ct.Await(t, name+" to delete the keys", func() bool { return len(ct.Must(os.ReadDir(filepath.Join(s.nodeDir(name), "destinations")))) == 0 })
	}
	if n, err := io.Copy(io.Discard, download); n != size || err != nil {
		t.Errorf("downloaded %d bytes, %v; want %d", n, err, size)
	}
}

func TestDestinationCommands(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	s := newSite(t)
	blogKeys := s.nodeDir("blog.dat")
	refused := func(code int, want string, args ...string) {
		t.Helper()
		fails(t, code, []string{want}, "", append(append([]string{"cluster"}, args...), s.access("b1")...)...)
	}
	names := func() (all []string) {
		for _, d := range decode[destinationsView](t, s.cluster("destination", "list", "--json")) {
			all = append(all, d.Name+"="+d.Address)
		}
		return all
	}
	refused(exitUsage, "either --keys", "destination", "add", "blog")
	refused(exitUsage, "reserved", "destination", "add", "default", "--new-keys", blogKeys)
	refused(exitUsage, "a-z 0-9", "destination", "add", "My Blog", "--new-keys", blogKeys)
	refused(exitFailed, "already serves", "destination", "add", "again", "--keys", s.keys)
	refused(exitFailed, "cannot be removed", "destination", "remove", "default")
	refused(exitFailed, "the cluster serves default", "policy", "set", "--hops", "2", "--destination", "blog")
	refused(exitUsage, "only a backend", "invite", "--role", "frontend", "--name", "f", "--destination", "default")
	if format := s.members().Format; format != 2 {
		t.Errorf("format %d before a Destination was added, want 2", format)
	}
	s.do(encrypted(t, "backup", s.nodeDir("before"))...)

	s.cluster("destination", "add", "blog", "--new-keys", blogKeys)
	s.cluster("destination", "add", "blog", "--keys", blogKeys)
	refused(exitFailed, "already has a Destination named", "destination", "add", "blog", "--new-keys", s.nodeDir("other.dat"))
	refused(exitFailed, "already serves", "destination", "add", "diary", "--keys", blogKeys)
	fails(t, exitFailed, []string{"added after the backup"}, "", append(encrypted(t, "restore", s.nodeDir("before")), s.access("b1")...)...)
	s.cluster("policy", "set", "--hops", "2", "--destination", "blog")
	token := s.cluster("invite", "--role", "backend", "--name", "web", "--destination", "blog")
	try(t, token, "cluster", "join", "--dir", s.nodeDir("web"))
	fails(t, exitUsage, []string{"was invited for Destination blog"}, "", "backend", "--dir", s.nodeDir("web"), "--destination", "default", "--builtin", "echo")
	s.do(encrypted(t, "backup", s.nodeDir("after"))...)

	want := "default=" + s.members().Destination + " blog=" + ct.Must(i2p.ReadKeyFile(blogKeys)).Destination.Base32()
	check := func(when string) {
		t.Helper()
		if got := strings.Join(names(), " "); got != want {
			t.Errorf("%s: got %s, want %s", when, got, want)
		}
		testkit.Until(t, "the balancer has the keys", func() bool { return try(t, "", "status", "--admin", s.admin("b1")).code == 0 })
		for destination, hops := range map[string]float64{"default": 0, "blog": 2} {
			if got := decode[map[string]any](t, s.cluster("policy", "show", "--json", "--destination", destination))["hops"]; got != hops {
				t.Errorf("%s: %s has %v hops, want %v", when, destination, got, hops)
			}
		}
	}
	check("after add")
	s.cluster("destination", "remove", "blog")
	testkit.Until(t, "the keys are deleted", func() bool { return len(ct.Must(os.ReadDir(filepath.Join(s.nodeDir("b1"), "destinations")))) == 0 })
	s.do(encrypted(t, "restore", s.nodeDir("after"))...)
	check("after restore")

	s.kill("b1")
	ct.Check(os.RemoveAll(filepath.Join(s.nodeDir("b1"), "raft")))
	ct.Check(os.RemoveAll(filepath.Join(s.nodeDir("b1"), "destinations")))
	do(t, encrypted(t, "restore", s.nodeDir("after"), "--dir", s.nodeDir("b1"), "--offline")...)
	s.start("b1")
	check("after an offline restore")
}
