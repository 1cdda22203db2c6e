package main

import (
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/switches"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
)

// TestProposal140 checks that a cluster started from the command line sends every message of
// proposal 140. It uses one router through an access file and one embedded router.
func TestProposal140(t *testing.T) {
	switches.SkipUnlessLong(t) // runs a network and a cluster
	t.Parallel()
	network, file := ct.NewLoopbackNetwork(t)
	r, s := network.NewRouter(), newSite(t)
	do(t, append([]string{"cluster", "policy", "set", "--select-hops", "--leases", "4"}, s.access("b1")...)...)
	s.join("frontend", "a")
	s.join("frontend", "b")
	s.join("backend", "web")
	a := start(t, "frontend", "--dir", s.nodeDir("a"), "--sam", "127.0.0.1:0", "--router", r.AccessFile(t))
	start(t, "backend", "--dir", s.nodeDir("web"), "--builtin", "site", "--set", `site.root="`+page(t, "hello")+`"`)
	ct.Await(t, "the backend to be ready", func() bool { return try(t, "", "status", "--dir", s.nodeDir("web")).code == 0 })
	visitor, dest := ct.Must(network.NewHosting().Open(t.Context(), onelease.Opening{})), ct.Must(i2p.ReadKeyFile(s.keys)).Destination
	visit := func() {
		t.Helper()
		if got, err := ct.Get(visitor.Host(), dest, time.Minute); got != "hello" || err != nil {
			t.Fatalf("page = %q, %v; want hello", got, err)
		}
	}
	visit()
	for _, message := range []string{
		"Create Session", "Session Status", "Get Fast Tier", "Peer List", "Create Tunnel", "Tunnel Status",
		"Get Tunnel Pool", "Tunnel List", "Publish LeaseSet", "Send Packet", "Send Status", "Packet Received",
	} {
		ct.Await(t, "the router to see "+message, func() bool { return r.Seen(message) })
	}

	start(t, "frontend", "--dir", s.nodeDir("b"), "--sam", "127.0.0.1:0", "--router", "own", "--network", file)
	ct.Await(t, "the drain of router a to be accepted", func() bool { return try(t, "", "drain", "a", "--dir", s.nodeDir("b1")).code == 0 })
	waiting := start(t, "drain", "a", "--dir", s.nodeDir("b1"), "--wait", "--fast")
	waiting.awaitLog("A fast drain shows in the LeaseSet")
	waiting.awaitLog("a is draining: idle visitors may use its leases for another ")
	a.stop()
	if err := waitOrKill(waiting.cmd); err != nil {
		t.Errorf("drain --wait after the frontend stopped: %v, want success; log:\n%s", err, waiting.log())
	}
	s.cluster("remove", "a", "--role", "frontend")
	visit()
}

func TestFrontendSettingsOfAnotherKind(t *testing.T) {
	t.Parallel()
	for flags, want := range map[string]string{
		"--router a.access":                                 "--sam is not set",
		"--router a.access --sam 0.0.0.0:7670":              "--advertise",
		"--router a.access --sam 127.0.0.1:1 --refuge":      "--refuge does not apply",
		"--router a.access --sam 127.0.0.1:1 --bandwidth 9": "--bandwidth does not apply",
		"--router a.access --sam 127.0.0.1:1 --ssu2 off":    "--ssu2 does not apply",
		"--advertise 10.0.0.1:7670":                         "--sam is not set",
	} {
		fails(t, 2, []string{want}, "", append([]string{"frontend", "--dir", t.TempDir()}, strings.Fields(flags)...)...)
	}
}
