package serviceset

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/trial"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/samport"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/i2pd/samclient"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// A testSite is a running Set with a visitor.
type testSite struct {
	t       *testing.T
	keys    *i2p.Keys
	set     *Set
	browser http.Client
	// server returns the path of the notes server.
	server func() string
	// address is Config.SiteAddress.
	address func() string
}

func newTestSite(t *testing.T) *testSite {
	switches.SkipUnlessLong(t) // starts plugins
	t.Parallel()
	server := sync.OnceValue(func() string { return programs.Build(t, "test/notesserver") })
	return &testSite{t: t, keys: testkit.Keys(t), server: server}
}

func (s *testSite) start(services ...Service) {
	network := embedded.Start(embedded.Config{Members: 1})
	s.t.Cleanup(network.Close)
	log := slog.New(slog.DiscardHandler)
	s.set = testkit.Must(New(Config{Services: services, Dir: s.t.TempDir(), SiteAddress: s.address, DrainLimit: backend.Duration(5 * time.Second), Logger: log}))
	s.t.Cleanup(s.set.Close)
	s.set.probation = 300 * time.Millisecond
	s.set.SetSurroundings(samport.Surroundings{
		Address: s.keys.Destination.Base32, IsSite: func(i2p.Hash) bool { return false }, Routers: func() []onelease.Router { return nil },
	})
	node := testkit.Must(onelease.Start(onelease.Config{Keys: s.keys, Routers: network.Routers(), Service: s.set, Logger: log}))
	s.t.Cleanup(func() { node.Close() })
	s.browser = http.Client{Transport: &http.Transport{DialContext: network.Remote().DialContext, DisableKeepAlives: true}, Timeout: time.Minute}
}

// page returns the body that a visitor gets from a port, or its status or error.
func (s *testSite) page(port int) string {
	response, err := s.browser.Get(fmt.Sprintf("http://%s:%d/", s.keys.Destination.Base32(), port))
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return fmt.Sprint(response.StatusCode, err)
	}
	return string(body)
}

func (s *testSite) await(port int, want string) {
	s.t.Helper()
	testkit.Until(s.t, "the page "+want, func() bool { return s.page(port) == want })
}

func (s *testSite) expect(when string, port int, want string) {
	s.t.Helper()
	if got := s.page(port); got != want {
		s.t.Errorf("page on port %d %s = %q, want %q", port, when, got, want)
	}
}

// browse fails the test if a visitor gets any other page before stop is called.
func (s *testSite) browse(allowed ...string) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var visits sync.WaitGroup
	visits.Go(func() {
		for retry.Sleep(ctx, 10*time.Millisecond) {
			if got := s.page(80); !slices.Contains(allowed, got) {
				s.t.Errorf("a visitor got %q, want one of %q", got, allowed)
			}
		}
	})
	return func() {
		cancel()
		visits.Wait()
	}
}

// prepare returns the Change to the given services, or why it was refused.
func (s *testSite) prepare(terms Terms, next ...Service) (*Change, error) {
	c, err := s.set.Plan(next, terms)
	if err != nil {
		return nil, err
	}
	if err := c.Prepare(s.t.Context()); err != nil {
		return nil, c.Abort(err)
	}
	return c, nil
}

func (s *testSite) mustPrepare(next ...Service) *Change {
	s.t.Helper()
	c, err := s.prepare(Terms{Strict: true}, next...)
	testkit.Check(s.t, err)
	return c
}

var kinds = []string{"site", "proxy", "plugin", "sam", "command"}

// service returns a service whose home page has the given text, or is missing if that is empty.
func (s *testSite) service(kind, name string, port int64, text string) Service {
	root := s.t.TempDir()
	if text != "" {
		testkit.WriteFile(s.t, filepath.Join(root, "index.html"), text, 0o644)
	}
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if text == "" {
			w.WriteHeader(http.StatusInternalServerError)
		}
		io.WriteString(w, text)
	})

	switch kind {
	case "site":
		return Service{Name: name, Builtin: kind, Settings: tomlconf.Table{"root": root, "port": port}}
	case "plugin":
		testkit.Check(s.t, os.Chmod(root, 0o555)) // otherwise it is data, and visitors wait for the verdict
		s.t.Cleanup(func() { os.Chmod(root, 0o755) })
		return Service{Name: name, Path: programs.Build(s.t, "plugins/site/cmd/site"), Settings: tomlconf.Table{"root": root, "port": port}}
	case "command":
		return Service{Name: name, Command: []string{s.server()}, Files: root, Settings: tomlconf.Table{"port": port}}
	case "proxy":
		target := httptest.NewServer(handler)
		s.t.Cleanup(target.Close)
		return Service{Name: name, Builtin: kind, Settings: tomlconf.Table{"target": target.URL, "port": port}}
	}
	address := s.runProgram(handler)
	return Service{Name: name, Builtin: kind, Settings: tomlconf.Table{"listen": address, "udp": samport.NoUDP}}
}

// runProgram runs a SAM program that keeps connecting to the address that it returns. It listens on port 0.
func (s *testSite) runProgram(handler http.Handler) (address string) {
	address = testkit.ReserveAddr(s.t)

	var program sync.WaitGroup
	s.t.Cleanup(program.Wait)
	program.Go(func() {
		for ctx := s.t.Context(); retry.Sleep(ctx, 20*time.Millisecond); {
			session, err := samclient.OpenStreams(ctx, address, samclient.Options{PrivateKey: i2p.Base64.EncodeToString(s.keys.Bytes())})
			if err != nil {
				continue
			}
			if streams, err := session.Listen(ctx); err == nil {
				go http.Serve(streams, handler)
				// A lookup fails once the bridge has closed.
				for retry.Sleep(ctx, 20*time.Millisecond) && session.Lookup(ctx, "ME") == nil {
				}
				streams.Close()
			}
			session.Close()
		}
	})
	return address
}

// TestAnyServiceReplacesAnyOther hands the home page over, takes it back, and hands it over for good.
func TestAnyServiceReplacesAnyOther(t *testing.T) {
	for i, from := range kinds {
		for j, to := range kinds {
			if from == "sam" && to == "sam" { // see TestSecondBridgeNeedsRestart
				continue
			}
			t.Run(from+" by "+to, func(t *testing.T) {
				s := newTestSite(t)
				// The ports are equal, or one of them is 0.
				s.start(s.service(from, "old", int64(i%2*80), "old"))
				s.await(80, "old")
				defer s.browse("old", "new")()

				c := s.mustPrepare(s.service(to, "new", int64(j/2%2*80), "new"))
				s.expect("on trial", 80, "new")
				_ = c.Abort(io.EOF)
				s.expect("after the abort", 80, "old")

				testkit.Check(t, s.mustPrepare(s.service(to, "newer", int64(j%2*80), "new")).Commit())
				s.expect("after the commit", 80, "new")
				if status := s.set.Status(); len(status) != 1 || status[0].Name != "newer" {
					t.Errorf("status = %+v, want only the last service", status)
				}
			})
		}
	}
}

func TestBrokenHomePageIsRefused(t *testing.T) {
	for _, kind := range kinds {
		for _, name := range []string{"web", "other"} { // the same name changes it in place, if it can
			t.Run(kind+"/"+name, func(t *testing.T) {
				s := newTestSite(t)
				s.start(s.service(strings.Replace(kind, "sam", "site", 1), "web", 0, "old"))
				s.await(80, "old")

				broken := s.service(kind, name, 0, "")
				stop := func() {}
				if showsBeforeTrial := kind == "sam" || (kind == "plugin" && name == "web"); !showsBeforeTrial {
					stop = s.browse("old")
				}
				_, err := s.prepare(Terms{Strict: true}, broken)
				stop()
				if !errors.Is(err, trial.ErrPages) {
					t.Fatalf("change to a broken page: error = %v, want %v", err, trial.ErrPages)
				}
				s.expect("after the refusal", 80, "old")

				c, err := s.prepare(Terms{Strict: true, MayLosePages: true}, s.service(strings.Replace(kind, "sam", "proxy", 1), name, 0, ""))
				testkit.Check(t, err)
				testkit.Check(t, c.Commit())
				if s.page(80) == "old" {
					t.Error("the old page is served after its loss was accepted")
				}

				// A page that failed before is no reason to refuse.
				testkit.Check(t, s.mustPrepare(s.service("proxy", "last", 0, "")).Commit())
			})
		}
	}
}

func TestHomePageNeedsAService(t *testing.T) {
	s := newTestSite(t)
	s.start(s.service("site", "web", 80, "home"))
	s.await(80, "home")
	moved := s.service("site", "web", 8080, "home")
	if _, err := s.prepare(Terms{Strict: true}, moved); !errors.Is(err, trial.ErrPages) {
		t.Errorf("revision with a mistyped port: error = %v, want %v", err, trial.ErrPages)
	}
	s.expect("after the refusal", 80, "home")
	testkit.Check(t, s.set.Reload(t.Context(), []Service{moved}, func() error { return nil }))
	s.expect("after a reload", 8080, "home")
}

func TestAccessListHidesNoBrokenTarget(t *testing.T) {
	s := newTestSite(t)
	guarded := func(text string) Service {
		service := s.service("proxy", "web", 80, text)
		service.Settings["allow"] = []any{testkit.Keys(t).Destination.Base32()}
		return service
	}
	s.start(s.service("proxy", "web", 80, "open"))
	s.await(80, "open")
	testkit.Check(t, s.mustPrepare(guarded("closed")).Commit())
	if _, err := s.prepare(Terms{Strict: true}, guarded("")); !errors.Is(err, trial.ErrPages) {
		t.Errorf("broken target behind a list: error = %v, want %v", err, trial.ErrPages)
	}
}

// TestStartingPluginKeepsItsVisitors has a service on port 0, which is there before the plugin has opened its port.
func TestStartingPluginKeepsItsVisitors(t *testing.T) {
	s := newTestSite(t)
	slow := s.service("plugin", "slow", 81, "plugin")
	script := fmt.Sprintf("#!/bin/sh\nsleep 2\nexec %q\n", slow.Path)
	slow.Path = testkit.WriteFile(t, filepath.Join(t.TempDir(), "slow"), script, 0o755)
	s.start(s.service("site", "rest", 0, "rest"), slow)
	testkit.Until(t, "the plugin's page", func() bool {
		page := s.page(81)
		if page == "rest" {
			t.Fatal("the service on port 0 has served the plugin's port")
		}
		return page == "plugin"
	})
	s.expect("after the start", 82, "rest")
}

// TestWaitForPluginsIsLimited has a plugin that never opens a port.
func TestWaitForPluginsIsLimited(t *testing.T) {
	s := newTestSite(t)
	hung := Service{Name: "hung", Path: testkit.WriteFile(t, filepath.Join(t.TempDir(), "hung"), "#!/bin/sh\nexec sleep 3600\n", 0o755)}
	hung.StartLimit = backend.Duration(time.Hour)
	s.start(s.service("site", "rest", 0, "rest"), hung)
	s.await(80, "rest")
}

// TestPluginsSwapPorts changes two plugins that stay, and whose versions share their holds.
func TestPluginsSwapPorts(t *testing.T) {
	s := newTestSite(t)
	s.start(s.service("plugin", "a", 81, "a"), s.service("plugin", "b", 82, "b"))
	s.await(81, "a")
	s.await(82, "b")
	testkit.Check(t, s.mustPrepare(s.service("plugin", "a", 82, "a"), s.service("plugin", "b", 81, "b")).Commit())
	s.expect("after the swap", 81, "b")
	s.expect("after the swap", 82, "a")

	// As at a start, two services cannot keep one port.
	if _, err := s.prepare(Terms{}, s.service("plugin", "a", 82, "a2"), s.service("site", "c", 82, "c")); !errors.Is(err, backend.ErrPortInUse) {
		t.Errorf("two services on one port: error = %v, want %v", err, backend.ErrPortInUse)
	}
	s.expect("after the refusal", 81, "b")
	s.expect("after the refusal", 82, "a")
}

// TestForcedChangeEndsLikeAStart forces a plugin that cannot start. The old version must not keep its visitors.
func TestForcedChangeEndsLikeAStart(t *testing.T) {
	s := newTestSite(t)
	s.start(s.service("plugin", "web", 80, "old"))
	s.await(80, "old")

	next := s.service("plugin", "web", 80, "new")
	program := next.Path
	next.Path = filepath.Join(t.TempDir(), "program")
	c, err := s.prepare(Terms{Force: true}, next)
	testkit.Check(t, err)
	testkit.Check(t, c.Commit())
	if s.page(80) == "old" || s.set.Status()[0].Error == "" {
		t.Errorf("page = %q with status %+v, want no page and the failure", s.page(80), s.set.Status())
	}

	testkit.Check(t, os.Symlink(program, next.Path))
	s.await(80, "new")
}

func TestDatagramPortIsHandedOver(t *testing.T) {
	s := newTestSite(t)
	builtin := Service{Name: "builtin", Builtin: "echo", Settings: tomlconf.Table{"port": int64(7)}}
	plugin := Service{Name: "plugin", Path: programs.Build(t, "plugins/echo/cmd/echo"), Settings: builtin.Settings}
	s.start(builtin)
	<-s.set.serving
	echoes := func(when string) {
		t.Helper()
		conn := testkit.Must(s.set.group.node.ListenPacket(backend.Datagram, 9)) // the site visits itself
		defer conn.Close()
		testkit.Until(t, "an echo "+when, func() bool {
			_, _ = conn.WriteTo([]byte("ping"), i2p.NewAddr(s.keys.Destination, 7)) // it is repeated
			_ = conn.SetReadDeadline(time.Now().Add(200 * time.Millisecond))
			_, _, err := conn.ReadFrom(make([]byte, 4))
			return err == nil
		})
	}
	echoes("at first")

	c := s.mustPrepare(plugin)
	echoes("on trial")
	if s.set.Status()[0].Traffic.PacketsIn == 0 {
		t.Error("the plugin on trial has got no datagram")
	}
	_ = c.Abort(io.EOF)
	echoes("after the abort")
	testkit.Check(t, s.mustPrepare(plugin).Commit())
	testkit.Check(t, s.mustPrepare(builtin).Commit())
	echoes("after the way back")
}

func TestSecondBridgeNeedsRestart(t *testing.T) {
	s := newTestSite(t)
	bridge := s.service("sam", "sam", 0, "page")
	s.start(bridge)
	s.await(80, "page")
	renamed, moved := bridge, s.service("sam", "sam", 0, "page")
	renamed.Name = "other"
	for _, test := range []struct {
		name string
		next Service
		want bool
	}{{"unchanged", bridge, false}, {"renamed", renamed, true}, {"moved", moved, true}, {"replaced", s.service("site", "web", 0, "page"), false}} {
		if got := s.set.NeedsRestart([]Service{test.next}); got != test.want {
			t.Errorf("NeedsRestart for a service sam that is %s = %v, want %v", test.name, got, test.want)
		}
	}
}

func TestStopAbortsATrial(t *testing.T) {
	s := newTestSite(t)
	s.start(s.service("plugin", "web", 80, "old"))
	s.await(80, "old")
	s.mustPrepare(s.service("plugin", "web", 80, "new"), s.service("site", "more", 81, "more"))
	s.set.group.cancel(&backend.Ending{Limit: time.Second})
	testkit.Until(t, "all services to return", func() bool { return s.set.group.running.Load() == 0 && s.set.stopIfIdle() })
}

func TestBridgeReturnsWhileItsPredecessorDrains(t *testing.T) {
	s := newTestSite(t)
	bridge := s.service("sam", "sam", 0, "page")
	s.start(bridge)
	s.await(80, "page")
	s.set.config.DrainLimit = backend.Duration(time.Hour)
	dial := s.browser.Transport.(*http.Transport).DialContext
	open := testkit.Must(dial(t.Context(), "i2p", s.keys.Destination.Base32()+":80"))
	defer open.Close()
	io.WriteString(open, "GET / HTTP/1.1\r\nHost: site\r\n\r\n")
	testkit.Must(open.Read(make([]byte, 1)))

	testkit.Check(t, s.mustPrepare(s.service("site", "web", 0, "files")).Commit())
	testkit.Check(t, s.set.Reload(t.Context(), []Service{bridge}, func() error { return nil }))
	s.await(80, "page")
}
