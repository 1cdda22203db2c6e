package main

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/linktest"
)

// TestBackendsAboveOwnRouters checks failover between two backends that share the same Onelease
// routers. The standby takes over when the owner is killed, and the owner hands over when it shuts
// down.
func TestBackendsAboveOwnRouters(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), testkit.HangLimit)
	t.Cleanup(cancel)
	network, err := privatenet.Start(ctx, privatenet.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { network.Close() })
	s := newSite(t)
	var routers []string // flags
	for _, name := range []string{"a", "b"} {
		access, _ := linktest.Serve(ctx, t, network, name)
		routers = append(routers, "--router", name+"="+access)
	}
	worker := func(name string) *process {
		b := start(t, append([]string{"backend", "--dir", s.nodeDir(name), "--builtin", "site", "--set", `site.root="` + page(t, name) + `"`}, routers...)...)
		b.awaitLog("backend started")
		t.Cleanup(func() {
			if t.Failed() {
				t.Logf("%s logged\n%s", name, b.log())
			}
		})
		return b
	}
	ready := func(name string) {
		testkit.Until(t, name+" is ready", func() bool { return try(t, "", "status", "--dir", s.nodeDir(name)).code == 0 })
	}
	awaitStatus := func(name, want string) {
		t.Helper()
		testkit.Until(t, name+" reports "+want, func() bool { return strings.Contains(try(t, "", "status", "--dir", s.nodeDir(name)).stdout, want) })
	}
	s.join("backend", "one")
	s.join("backend", "two")
	one := worker("one")
	awaitStatus("one", "backend one, owner of the Destination")
	ready("one")
	two := worker("two")
	awaitStatus("two", "backend two, standing by: one owns the Destination")
	ready("two")
	testkit.Until(t, "the leader reports no problem", func() bool { // the leader learns the health from the next heartbeat
		text := s.do("status")
		return strings.Contains(text, "backend one owns the Destination") && !strings.Contains(text, "[!]")
	})

	config := network.Config("visitor", router.Config{})
	visitor, err := onelease.Start(onelease.Config{
		Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler),
		Routers: []onelease.Router{{Name: "own", Own: &onelease.OwnRouter{Length: 2, Config: config}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { visitor.Close() })
	client := http.Client{Transport: &http.Transport{DialContext: visitor.DialContext, DisableKeepAlives: true}}
	wantPage := func(want string) {
		t.Helper()
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+s.members().Destination, nil)
		if err != nil {
			t.Fatal(err)
		}
		requestedAt := time.Now()
		response, err := client.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if body, err := io.ReadAll(response.Body); err != nil || string(body) != want {
			t.Errorf("page = %q, %v; want %q", body, err, want)
		}
		t.Logf("page of backend %s after %v", want, time.Since(requestedAt))
	}
	wantPage("one")
	awaitStatus("two", "sessions copied: 1")
	one.kill()
	wantPage("two")
	awaitStatus("two", "backend two, owner of the Destination")

	one = worker("one")
	awaitStatus("one", "two owns the Destination; sessions copied: 1")
	two.stop()
	wantPage("one")
	one.stop()
}
