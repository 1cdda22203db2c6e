package node_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/internal/testkit/linktest"
)

// TestReplaced has a second node take the Destination over on other routers, while visitors that
// publish nothing download, and others read a page for half a minute to three before they load
// another. None waits, and no download breaks.
func TestReplaced(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	profiles := []simnet.Profile{simnet.I2PD245, simnet.JavaI2P}
	if soak() { // TestOnlyRouterReplaced always has it
		profiles = append(profiles, simnet.I2PD258)
	}
	for _, profile := range profiles {
		t.Run(profile.Name, func(t *testing.T) {
			inWorld(t, simnet.Config{Seed: 1}, profile, func(w *world) { w.replace(3*time.Second, w.configWith(nil, false).Routers, memberA, memberB) })
		})
	}
}

// TestOnlyRouterReplaced is TestReplaced for a site on one stock router, which goes on to publish. So
// visitors that come back when their LeaseSet is about to end hold one that is newer than the old
// node's, and wait until it has made another.
func TestOnlyRouterReplaced(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	profiles := []simnet.Profile{simnet.I2PD258}
	if soak() { // TestReplaced always has it
		profiles = append(profiles, simnet.I2PD245)
	}
	for _, profile := range profiles {
		t.Run(profile.Name, func(t *testing.T) {
			inWorld(t, simnet.Config{Seed: 1}, profile, func(w *world) {
				only := w.configWith(nil, false).Routers[:1]
				only[0].Publisher = true
				w.replace(45*time.Second, only, memberA)
			})
		})
	}
}

// replace has each new stream wait for most at most.
func (w *world) replace(most time.Duration, routers []onelease.Router, members ...string) {
	s := &streamRuns{w: w}
	before := w.config()
	before.Routers, before.Service = routers, s.on("old")
	defer w.start(before)()
	w.untilPublished(members...)
	old := w.node

	w.addStreamRemotes(20, w.profile, false)
	for i, remote := range w.remotes {
		loads, reads := visitorStagger*time.Duration(i), 30*time.Second+8*time.Second*time.Duration(i)
		if i%5 == 0 {
			s.add(remote, i%10 == 0, loads, 1500, 200*time.Millisecond) // five minutes
			continue
		}
		s.add(remote, false, loads, 10, 0)
		s.add(remote, false, loads+reads, 40, 0)
	}
	time.Sleep(visitorStagger * time.Duration(len(w.remotes)))
	s.untilServed(slices.DeleteFunc(s.all(), func(r *streamRun) bool { return r.chunks != 1500 }))

	last := w.leaseSet()
	defer w.start(w.successor(old, s.on("new")))()
	w.untilPublished("d", "e")
	taken := time.Now()
	if ls := w.leaseSet(); string(ls.Keys[0].Key) == string(last.Keys[0].Key) || !ls.Published.After(last.Published) {
		w.t.Errorf("published %v after %v, with the same key or an older date", ls.Published, last.Published)
	}

	s.finish(8 * time.Minute)
	served := map[string]int{}
	for _, r := range s.all() {
		if r.startTime().After(taken) {
			served[r.server()]++
		}
		if waited, ok := r.waited(); !ok || waited > most || r.stall(time.Time{}) > 3*time.Second {
			w.t.Errorf("stream %d of %d chunks waited for %v, and stood still for %v; it went to the %s node, %v after the change",
				r.number, r.chunks, waited, r.stall(time.Time{}), r.server(), r.startTime().Sub(taken))
		}
	}
	w.t.Logf("streams begun after the change: %v", served)
	// All have been away for longer than a LeaseSet of the old node lives.
	time.Sleep(3 * time.Minute)
	count := len(s.all())
	for i, remote := range w.remotes {
		s.add(remote, false, visitorStagger*time.Duration(i), 10, 0)
	}
	s.finish(3 * time.Minute)
	for _, r := range s.all()[count:] {
		if waited, _ := r.waited(); r.server() != "new" || waited > 3*time.Second {
			w.t.Errorf("a visitor that comes back later waits for %v, for the %s node", waited, r.server())
		}
	}
}

// successor is the configuration of a node on other routers.
func (w *world) successor(replaces onelease.Predecessor, service backend.Service) onelease.Config {
	cfg := w.config()
	cfg.Replaces, cfg.Service = replaces, service
	for i, name := range []string{"d", "e", "publisher-2"} {
		cfg.Routers[i].Name, cfg.Routers[i].DontPublish = name, quirkOf(w.profile)
		cfg.Routers[i].Dial = w.network.NewRouter(simnet.RouterConfig{Name: name, Profile: w.profile}).DialI2CP
	}
	return cfg
}

// TestSuccessorLost: the second node is lost, and the first one publishes again after a restart.
func TestSuccessorLost(t *testing.T) {
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD258, func(w *world) {
		s := &streamRuns{w: w}
		cfg := w.configWith(nil, false)
		cfg.Service = s.on("first")
		stopFirst := w.start(cfg)
		w.untilPublished(memberA, memberB)
		stopSecond := w.start(w.successor(w.node, s.on("second")))
		w.untilPublished("d", "e")
		last := w.leaseSet().Published
		stopSecond()
		stopFirst()
		defer w.start(cfg)()
		w.untilPublished(memberA, memberB)
		if again := w.leaseSet().Published; !again.After(last) {
			t.Errorf("published %v after %v", again, last)
		}
		w.addStreamRemotes(1, w.profile, false)
		s.add(w.remotes[0], false, 0, 10, 0)
		s.finish(time.Minute)
		if r := s.all()[0]; r.server() != "first" {
			t.Errorf("a newcomer is served by %q", r.server())
		}
	})
}

// TestOwnRoutersReplaced is the same above a router of Onelease, which both nodes use: a download goes
// on, the visitor of the old node stays there, and a newcomer goes to the new one.
func TestOwnRoutersReplaced(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	network, err := privatenet.Start(ctx, privatenet.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { network.Close() }) // after the programs on it
	keys, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	program := func(name string) onelease.Config {
		return onelease.Config{
			Dir:     filepath.Join(dir, name),
			Routers: []onelease.Router{{Name: "own", Own: &onelease.OwnRouter{Length: 2, Config: network.Config(name, router.Config{})}}},
		}
	}
	const size = 1 << 20
	taken := make(chan struct{})
	_, shared := linktest.Serve(ctx, t, network, "shared")
	site := func(name string, replaces onelease.Predecessor) *onelease.Node {
		cfg := onelease.Config{Dir: filepath.Join(dir, name), Keys: keys, Replaces: replaces,
			Routers: []onelease.Router{{Name: "own", Own: &onelease.OwnRouter{Length: 2, Dial: shared.Dial}}}}
		cfg.Service = backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprint(w, name)
			if r.URL.Path == "/large" {
				w.(http.Flusher).Flush()
				<-taken
				fmt.Fprint(w, strings.Repeat("x", size))
			}
		}))
		node, stop := startProgram(t, cfg)
		t.Cleanup(stop)
		if err := node.Ready(ctx); err != nil {
			t.Fatal(err)
		}
		return node
	}
	visitor := func(name string) func(path string) io.ReadCloser {
		node, stop := startProgram(t, program(name))
		t.Cleanup(stop)
		client := http.Client{Transport: &http.Transport{DialContext: node.DialContext, DisableKeepAlives: true}}
		return func(path string) io.ReadCloser {
			request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+keys.Destination.Base32()+path, nil)
			if err != nil {
				t.Fatal(err)
			}
			response, err := client.Do(request)
			if err != nil {
				t.Fatal(err)
			}
			return response.Body
		}
	}
	read := func(body io.ReadCloser) string {
		defer body.Close()
		text, err := io.ReadAll(body)
		if err != nil {
			t.Error(err)
		}
		return string(text)
	}

	old := site("old", nil)
	first := visitor("visitor-1")
	download := first("/large")
	began := time.Now()
	next := site("new", old)
	t.Logf("taken over after %v", time.Since(began))
	close(taken)
	if publishes, _ := old.Publishes(ctx); publishes {
		t.Error("the old node says that it publishes")
	}
	if was, is := old.OwnRouters().LeaseSet, next.OwnRouters().LeaseSet; !was.Published.After(is.Published) {
		t.Errorf("the old node's visitors have a LeaseSet of %v, and the new one has published one of %v", was.Published, is.Published)
	}
	if got := read(download); got != "old"+strings.Repeat("x", size) {
		t.Errorf("%d bytes of the download came", len(got))
	}
	if got := read(first("/")); got != "old" {
		t.Errorf("a visitor of the old node gets the page %q", got)
	}
	if got := read(visitor("visitor-2")("/")); got != "new" {
		t.Errorf("a newcomer gets the page %q", got)
	}
}
