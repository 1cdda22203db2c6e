package doctor

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/plugins/proxy"
	"github.com/onelease/onelease/plugins/site"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// plantedInService is like planted, for the faults of services. Their targets are real sockets, so
// these tests cannot use the virtual clock.
var plantedInService = map[string]func(t *testing.T, cfg *Config){
	"service-invalid": func(_ *testing.T, cfg *Config) { cfg.Services[0].Err = new(proxy.Service).Check() },
	"root-secret": func(t *testing.T, cfg *Config) {
		key := testkit.TempFile(t, "logo.png", string(testkit.Keys(t).Bytes()), 0o644)
		cfg.Services[0].Settings = &site.Service{Root: filepath.Dir(key)}
	},
	"root-repository": func(t *testing.T, cfg *Config) {
		root := t.TempDir()
		testkit.WriteFile(t, root+"/.git/config", "[core]\n", 0o644)
		cfg.Services[0].Settings = &site.Service{Root: root, Hidden: true}
	},
	"target-down": answerWith(func(w http.ResponseWriter, _ *http.Request) bool { panic(http.ErrAbortHandler) }),
	"status-page": answerWith(func(w http.ResponseWriter, r *http.Request) bool {
		return r.URL.Path == "/nginx_status" && respond(w, http.StatusOK, "uptime: 3 days")
	}),
	"machine-named": answerWith(func(w http.ResponseWriter, r *http.Request) bool {
		return r.URL.Path == "/../.." && respond(w, http.StatusBadRequest, "Server at alice.example Port 80")
	}),
	"virtual-host": answerWith(func(w http.ResponseWriter, r *http.Request) bool {
		return r.Host == "alice.example" && respond(w, http.StatusOK, "the public site")
	}),
	"target-exposed": func(_ *testing.T, cfg *Config) { cfg.Listening = listeningAt("::") },
	"target-remote": func(_ *testing.T, cfg *Config) {
		cfg.Services[0].Settings = &proxy.Service{Target: "udp://192.0.2.7:53"} // doctor sends nothing to a UDP target
	},
	"target-key": func(t *testing.T, cfg *Config) {
		ln := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
		t.Cleanup(func() { ln.Close() })
		go func() {
			for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
				io.WriteString(conn, "SSH-2.0-OpenSSH\r\n")
				conn.Close()
			}
		}()
		cfg.Services[0].Settings, cfg.Listening = &proxy.Service{Target: "tcp://" + ln.Addr().String()}, listeningAt("0.0.0.0")
	},
}

func respond(w http.ResponseWriter, status int, body string) bool {
	w.WriteHeader(status)
	io.WriteString(w, body)
	return true
}

func listeningAt(addr string) func(string, uint16) ([]netip.Addr, error) {
	return func(string, uint16) ([]netip.Addr, error) { return []netip.Addr{netip.MustParseAddr(addr)}, nil }
}

// answerWith returns a function that starts a proxy target. The target behaves correctly, except
// for the requests that fault handles.
func answerWith(fault func(http.ResponseWriter, *http.Request) bool) func(*testing.T, *Config) {
	return func(t *testing.T, cfg *Config) {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Server", "alice") // the proxy removes it
			switch {
			case fault(w, r):
			case r.URL.Path == "/":
				fmt.Fprintf(w, "welcome to %s", r.Host)
			default:
				http.NotFound(w, r)
			}
		}))
		t.Cleanup(server.Close)
		cfg.Services[0].Settings = &proxy.Service{Target: server.URL, Allow: []string{testkit.Keys(t).Destination.Base32()}}
	}
}

// withService runs the doctor on a correctly configured service, after plant has changed it.
func withService(t *testing.T, plant func(*testing.T, *Config)) Report {
	cfg := Config{
		Services:  []Service{{Name: "web"}},
		Hostnames: func() []string { return []string{"alice", "alice.example"} },
		Addresses: func() ([]string, error) { return []string{"192.0.2.11"}, nil },
		Listening: listeningAt("127.0.0.1"),
	}
	answerWith(func(http.ResponseWriter, *http.Request) bool { return false })(t, &cfg)
	plant(t, &cfg)
	return Run(t.Context(), cfg)
}

// TestStatusPageRestrictedToOneAddress follows the remedy for the fault status-page.
func TestStatusPageRestrictedToOneAddress(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("unique-local needs Linux")
	}
	report := withService(t, answerWith(func(w http.ResponseWriter, r *http.Request) bool {
		return r.URL.Path == "/nginx_status" && strings.HasPrefix(r.RemoteAddr, "127.0.0.1:") && respond(w, http.StatusOK, "uptime: 3 days")
	}))
	if report.Failed > 0 {
		t.Errorf("results = %+v, want no failure", report.Results)
	}
}

func TestHarmlessServices(t *testing.T) {
	for name, plant := range map[string]func(*testing.T, *Config){
		"ordinary": func(*testing.T, *Config) {},
		"Apache's status page, which the proxy refuses": answerWith(func(w http.ResponseWriter, r *http.Request) bool {
			return r.URL.Path == "/server-status" && respond(w, http.StatusOK, "uptime: 3 days")
		}),
		"one page for all paths": answerWith(func(w http.ResponseWriter, _ *http.Request) bool {
			return respond(w, http.StatusOK, "<div id=app></div>")
		}),
	} {
		report := withService(t, plant)
		if len(report.Results) != 2 || report.Failed+report.Warned+report.Unknown > 0 {
			t.Errorf("%s: results = %+v, want two that passed", name, report.Results)
		}
	}
}

// TestNamesInHeaders checks that doctor sees headers as the proxy delivers them.
func TestNamesInHeaders(t *testing.T) {
	for header, want := range map[string]int{"X-Node": 1, "X-Served-By": 0} {
		report := withService(t, answerWith(func(w http.ResponseWriter, r *http.Request) bool {
			if r.URL.Path != "/static" {
				return false
			}
			w.Header().Set(header, "192.0.2.11")
			w.Header().Set("Location", "http://alice:8080/static/")
			return respond(w, http.StatusMovedPermanently, "")
		}))
		if report.Failed != want {
			t.Errorf("address in %s: results = %+v, want %d failed", header, report.Results, want)
		}
	}
}

func TestExposedCertificate(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	report := withService(t, func(t *testing.T, cfg *Config) {
		server := httptest.NewUnstartedServer(nil)
		server.TLS = new(tls.Config)
		server.StartTLS()
		t.Cleanup(server.Close)
		settings := &proxy.Service{Target: "tcp://" + server.Listener.Addr().String()}
		cfg.Services[0].Settings, cfg.Listening = settings, listeningAt("0.0.0.0")
	})
	if !slices.ContainsFunc(report.Results, func(r Result) bool { return r.Fault == "target-key" }) {
		t.Errorf("results = %+v, want the fault target-key", report.Results)
	}
}

func TestListening(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the table of sockets exists only on Linux")
	}
	ln := testkit.Must(net.Listen("tcp", "127.0.0.3:0"))
	defer ln.Close()
	want := ln.Addr().(*net.TCPAddr).AddrPort()
	if got, err := listening("tcp", want.Port()); err != nil || !slices.Contains(got, want.Addr().Unmap()) {
		t.Errorf("listening(%d) = %v, %v; want %v", want.Port(), got, err, want.Addr())
	}
}
