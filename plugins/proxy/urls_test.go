package proxy

import (
	"cmp"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

const testDate = "Mon, 02 Jan 2006 15:04:05 GMT"

// filtered returns a response header as a visitor receives it from s, if its router sends site.i2p as
// Host. names_test.go has the visitors that send the address.
func filtered(s Service, name, value string) http.Header {
	s.Target = "http://127.0.0.1:8080"
	s.Names = []string{"site.i2p"}
	p := testkit.Must(s.prepare())
	p.warnedOfRedirect.Store(true)
	h := http.Header{name: {value}}
	p.newVisit(httptest.NewRequest("GET", "http://site.i2p/", nil)).filterResponse(http.StatusOK, h)
	return h
}

func TestLocations(t *testing.T) {
	none, web := Service{}, Service{WebHosts: []string{"login.example.org", "127.0.0.1:4444"}}
	for _, test := range []struct {
		settings Service
		from, to string
	}{
		{none, "http://127.0.0.1:8080/login?a=b#c", "/login?a=b#c"},
		{none, "http://localhost:8080", "/"},
		{none, "https://LocalHost/x", "/x"},
		{none, "//[::1]:8080/a%2Fb", "/a%2Fb"},
		{none, "http://0.0.0.0:8080/", "/"},
		{none, "http://user:pw@10.0.0.5/x", "/x"},
		{none, "http://alice.isp.example:8080?q", "/?q"},
		{none, "https://site.i2p:8443/dir/", "/dir/"},
		{none, "http://127.0.0.1:8080//evil.com/", "/evil.com/"},
		{none, `http://127.0.0.1:8080/\evil.com`, "/%5Cevil.com"},
		{none, "http://127.0.0.1:7657/console", "http://127.0.0.1:7657/console"},
		{none, "http://other.i2p/", "http://other.i2p/"},
		{none, "/x", "/x"},
		{none, "x/../y", "x/../y"},
		{none, "://", "://"},
		{none, "app://callback/x", "app://callback/x"},
		{none, "docs/?a=//192.0.2.1&b=//alice", "docs/?a=//192.0.2.1&b=//alice"},
		{none, "http://login.i2p/?to=http%3A%2F%2F10.0.0.5%3A80%2Fx&a=https://alice/", "http://login.i2p/?to=http%3A%2F%2Fsite.i2p%2Fx&a=http://site.i2p/"},
		{Service{SpoofHost: "shop.local:81"}, "http://SHOP.local:81/x", "/x"},
		{Service{SpoofHost: "shop.i2p"}, "https://shop.i2p/x", "/x"},
		{none, "https://login.example.org/x", "/x"},
		{web, "https://login.example.org/x", "https://login.example.org/x"},
		{web, "https://login.example.org.evil.com/x", "/x"},
		{web, "http://127.0.0.1:4444/", "http://127.0.0.1:4444/"},
		{web, "http://127.0.0.1:8080/", "/"},
		{Service{WebHosts: []string{"*"}}, "https://example.org/x", "https://example.org/x"},
		{Service{WebHosts: []string{"*"}}, "http://alice.local/x", "/x"},
		{Service{WebHosts: []string{"*"}}, "http://192.0.2.1/x", "/x"},
	} {
		if got := filtered(test.settings, "Location", test.from).Get("Location"); got != test.to {
			t.Errorf("spoof-host %q, web-hosts %q: Location %q became %q, want %q", test.settings.SpoofHost, test.settings.WebHosts, test.from, got, test.to)
		}
	}
}

func TestHeaderValues(t *testing.T) {
	const csp = "Content-Security-Policy"
	for _, test := range []struct{ name, from, to string }{
		{"Content-Location", "//127.0.0.1:8080/a", "/a"},
		{"Refresh", "5; url=http://127.0.0.1:8080/a", "5; url=/a"},
		{"Refresh", "0;URL='//alice/a'", "0;URL='/a'"},
		{"Link", `<http://site.i2p:8080/a.css>; rel=preload, <//alice/b>; rel="https://api.w.org/"`, `<http://site.i2p/a.css>; rel=preload, <//site.i2p/b>; rel="https://api.w.org/"`},
		{"Content-Type", `application/ld+json; profile="https://www.w3.org/ns/activitystreams"`, `application/ld+json; profile="https://www.w3.org/ns/activitystreams"`},
		{"X-Pingback", "https://alice.example/xmlrpc.php", "http://site.i2p/xmlrpc.php"},
		{"Access-Control-Allow-Origin", "https://localhost:8080", "http://site.i2p"},
		{"Access-Control-Allow-Origin", "http://other.i2p", "http://other.i2p"},
		{csp, "default-src 'self' http://127.0.0.1:8080; connect-src ws://[::1]:8080 wss://x.i2p", "default-src 'self' http://site.i2p; connect-src ws://site.i2p wss://x.i2p"},
		{csp, "img-src https: data: alice.example:* *.alice.example/a/; upgrade-insecure-requests; sandbox allow-forms", "img-src 'self' data: site.i2p site.i2p/a/; sandbox allow-forms"},
		{csp, "script-src 'nonce-a//b' 'sha256-http//x='; report-uri https://alice.example/r", "script-src 'nonce-a//b' 'sha256-http//x='; report-uri http://site.i2p/r"},
		{csp, "Upgrade-Insecure-Requests", ""},
		{"Set-Cookie", "a=http://alice; Domain=127.0.0.1; Path=/; Secure; SameSite=None; Partitioned", "a=http://alice; Path=/"},
		{"Set-Cookie", "a=b; domain=.Site.i2p; HttpOnly; SameSite=Lax", "a=b; HttpOnly; SameSite=Lax; Domain=.Site.i2p"},
		{"Set-Cookie", "__Host-id=1; Secure; Path=/", "i2p-__Host-id=1; Path=/"},
	} {
		if got := filtered(Service{}, test.name, test.from).Get(test.name); got != test.to {
			t.Errorf("%s: %s\nbecame %s\n  want %s", test.name, test.from, got, test.to)
		}
	}
}

// FuzzFilterResponse checks that no header value makes the filter panic or redirect a browser to
// another host.
func FuzzFilterResponse(f *testing.F) {
	for _, seed := range []string{"http://a//b", `//a/\b`, "a; b c, d", "<//a>", `a=(self "//b"), c="d`, "__Host-a=b; expires=0", "http%3A%2F%2F%5B::1%5D"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		for _, name := range []string{"Link", "Refresh", "Set-Cookie", "Content-Security-Policy", "Permissions-Policy", "X-Other"} {
			filtered(Service{}, name, value)
		}
		got := filtered(Service{}, "Location", "http://alice/"+value).Get("Location")
		if !strings.HasPrefix(got, "/") || strings.HasPrefix(got, "//") || strings.HasPrefix(got, `/\`) {
			t.Errorf("Location with the path %q became %q, want a path on this site", value, got)
		}
	})
}

// TestRedirectConfirmsNoGuess has a target that redirects to its own public name, and also to a visitor's URL.
func TestRedirectConfirmsNoGuess(t *testing.T) {
	redirect := func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, cmp.Or(r.FormValue("next"), "https://alice.example/account"), http.StatusSeeOther)
	}
	bothWays(t, Filter{}, redirect, func(t *testing.T, w *world) {
		own := w.send("GET /login HTTP/1.1", "Host: B32")
		if !strings.Contains(own, "Location: /account\r\n") {
			t.Fatalf("redirect to the target's own name = %q, want one to /account", own)
		}

		for _, guess := range []string{"alice.example", "bob.example", "alice", "192.0.2.1"} {
			if got := w.send("GET /login?next=https://"+guess+"/account HTTP/1.1", "Host: B32"); got != own {
				t.Errorf("response to the guess %s = %q, want %q", guess, got, own)
			}
		}
	})
}
