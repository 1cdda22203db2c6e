package plugins_test

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/backendtest"
	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/i2p/sam"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

func TestEcho(t *testing.T) {
	t.Parallel()
	w := startFixture(t, plugin.Config{Name: "echo", Path: programs.Build(t, "plugins/echo/cmd/echo"), Settings: "port = 7\n"})
	text := strings.Repeat("There and back again. ", 20_000)
	if got := w.exchange(7, text); got != text {
		t.Errorf("echo of %d bytes differs from the %d bytes sent", len(got), len(text))
	}
	sent := make(chan sam.Packet, 10)
	w.frontend.OnSend(func(p sam.Packet) { p.Data = bytes.Clone(p.Data); sent <- p })
	remote := backendtest.NewRemote(t, w.dest)
	w.frontend.Deliver(remote.Datagram(7, "hello"))
	for {
		select {
		case p := <-sent:
			if p.Protocol != uint8(backend.Datagram) {
				continue // left over from closing the stream
			}
			if text := remote.Open(p); text != "hello" {
				t.Errorf("datagram echo = %q, want hello", text)
			}
			return
		case <-time.After(testkit.HangLimit):
			t.Fatal("timed out waiting for the datagram echo")
		}
	}
}

func TestSite(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	root := t.TempDir()
	if err := os.WriteFile(filepath.Join(root, "index.html"), []byte("<p>hello"), 0o600); err != nil {
		t.Fatal(err)
	}
	w := startFixture(t, plugin.Config{Name: "site", Path: programs.Build(t, "plugins/site/cmd/site"), Settings: fmt.Sprintf("root = %q\n", root)})
	if page := w.get("/"); page != "<p>hello" {
		t.Errorf("page = %q, want the contents of index.html", page)
	}
}

func TestProxy(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	target := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "behind ", r.URL.Path) }))
	defer target.Close()
	w := startFixture(t, plugin.Config{Name: "proxy", Path: programs.Build(t, "plugins/proxy/cmd/proxy"), Settings: fmt.Sprintf("target = %q\n", target.URL), AllowNetwork: true})
	if page := w.get("/it"); page != "behind /it" {
		t.Errorf("page = %q, want the target's response for /it", page)
	}
}

// TestCounter checks that the counter keeps its count after its process is killed.
func TestCounter(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	file := filepath.Join(t.TempDir(), "visitors")
	w := startFixture(t, plugin.Config{
		Name: "counter", Path: programs.Build(t, "examples/plugin-counter"),
		Settings: fmt.Sprintf("title = \"Hello & welcome\"\nfile = %q\n", file),
	})
	for n := 1; n <= 3; n++ {
		page := w.get("/")
		if !strings.Contains(page, fmt.Sprintf("visitor number %d.", n)) || !strings.Contains(page, "Hello &amp; welcome") {
			t.Errorf("page for visitor %d = %q, want that number and the escaped title", n, page)
		}
		if n == 2 {
			syscall.Kill(w.supervisor.Stats().Instances[0].PID, syscall.SIGKILL)
		}
	}
	if w.supervisor.Stats().Restarts != 1 {
		t.Errorf("stats = %+v, want 1 restart", w.supervisor.Stats())
	}
}

func TestPython(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	needsPython(t)
	cfg := plugin.Config{Name: "shout", Path: "../../examples/plugin-python/shout.py", Settings: "port = 70", NoTLS: true, StartLimit: testkit.HangLimit}
	w := startFixture(t, cfg)
	text := strings.Repeat("it is not in Go. ", 20_000)
	if got := w.exchange(70, text); got != strings.ToUpper(text) {
		t.Errorf("reply of %d bytes is not the upper case of the %d bytes sent", len(got), len(text))
	}
	if err := w.stop(); err != nil {
		t.Error(err)
	}
	if log := w.log.String(); !strings.Contains(log, `status="exit status 0"`) {
		t.Errorf("plugin did not exit with status 0; log:\n%s", log)
	}
	for settings, wantErr := range map[string]string{"prt = 1": "unknown key 'prt'", "[": "settings of shout", "port = 70000": "0 to 65535"} {
		cfg.Settings, cfg.MustStart = settings, true
		sup, err := plugin.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		if err := sup.Serve(t.Context(), stubNode{w.dest}); err == nil || !strings.Contains(err.Error(), wantErr) {
			t.Errorf("Serve with settings %q = %v, want an error containing %q", settings, err, wantErr)
		}
	}
}
