package proxy

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/test/testkit"
)

// send writes a request line and headers to a new stream, and returns the raw response. In both the
// request and the response, "B32" stands for the site's address.
func (w *world) send(lines ...string) string {
	w.t.Helper()
	conn, b32 := w.dial(), w.site.Base32()
	io.WriteString(conn, strings.ReplaceAll(strings.Join(lines, "\r\n"), "B32", b32)+"\r\nConnection: close\r\n\r\n")
	response, _ := io.ReadAll(conn)
	return strings.ReplaceAll(string(response), b32, "B32")
}

// received sends a request through s, and returns the request that the target receives, as
// formatted by show. If the status is not 200, it returns the status instead.
func received(t *testing.T, s Service, show func(*http.Request) string, lines ...string) string {
	t.Helper()
	s.Target = startTarget(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, show(r)) }).URL
	head, body, _ := strings.Cut(newWorld(t, &s).send(lines...), "\r\n\r\n")
	if status := strings.Fields(head + " - -")[1]; status != "200" {
		return status
	}
	return body
}

func TestRequestTarget(t *testing.T) {
	for line, want := range map[string]string{
		"GET /wiki/AC%2FDC|live?a=|":         "/wiki/AC%2FDC|live?a=|",
		"GET /a?":                            "/a?",
		"GET //a%2Fb|c":                      "//a%2Fb%7Cc",
		"GET http://other.example/a%2Fb|c?d": "/a%2Fb|c?d",
		"GET http://u:p@other.example":       "/",
		"GET x:http://other.example/":        "400",
		"GET x:junk":                         "400",
		"GET http:junk":                      "400",
		"GET ftp://other.example/":           "400",
		"GET *":                              "400",
		"TRACE /":                            "405",
		"CONNECT other.example:80":           "405",
	} {
		if got := received(t, Service{}, func(r *http.Request) string { return r.RequestURI }, line+" HTTP/1.1", "Host: B32"); got != want {
			t.Errorf("%s: the target received %q, want %q", line, got, want)
		}
	}
}

func TestHostIsOneOfTheSitesNames(t *testing.T) {
	strict := Service{Names: []string{"shop.i2p", "shop.example"}}
	for _, test := range []struct {
		settings   Service
		host, want string
	}{
		{Service{}, "B32", "B32"},
		{Service{}, "club.i2p", "B32"},
		{Service{}, "club.i2p.alt", "B32"},
		{strict, "Shop.i2p:8080", "shop.i2p"},
		{Service{}, "alice.example", "B32"},
		{Service{}, "localhost", "B32"},
		{Service{}, "a..b.i2p", "B32"},
		{Service{}, strings.Repeat("a", 52) + ".b32.i2p", "B32"},
		{Service{}, "", "B32"},
		{strict, "shop.i2p", "shop.i2p"},
		{strict, "shop.example", "shop.example"},
		{strict, "blog.i2p", "B32"},
		{Service{Names: []string{"b32"}}, "shop.i2p", "B32"},
		{Service{Names: []string{"b32"}}, "b32", "B32"},
		{Service{SpoofHost: "app.local"}, "shop.i2p", "app.local"},
	} {
		if got := received(t, test.settings, func(r *http.Request) string { return r.Host }, "GET / HTTP/1.1", "Host: "+test.host); got != test.want {
			t.Errorf("names %q, Host %q: the target received %q, want %q", test.settings.Names, test.host, got, test.want)
		}
	}
}

func TestWeakSettingsAreLogged(t *testing.T) {
	target := startTarget(t, func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, "https://example.org/", http.StatusFound)
	})
	for _, test := range []struct {
		settings Service
		warning  string
		want     bool
	}{
		{Service{}, "host=example.org", true},
		{Service{WebHosts: []string{"example.org"}}, "WARN", false},
		{Service{WebHosts: []string{"*"}}, "every public name", true},
		{Service{Upgrades: []string{"h2c"}}, "bypass the header filters", true},
	} {
		test.settings.Target = target.URL
		w := newWorld(t, &test.settings)
		w.get("/")
		if got := strings.Contains(w.log.String(), test.warning); got != test.want {
			t.Errorf("%+v: log contains %q = %v, want %v:\n%s", test.settings, test.warning, got, test.want, w.log.String())
		}
	}
}

func TestForwardedHeaders(t *testing.T) {
	names := []string{"site.i2p"}
	spoofed := Service{SpoofHost: "app.example", Names: names}
	secure := Service{SpoofHost: "app.example", Names: names, Headers: []string{"X-Forwarded-Proto: https", "X-Site: one"}}
	upgrade := []string{"Connection: Upgrade", "HTTP2-Settings: x"}
	for _, test := range []struct {
		settings   Service
		sent       []string
		name, want string
	}{
		{spoofed, []string{"Origin: http://site.i2p"}, "Origin", "http://app.example"},
		{spoofed, []string{"Referer: http://B32/a?b"}, "Referer", "http://app.example/a?b"},
		{spoofed, []string{"Destination: http://site.i2p/new"}, "Destination", "http://app.example/new"},
		{spoofed, []string{"Destination: /new//x"}, "Destination", "/new//x"},
		{spoofed, []string{"Origin: http://evil.i2p"}, "Origin", "http://evil.i2p"},
		{spoofed, []string{"Origin: http://site.i2p:81"}, "Origin", "http://site.i2p:81"},
		{spoofed, []string{"Origin: http://app.example"}, "Origin", foreignOrigin},
		{spoofed, []string{"Origin: null"}, "Origin", "null"},
		{Service{SpoofHost: "site.i2p:8080"}, []string{"Origin: http://site.i2p"}, "Origin", "http://site.i2p:8080"},
		{Service{SpoofHost: "site.i2p"}, []string{"Origin: http://B32"}, "Origin", "http://site.i2p"},
		{Service{SpoofHost: "site.i2p"}, []string{"Origin: http://evil.i2p"}, "Origin", "http://evil.i2p"},
		{secure, []string{"Origin: http://site.i2p"}, "Origin", "https://app.example"},
		{secure, []string{"X-Forwarded-Proto: ftp"}, "X-Forwarded-Proto", "https"},
		{secure, []string{"X-Site: two", "Connection: X-Site"}, "X-Site", "one"},
		{secure, []string{"X_Site: two"}, "X_site", ""},
		{Service{}, []string{"Cookie: a=i2p-__Host-x; i2p-__Host-id=1;i2p-__secure-b=2; i2p-c=3"}, "Cookie", "a=i2p-__Host-x; __Host-id=1;__secure-b=2; i2p-c=3"},
		{Service{}, []string{"If-Modified-Since: " + testDate}, "If-Modified-Since", ""},
		{Service{}, []string{"Range: bytes=1-", "If-Range: " + testDate}, "Range", ""},
		{Service{}, []string{"Range: bytes=1-", `If-Range: "tag"`}, "Range", "bytes=1-"},
		{Service{}, append(upgrade, "Upgrade: WebSocket"), "Upgrade", "WebSocket"},
		{Service{}, append(upgrade, "Upgrade: h2c"), "Upgrade", ""},
		{Service{}, append(upgrade, "Upgrade: websocket, h2c"), "Upgrade", ""},
		{Service{Upgrades: []string{"h2c"}}, append(upgrade, "Upgrade: h2c"), "Upgrade", "h2c"},
	} {
		show := func(r *http.Request) string { return strings.Join(r.Header[test.name], "|") }
		for _, host := range []string{"Host: B32", "Host: site.i2p"} {
			if got := received(t, test.settings, show, append([]string{"GET / HTTP/1.1", host}, test.sent...)...); got != test.want {
				t.Errorf("%s, %q: the target received %s: %q, want %q", host, test.sent, test.name, got, test.want)
			}
		}
	}
}

func TestHeaderPlaceholders(t *testing.T) {
	target := startTarget(t, func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, r.Header.Get("X-Real-Ip")+" "+r.Header.Get("X-User"))
	})
	w := newWorld(t, &Service{Target: target.URL, Headers: []string{"X-Real-IP: {ip}", "X-User: {b32}"}})
	if _, body := w.get("/"); !strings.HasPrefix(body, "2001:db8:") || !strings.HasSuffix(body, " "+w.visitor.Hash.Base32()) {
		t.Errorf("the target received %q, want an address in 2001:db8::/32 and the visitor's b32 address", body)
	}
}

func TestResponseIsNotExtended(t *testing.T) {
	for _, answer := range []string{
		"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\n<html>",
		"HTTP/1.1 404 Not Found\r\nContent-Length: 6\r\n\r\n<html>",
		"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTrailer: Via\r\n\r\n6\r\n<html>\r\n0\r\nVia: alice\r\nServer: alice\r\n\r\n",
	} {
		target, _ := rawTarget(t, answer)
		got := newWorld(t, &Service{Target: target}).send("GET / HTTP/1.1", "Host: B32", "TE: trailers")
		for _, unwanted := range []string{"Content-Type", "Date", "Via", "alice"} {
			if strings.Contains(got, unwanted) || !strings.Contains(got, "<html>") {
				t.Errorf("response = %q, want the body and no %s", got, unwanted)
			}
		}
	}
}

func TestAdviceNamesTheCause(t *testing.T) {
	for answer, want := range map[string]string{"ICY 200 OK\r\n\r\nmusic": "tcp://", "": "check its log"} {
		target, _ := rawTarget(t, answer)
		w := newWorld(t, &Service{Target: target})
		w.get("/")
		if log := w.log.String(); !strings.Contains(log, want) || strings.Contains(log, "start it") {
			t.Errorf("log after the answer %q:\n%s\nwant advice with %q", answer, log, want)
		}
	}
}

func TestExplicitZeroIsNoLimit(t *testing.T) {
	target := startTarget(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, testkit.Must(io.Copy(io.Discard, r.Body))) })
	s := &Service{Target: target.URL}
	testkit.Check(t, tomlconf.Decode([]byte("max-body = 0\nmax-per-remote = 0\nresponse-timeout = \"0s\""), s))
	if s.SetDefaults(); s.MaxBody != noLimit || s.MaxPerRemote != noLimit || s.ResponseTimeout != noLimit {
		t.Errorf("settings = %+v, want three limits of -1", s)
	}
	r := testkit.Must(http.NewRequest("PUT", "/", strings.NewReader(strings.Repeat("x", 33<<20))))
	if _, body := newWorld(t, s).do(r); body != fmt.Sprint(33<<20) {
		t.Errorf("upload of 33 MiB: response = %.100q, want its size", body)
	}
}

func TestInvalidHTTPSettings(t *testing.T) {
	for want, s := range map[string]Service{
		"spoof-host":      {SpoofHost: `"name"`},
		"names":           {Names: []string{"http://shop.i2p"}},
		"web-hosts":       {WebHosts: []string{"https://example.org"}},
		"would reveal":    {WebHosts: []string{"*"}, SpoofHost: "app.example"},
		"entry 2":         {Headers: []string{"A: b", "Bearer hunter2"}},
		"use spoof-host":  {Headers: []string{"host: hunter2"}},
		"upgrades":        {Upgrades: []string{"a b"}},
		"headers is for ": {Headers: []string{"A: b"}, Target: "unix-stream:/run/app.sock"},
	} {
		if s.Target == "" {
			s.Target = "http://127.0.0.1:8080"
		}
		if err := s.Check(); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("Check = %v, want an error with %q and without the header's value", err, want)
		}
	}
}
