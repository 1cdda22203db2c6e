package monitor_test

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/internal/release"
	"github.com/onelease/onelease/monitor"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/testkit"
	ct "github.com/onelease/onelease/test/testkit/clustertest"
	"github.com/onelease/onelease/test/testkit/logtest"
)

func newHandler(t *testing.T, node *onelease.Node, options monitor.Options) *monitor.Handler {
	t.Setenv("STATE_DIRECTORY", cmp.Or(os.Getenv("STATE_DIRECTORY"), t.TempDir()))
	h := testkit.Must(monitor.New(node, options))
	t.Cleanup(h.Close)
	synctest.Wait() // a request would share the first sample, which may predate the test's changes
	return h
}

func localRequest(path string) *http.Request {
	r := httptest.NewRequest(http.MethodGet, "http://127.0.0.1:7680"+path, nil)
	r.RemoteAddr = "127.0.0.1:50000"
	return r
}

// operatorRequest is a localRequest with the generated token.
func operatorRequest(path string) *http.Request {
	r := localRequest(path)
	token := testkit.Must(admin.ReadToken(filepath.Join(os.Getenv("STATE_DIRECTORY"), "admin.token")))
	r.Header.Set("Authorization", "Bearer "+token)
	return r
}

func expect(t *testing.T, h http.Handler, r *http.Request, code int, text string) {
	t.Helper()
	w := httptest.NewRecorder()
	if h.ServeHTTP(w, r); w.Code != code || !strings.Contains(w.Body.String(), text) {
		t.Errorf("GET %s from %s = %d, want %d with %q:\n%s", r.URL, r.RemoteAddr, w.Code, code, text, w.Body)
	}
}

// runAlone runs test with a Node that has its own balancer, on stock routers.
func runAlone(t *testing.T, test func(*testing.T, *embedded.Network, *onelease.Node)) {
	synctest.Test(t, func(t *testing.T) {
		network := embedded.Start(embedded.Config{Members: 1})
		defer network.Close()
		node := testkit.Must(onelease.Start(onelease.Config{Routers: network.Routers(), Logger: ct.Quiet}))
		defer node.Close()
		testkit.Check(t, node.Ready(t.Context()))
		test(t, network, node)
	})
}

func TestRoutes(t *testing.T) {
	runAlone(t, func(t *testing.T, _ *embedded.Network, node *onelease.Node) {
		h := newHandler(t, node, monitor.Options{})
		expect(t, h, localRequest("/"), 200, "page.js")
		expect(t, h, localRequest("/livez"), 200, "responding")
		expect(t, h, localRequest("/readyz"), 200, "[+] reachable")
		expect(t, h, operatorRequest("/status.json"), 200, node.Destination().Base32())
		expect(t, h, operatorRequest("/status.json"), 200, `"version": "`+release.Number+`"`)
		expect(t, h, localRequest("/metrics"), 200, "\nonelease_streams_open 0\n")
		expect(t, h, operatorRequest("/debug/pprof/"), 404, "")
		expect(t, http.StripPrefix("/i2p", h), operatorRequest("/i2p/history.json?span=hour"), 200, "{")
		backend.ReportHealth(node, errors.New("the database is down"))
		expect(t, h, localRequest("/readyz"), 503, "[-] service: the database is down")
		backend.ReportHealth(node, nil)
		testkit.Check(t, node.Close())
		expect(t, h, localRequest("/readyz"), 503, "")
	})
}

func TestAccess(t *testing.T) {
	token := strings.Repeat("t", 32)
	remote := func(r *http.Request) { r.RemoteAddr = "192.0.2.1:50000" }
	foreignHost := func(r *http.Request) { r.Host = "example.com" }
	secure := func(r *http.Request) { r.TLS = &tls.ConnectionState{} }
	bearer := func(r *http.Request) { r.Header.Set("Authorization", "Bearer "+token) }
	socket := func(r *http.Request) {
		*r = *r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, &net.UnixAddr{}))
		r.RemoteAddr = "@"
	}
	type changes = []func(*http.Request)
	runAlone(t, func(t *testing.T, network *embedded.Network, node *onelease.Node) {
		open, closed := newHandler(t, node, monitor.Options{}), newHandler(t, node, monitor.Options{Token: token})
		for _, test := range []struct {
			name    string
			handler http.Handler
			changes changes
			want    int
		}{
			{"local without the generated token", open, nil, 401},
			{"foreign Host", open, changes{foreignHost}, 403},
			{"socket", open, changes{socket, foreignHost}, 200},
			{"remote, no token configured", open, changes{remote, secure, bearer}, 403},
			{"local without the token", closed, nil, 401},
			{"remote without TLS", closed, changes{remote, bearer}, 403},
			{"remote without the token", closed, changes{remote, secure}, 401},
			{"remote", closed, changes{remote, secure, bearer, foreignHost}, 200},
		} {
			r, w := localRequest("/status.json"), httptest.NewRecorder()
			for _, change := range test.changes {
				change(r)
			}
			if test.handler.ServeHTTP(w, r); w.Code != test.want {
				t.Errorf("%s: status %d, want %d", test.name, w.Code, test.want)
			}
		}
		if _, err := monitor.New(node, monitor.Options{Token: "short"}); !errors.Is(err, onelease.ErrConfig) {
			t.Errorf("New with a short token = %v, want ErrConfig", err)
		}

		// A program may mount the handler on its site by mistake.
		server := &http.Server{Handler: open}
		go server.Serve(testkit.Must(node.Listen(80)))
		defer server.Close()
		client := http.Client{Transport: &http.Transport{DialContext: network.Remote().DialContext, DisableKeepAlives: true}}
		r := testkit.Must(http.NewRequest(http.MethodGet, "http://"+node.Destination().Base32()+"/status.json", nil))
		r.Host = "127.0.0.1"
		response := testkit.Must(client.Do(r))
		if response.Body.Close(); response.StatusCode != 403 {
			t.Errorf("status for a visitor = %d, want 403", response.StatusCode)
		}
	})
}

// TestClusterBackend checks the log and the checks of a program that is a cluster's backend.
func TestClusterBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // let all timeouts expire
		network, cluster, log := ct.NewNetwork(t), ct.New(t, 1, nil), new(logtest.Buffer)
		cluster.AddFrontend("f1", ct.OnRouter(network.NewRouter()))
		dial := func(ctx context.Context, address string) (net.Conn, error) {
			return cluster.LAN.Dial(ctx, "w1", address)
		}
		node := testkit.Must(onelease.Start(onelease.Config{
			Cluster: &onelease.Cluster{Dir: cluster.Dir(pki.Backend, "w1"), Dial: dial},
			Service: backend.HTTP(80, http.NotFoundHandler()), Logger: slog.New(slog.NewTextHandler(log, nil)),
		}))
		defer node.Close()
		if text := log.String(); !strings.Contains(text, `msg="backend started"`) || !strings.Contains(text, cluster.Keys.Destination.Base32()) {
			t.Errorf("log = %s, want the start and the address", text)
		}
		h := newHandler(t, node, monitor.Options{})
		expect(t, h, localRequest("/readyz"), 503, "")
		testkit.Check(t, node.Ready(t.Context()))
		expect(t, h, localRequest("/readyz"), 200, "[+] owner: this backend owns the Destination")
		expect(t, h, operatorRequest("/status.json"), 200, `"name": "w1"`)
		cluster.Kill("f1")
		time.Sleep(10 * time.Second)
		expect(t, h, localRequest("/readyz"), 503, "[-] reachable")
	})
}
