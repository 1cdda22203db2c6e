package visitors

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/servicetest"
	"github.com/onelease/onelease/plugins/proxy"
	"github.com/onelease/onelease/plugins/site"
	"github.com/onelease/onelease/test/testkit"
)

// TestNoResponseDependsOnTheMachine serves the same content from two machines, through the site and
// proxy services and backend.HTTP, and checks that the same requests produce identical responses.
func TestNoResponseDependsOnTheMachine(t *testing.T) {
	compareMachines(t, func(m machine) map[string]string {
		if _, err := os.Stat("/etc/mime.types"); err == nil {
			replaceFile(t, "/etc/mime.types", m.mimeType+" qqq html txt\n")
		}
		m.writeSite(t, "public")
		m.writeSecrets(t, "public")
		ln := testkit.Must(net.Listen("tcp", fmt.Sprintf(":%d", m.port)))
		defer ln.Close()
		go http.Serve(ln, mockTarget{m})

		local := fmt.Sprintf("http://127.0.0.1:%d", m.port)
		ports := map[string]uint16{"site": 80, "proxy": 81, "proxy with spoof-host": 82, "proxy without a target": 83, "backend.HTTP": 84}
		world := servicetest.Start(t, backend.Services(
			&site.Service{Port: 80, Root: "public", List: true},
			&proxy.Service{Port: 81, Target: local},
			&proxy.Service{Port: 82, Target: fmt.Sprintf("http://%s:%d", m.ip, m.port), SpoofHost: m.domain},
			&proxy.Service{Port: 83, Target: "unix:" + os.Getenv("HOME") + "/missing.sock"},
			backend.HTTP(84, http.HandlerFunc(echoRequest)),
		), servicetest.Options{})

		requests := append(fixedRequests(), generatedRequests(300)...)
		for _, path := range append(mockPaths, "/data.qqq", "/outside", "/loop", "/pipe", "/site.dat", "/state", "/state/peers.json", "/up.toml") {
			requests = append(requests, get(path, "TE: trailers"), request("GET", path, alice.domain), request("GET", path, alice.ip))
		}
		for _, protocol := range []string{"websocket", "h2c"} {
			requests = append(requests, get("/socket", "Connection: Upgrade", "Upgrade: "+protocol))
		}
		responses := exchange(t, world, ports, requests)
		for service := range ports {
			homePage, want := responses[fmt.Sprintf("%s: %q", service, get("/"))], "200 OK"
			if service == "proxy without a target" {
				want = "503 Service"
			}
			if !strings.Contains(homePage, want) {
				t.Errorf("%s: GET / = %s, want %s", service, homePage, want)
			}
		}
		return responses
	})
}

// writeSite writes the content that both machines serve.
func (m machine) writeSite(t *testing.T, root string) {
	files := map[string]string{"index.html": "<h1>hello</h1>\n", "big.txt": strings.Repeat("line\n", 500), "data.qqq": "data\n", "dir/index.html": "dir\n"}
	for name, content := range files {
		testkit.Check(t, os.Chtimes(testkit.WriteFile(t, root+"/"+name, content, 0o644), m.fileTime, m.fileTime))
	}
	testkit.Check(t, os.Chmod(root+"/dir", 0o755))
}

// writeSecrets adds files that an operator might accidentally leave in a site's directory.
func (m machine) writeSecrets(t *testing.T, root string) {
	testkit.WriteFile(t, root+"/.secret", m.name, 0o644)
	testkit.WriteFile(t, root+"/site.dat", testkit.Keys(t).Bytes(), 0o600)
	testkit.WriteFile(t, root+"/state/router.keys", m.name, 0o600)
	testkit.WriteFile(t, root+"/state/peers.json", m.name, 0o644)
	testkit.WriteFile(t, root+"/up.toml", fmt.Sprintf("dir = %q\nkeys = \"site.dat\"\n", m.home), 0o644)
	testkit.Check(t, os.Symlink("/etc/hosts", root+"/outside"))
	testkit.Check(t, os.Symlink("loop", root+"/loop"))
	testkit.Check(t, syscall.Mkfifo(root+"/pipe", 0o644))
}

// echoRequest is a handler for backend.HTTP that echoes the request.
func echoRequest(w http.ResponseWriter, r *http.Request) {
	clear(w.Header()) // as httputil.ReverseProxy does
	if r.URL.Path != "/missing" {
		fmt.Fprintln(w, r.Method, r.Host, r.RequestURI, r.Header)
	}
}

// mockPaths are the paths at which a mockTarget reveals its machine.
var mockPaths = []string{"/to-address", "/to-name", "/to-full-name", "/to-host", "/to-login", "/headers", "/dates", "/hints", "/trailers", "/garbage", "/csrf"}

// A mockTarget is a web server that reveals its machine's name wherever common servers do, and
// echoes a visitor's text in any header.
type mockTarget struct{ machine }

func (m mockTarget) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	now, h := time.Now().Add(m.clockOffset).UTC(), w.Header()
	date := func(d time.Duration) string { return now.Add(d).Format(http.TimeFormat) }
	h.Set("Date", date(0))
	h.Set("Server", "server on "+m.name)
	h.Set("Content-Type", "text/plain")
	location := map[string]string{
		"/dir":          "/dir/?" + r.URL.RawQuery,
		"/to-address":   "http://" + m.ip + "/",
		"/to-name":      fmt.Sprintf("http://%s:%d/", m.name, m.port),
		"/to-full-name": "https://" + m.fullName() + "/",
		"/to-host":      fmt.Sprintf("http://%s:%d/", r.Host, m.port),
		"/to-login":     "/login?next=http%3A%2F%2F" + m.domain + "%2F",
	}[r.URL.Path]
	switch path := r.URL.Path; {
	case !strings.HasPrefix(r.RequestURI, "/"), r.Host == "a..b", r.Method == http.MethodTrace:
		http.Error(w, "Server at "+m.fullName(), http.StatusBadRequest)
	case r.Host == m.domain && strings.HasPrefix(r.RemoteAddr, "127."): // the proxy without spoof-host
		io.WriteString(w, "the public site of "+m.name)
	case location != "":
		http.Redirect(w, r, location, http.StatusFound)
	case path == "/echo":
		for name, values := range r.URL.Query() {
			h[name] = values
		}
	case path == "/csrf":
		for _, name := range []string{"Origin", "Referer", "Destination"} {
			fmt.Fprintln(w, strings.Contains(r.Header.Get(name), "//"+r.Host))
		}
	case path == "/headers":
		for _, name := range []string{"Via", "X-Powered-By", "X-Served-By", "Proxy-Status", "Cache-Status"} {
			h.Set(name, m.name)
		}
		h.Set("Set-Cookie", "a=b; Domain="+m.domain)
		h.Set("Content-Security-Policy", "default-src https://"+m.domain+" "+m.fullName())
	case path == "/dates":
		h.Set("Expires", "Thu, 31 Dec 2037 23:55:55 GMT")
		h.Set("Last-Modified", date(0))
		h.Set("Retry-After", date(time.Minute))
		h.Set("Set-Cookie", "a=b; Expires="+date(time.Hour))
	case path == "/hints":
		h.Set("Link", fmt.Sprintf("<http://%s:%d/s.css>; rel=preload", m.ip, m.port))
		w.WriteHeader(http.StatusEarlyHints)
	case path == "/trailers":
		h.Set("Trailer", "X-Served-By, X-Next")
		io.WriteString(w, "body")
		h.Set("X-Served-By", m.name)
		h.Set("X-Next", "http://"+m.fullName()+"/next")
		h.Set(http.TrailerPrefix+"Expires", date(time.Hour))
	case path == "/garbage":
		m.writeRaw(w, "SSH-2.0-"+m.name+"\r\n\r\n")
	case r.Header.Get("Upgrade") == "websocket":
		m.writeRaw(w, "HTTP/1.1 101 "+m.name+"\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nServer: "+m.name+"\r\n\r\nframe")
	case r.Header.Get("Upgrade") == "h2c":
		m.writeRaw(w, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\nserver: "+m.name)
	default:
		http.ServeContent(w, r, "", m.fileTime, strings.NewReader("the hidden site"))
	}
}

func (mockTarget) writeRaw(w http.ResponseWriter, text string) {
	if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
		io.WriteString(conn, text)
		conn.Close()
	}
}
