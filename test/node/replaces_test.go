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
	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router"
	"github.com/onelease/onelease/i2p/router/privatenet"
	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/linktest"
)

// TestReplaced makes a second node take over the Destination on other routers. Meanwhile some
// unpublished visitors download, and others read a page for 30 s to 3 min before they load another.
// It checks that no visitor waits and no download breaks.
func TestReplaced(t *testing.T) {
	switches.SkipUnlessLong(t)
	profiles := []simnet.Profile{simnet.I2PD245, simnet.JavaI2P}
	if soak() { // TestOnlyRouterReplaced always covers this profile
		profiles = append(profiles, simnet.I2PD258)
	}
	for _, profile := range profiles {
		t.Run(profile.Name, func(t *testing.T) {
			inWorld(t, simnet.Config{Seed: 1}, profile, func(w *testNetwork) { w.replace(3*time.Second, w.configWith(nil, false).Routers, memberA, memberB) })
		})
	}
}

// TestOnlyRouterReplaced is like TestReplaced for a site on one stock router, which keeps
// publishing. Visitors that return just before their LeaseSet expires therefore hold one that is
// newer than the old node's, and wait until the old node issues another.
func TestOnlyRouterReplaced(t *testing.T) {
	switches.SkipUnlessLong(t)
	profiles := []simnet.Profile{simnet.I2PD258}
	if soak() { // TestReplaced always covers this profile
		profiles = append(profiles, simnet.I2PD245)
	}
	for _, profile := range profiles {
		t.Run(profile.Name, func(t *testing.T) {
			inWorld(t, simnet.Config{Seed: 1}, profile, func(w *testNetwork) {
				only := w.configWith(nil, false).Routers[:1]
				only[0].Publisher = true
				w.replace(45*time.Second, only, memberA)
			})
		})
	}
}

// replace replaces a node and checks that no new stream waits longer than maxWait.
func (w *testNetwork) replace(maxWait time.Duration, routers []onelease.Router, members ...string) {
	s := &streamRuns{w: w}
	before := w.config()
	before.Routers, before.Service = routers, s.serviceFor("old")
	defer w.start(before)()
	w.untilPublished(members...)
	old := w.node

	w.addStreamRemotes(20, w.profile, false)
	for i, remote := range w.remotes {
		loadDelay, readTime := visitorStagger*time.Duration(i), 30*time.Second+8*time.Second*time.Duration(i)
		if i%5 == 0 {
			s.add(remote, i%10 == 0, loadDelay, 1500, 200*time.Millisecond) // five minutes
			continue
		}
		s.add(remote, false, loadDelay, 10, 0)
		s.add(remote, false, loadDelay+readTime, 40, 0)
	}
	time.Sleep(visitorStagger * time.Duration(len(w.remotes)))
	s.untilServed(slices.DeleteFunc(s.all(), func(r *streamRun) bool { return r.chunks != 1500 }))

	last := w.leaseSet()
	defer w.start(w.successorConfig(old, s.serviceFor("new")))()
	w.untilPublished("d", "e")
	takeover := time.Now()
	if ls := w.leaseSet(); string(ls.Keys[0].Key) == string(last.Keys[0].Key) || !ls.Published.After(last.Published) {
		w.t.Errorf("successor's LeaseSet is dated %v, want a new key and a date after %v", ls.Published, last.Published)
	}

	s.finish(8 * time.Minute)
	served := map[string]int{}
	for _, r := range s.all() {
		if r.startTime().After(takeover) {
			served[r.server()]++
		}
		if waited, ok := r.timeToFirstData(); !ok || waited > maxWait || r.longestStall(time.Time{}) > 3*time.Second {
			w.t.Errorf("stream %d of %d chunks waited %v and stalled for %v, want a prompt reply; it went to the %s node %v after the takeover",
				r.number, r.chunks, waited, r.longestStall(time.Time{}), r.server(), r.startTime().Sub(takeover))
		}
	}
	w.t.Logf("streams started after the takeover: %v", served)
	// Let all visitors idle for longer than the lifetime of the old node's LeaseSets.
	time.Sleep(3 * time.Minute)
	count := len(s.all())
	for i, remote := range w.remotes {
		s.add(remote, false, visitorStagger*time.Duration(i), 10, 0)
	}
	s.finish(3 * time.Minute)
	for _, r := range s.all()[count:] {
		if waited, _ := r.timeToFirstData(); r.server() != "new" || waited > 3*time.Second {
			w.t.Errorf("returning visitor waited %v for the %s node, want the new node within 3s", waited, r.server())
		}
	}
}

// successorConfig returns the configuration of a node on other routers that replaces the given one.
func (w *testNetwork) successorConfig(replaces onelease.Predecessor, service backend.Service) onelease.Config {
	cfg := w.config()
	cfg.Replaces, cfg.Service = replaces, service
	for i, name := range []string{"d", "e", "publisher-2"} {
		cfg.Routers[i].Name, cfg.Routers[i].DontPublish = name, quirkOf(w.profile)
		cfg.Routers[i].Dial = w.network.NewRouter(simnet.RouterConfig{Name: name, Profile: w.profile}).DialI2CP
	}
	return cfg
}

// TestSuccessorLost checks that if the successor is lost, the first node publishes again after a
// restart.
func TestSuccessorLost(t *testing.T) {
	inWorld(t, simnet.Config{Seed: 1}, simnet.I2PD258, func(w *testNetwork) {
		s := &streamRuns{w: w}
		cfg := w.configWith(nil, false)
		cfg.Service = s.serviceFor("first")
		stopFirst := w.start(cfg)
		w.untilPublished(memberA, memberB)
		stopSecond := w.start(w.successorConfig(w.node, s.serviceFor("second")))
		w.untilPublished("d", "e")
		last := w.leaseSet().Published
		stopSecond()
		stopFirst()
		defer w.start(cfg)()
		w.untilPublished(memberA, memberB)
		if again := w.leaseSet().Published; !again.After(last) {
			t.Errorf("LeaseSet after restart is dated %v, want later than %v", again, last)
		}
		w.addStreamRemotes(1, w.profile, false)
		s.add(w.remotes[0], false, 0, 10, 0)
		s.finish(time.Minute)
		if r := s.all()[0]; r.server() != "first" {
			t.Errorf("new visitor served by %q, want first", r.server())
		}
	})
}

// TestOwnRoutersReplaced is like TestReplaced on a Onelease router that both nodes share. It checks
// that a download continues, that the old node's visitor stays with it, and that a new visitor
// reaches the new node.
func TestOwnRoutersReplaced(t *testing.T) {
	switches.SkipUnlessLong(t)
	ctx, cancel := context.WithTimeout(t.Context(), testkit.HangLimit)
	defer cancel()
	network, err := privatenet.Start(ctx, privatenet.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { network.Close() }) // runs after the programs on it have stopped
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
	takenOver := make(chan struct{})
	_, shared := linktest.Serve(ctx, t, network, "shared")
	site := func(name string, replaces onelease.Predecessor) *onelease.Node {
		cfg := onelease.Config{Dir: filepath.Join(dir, name), Keys: keys, Replaces: replaces,
			Routers: []onelease.Router{{Name: "own", Own: &onelease.OwnRouter{Length: 2, Dial: shared.Dial}}}}
		cfg.Service = backend.HTTP(80, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprint(w, name)
			if r.URL.Path == "/large" {
				w.(http.Flusher).Flush()
				<-takenOver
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
	t.Logf("takeover took %v", time.Since(began))
	close(takenOver)
	if publishes, _ := old.Publishes(ctx); publishes {
		t.Error("old node's Publishes = true, want false")
	}
	if oldSet, newSet := assembly.SiteOf(old).Status().Own.LeaseSet, assembly.SiteOf(next).Status().Own.LeaseSet; !oldSet.Published.After(newSet.Published) {
		t.Errorf("old node's LeaseSet is dated %v, want later than the new node's %v", oldSet.Published, newSet.Published)
	}
	if got := read(download); got != "old"+strings.Repeat("x", size) {
		t.Errorf("download has %d bytes, want %d from the old node", len(got), len("old")+size)
	}
	if got := read(first("/")); got != "old" {
		t.Errorf("page for the old node's visitor = %q, want old", got)
	}
	if got := read(visitor("visitor-2")("/")); got != "new" {
		t.Errorf("page for a new visitor = %q, want new", got)
	}
}
