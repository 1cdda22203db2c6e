package proxy

import (
	"cmp"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// reflected returns a response with a header that the target has set, to a request with the site's address as
// Host. In all arguments, "B32" stands for that address.
func reflected(t *testing.T, s Service, name, value, header string) (response http.Header, b32 string) {
	s.Target = startTarget(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(name, strings.ReplaceAll(r.URL.Query().Get("value"), "ORIGIN", r.Header.Get("Origin")))
	}).URL
	w := newWorld(t, &s)
	b32 = w.site.Base32()
	header = strings.ReplaceAll(cmp.Or(header, "Accept: */*"), "B32", b32)
	resp, _ := w.get("/?value="+url.QueryEscape(strings.ReplaceAll(value, "B32", b32)), header)
	return resp.Header, b32
}

var (
	// imported is a site as the import of a tunnel with hostoverride leaves it.
	imported = Service{SpoofHost: "blog.i2p"}
	listed   = Service{Names: []string{"blog.i2p"}}
	// renamed has a target that knows the site by a local name, although that ends in .i2p.
	renamed = Service{Names: []string{"blog.i2p"}, SpoofHost: "local.i2p"}
)

func TestHeadersWhenHostIsTheAddress(t *testing.T) {
	const csp, cors = "Content-Security-Policy", "Access-Control-Allow-Origin"
	for _, test := range []struct {
		settings                Service
		request, name, from, to string
	}{
		{imported, "", "Location", "http://blog.i2p/a", "/a"},
		{imported, "", "Location", "https://other.i2p:81/a", "https://other.i2p:81/a"},
		{imported, "", "Location", "http://login.i2p/?to=http%3A%2F%2Fblog.i2p%2F", "http://login.i2p/?to=http%3A%2F%2Fblog.i2p%2F"},
		{listed, "", "Location", "http://B32/a", "/a"},
		{listed, "", "Location", "https://blog.i2p:8443/a", "http://blog.i2p/a"},
		{listed, "", "HX-Redirect", "http://B32/a", "/a"},
		{imported, "", "Refresh", "5; url=http://blog.i2p/a", "5; url=/a"},
		{Service{}, "", "Refresh", "5; url=http://alice:8080/a", "5; url=/a"},
		{imported, "", "Link", "<http://blog.i2p/a>; rel=preload, <http://other.i2p/b>; rel=me", "</a>; rel=preload, <http://other.i2p/b>; rel=me"},
		{listed, "Referer: http://blog.i2p/", "Link", "<http://B32/2>; rel=next", "<http://blog.i2p/2>; rel=next"},

		{imported, "", csp, "script-src http://blog.i2p/assets/", "script-src http://blog.i2p/assets/ http://B32/assets/"},
		{imported, "", csp, "script-src https://blog.i2p other.i2p", "script-src http://blog.i2p http://B32 'self' other.i2p"},
		{listed, "", csp, "script-src alice/assets/; connect-src wss://B32", "script-src B32/assets/ blog.i2p/assets/; connect-src ws://B32 ws://blog.i2p"},
		{renamed, "", csp, "script-src http://local.i2p/assets/", "script-src http://B32/assets/ http://blog.i2p/assets/"},
		{Service{}, "", csp, "img-src https://alice.example 'self'", "img-src http://B32 'self'"},
		{Service{}, "", csp, "script-src http://alice/assets/", "script-src http://B32/assets/"},
		{Service{}, "Referer: http://evil.i2p/", csp, "script-src http://alice/assets/", "script-src http://B32/assets/"},
		{Service{Names: []string{"b32"}}, "", csp, "script-src http://alice", "script-src http://B32"},
		{Service{Names: []string{"blog.example"}}, "", csp, "script-src http://alice", "script-src http://B32"},
		{listed, "", "Permissions-Policy", `camera=(), autoplay=*, fullscreen=(self "https://alice" "http://other.i2p"), usb="https://alice"`,
			`camera=(), autoplay=*, fullscreen=(self "http://B32" "http://blog.i2p" "http://other.i2p"), usb=("http://B32" "http://blog.i2p")`},

		{imported, "", cors, "http://blog.i2p", "http://blog.i2p"},
		{imported, "Origin: http://blog.i2p", cors, "ORIGIN", "http://blog.i2p"},
		{imported, "Origin: http://B32", cors, "ORIGIN", "http://B32"},
		{listed, "Origin: http://blog.i2p", cors, "ORIGIN", "http://blog.i2p"},
		{renamed, "Origin: http://blog.i2p", cors, "ORIGIN", "http://blog.i2p"},
		{listed, "Origin: http://other.i2p", cors, "ORIGIN", "http://other.i2p"},
		{Service{}, "Origin: http://evil.i2p", cors, "http://alice", "http://B32"},
		{listed, "Origin: http://blog.i2p:81", cors, "http://alice", "http://B32"},

		{imported, "", "X-Pingback", "https://blog.i2p/rpc", "http://blog.i2p/rpc"},
		{renamed, "", "X-Pingback", "http://local.i2p/rpc", "http://B32/rpc"},
		{renamed, "Referer: http://blog.i2p/", "X-Pingback", "http://local.i2p/rpc", "http://blog.i2p/rpc"},
		{renamed, "", "Set-Cookie", "a=b; Domain=local.i2p", "a=b"},
		{Service{}, "", "Set-Cookie", "a=b; Domain=alice.example", "a=b"},
	} {
		h, b32 := reflected(t, test.settings, test.name, test.from, test.request)
		if got := strings.ReplaceAll(strings.Join(h.Values(test.name), "|"), b32, "B32"); got != test.to {
			t.Errorf("names %q, spoof-host %q, request with %q\n%s: %s\nbecame %s\n  want %s",
				test.settings.Names, test.settings.SpoofHost, test.request, test.name, test.from, got, test.to)
		}
	}
}

// TestCookiesWhenHostIsTheAddress checks that a browser keeps a cookie under every name, and shares it with
// the listed subdomains. Any other cookie is stored only once, so that a script can delete it.
func TestCookiesWhenHostIsTheAddress(t *testing.T) {
	for _, test := range []struct {
		settings Service
		domain   string
		isShared bool
	}{
		{Service{Names: []string{"blog.i2p", "forum.blog.i2p"}}, ".Blog.i2p", true},
		{Service{Names: []string{"blog.i2p"}}, "blog.i2p", false},
		{imported, "blog.i2p", false},
		{Service{}, "blog.i2p", false},
		{Service{}, "B32", false},
		{Service{}, "b32.i2p", false},
		{listed, "localhost", false},
		{renamed, "local.i2p", false},
	} {
		h, b32 := reflected(t, test.settings, "Set-Cookie", "id=1; Domain="+test.domain, "")
		jar := testkit.Must(cookiejar.New(nil))
		has := func(host string) bool { return len(jar.Cookies(&url.URL{Scheme: "http", Host: host})) > 0 }
		for _, host := range []string{"blog.i2p", b32} {
			jar.SetCookies(&url.URL{Scheme: "http", Host: host}, (&http.Response{Header: h}).Cookies())
			if !has(host) {
				t.Errorf("Domain=%s: a browser at %s rejects %q", test.domain, host, h["Set-Cookie"])
			}
		}
		if copies := len(h["Set-Cookie"]); copies > 1 && !test.isShared {
			t.Errorf("Domain=%s: the cookie is sent %d times, want once", test.domain, copies)
		}
		if got := has("forum.blog.i2p"); got != test.isShared {
			t.Errorf("Domain=%s: %q reaches a subdomain = %t, want %t", test.domain, h["Set-Cookie"], got, test.isShared)
		}
	}
}
