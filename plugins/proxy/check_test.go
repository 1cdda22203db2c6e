package proxy

import (
	"cmp"
	"net/http"
	"strings"
	"testing"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

// A destinationNode is a Node that has only a Destination.
type destinationNode struct {
	backend.Node
	dest i2p.Destination
}

func (n destinationNode) Destination() i2p.Destination { return n.dest }

// newChecker returns a checker for an HTTP target.
func newChecker(t *testing.T, s Service, handler http.HandlerFunc) *checker {
	s.Target = startTarget(t, handler).URL
	p := testkit.Must(s.prepare())
	p.site, p.health.log = testkit.Keys(t).Destination, node{w: &world{}}.Logger()
	p.b32, p.node = p.site.Base32(), destinationNode{dest: p.site}
	return &checker{proxy: p, dialTimeout: dialTimeout}
}

// TestCheckRequest checks what a check requests, and which statuses pass it.
func TestCheckRequest(t *testing.T) {
	for _, test := range []struct {
		path, host string
		passes     map[int]bool
	}{
		{"", "", map[int]bool{200: true, 401: true, 404: true, 502: false}},
		{"/primary?x=1", "shop.i2p", map[int]bool{200: true, 302: true, 404: false, 503: false}},
	} {
		for status, want := range test.passes {
			s := Service{CheckPath: test.path, Names: strings.Fields("b32 " + test.host)}
			c := newChecker(t, s, func(w http.ResponseWriter, r *http.Request) {
				path, host := cmp.Or(test.path, "/"), cmp.Or(test.host, r.Header.Get(headerB32))
				if r.RequestURI != path || r.Host != host {
					t.Errorf("check requests %s of %s, want %s of %s", r.RequestURI, r.Host, path, host)
				}
				w.WriteHeader(status)
			})
			if err := c.check(t.Context(), backend.Duty{Candidate: test.path == ""}); (err == nil) != want {
				t.Errorf("check of %q with status %d = %v, want healthy = %v", test.path, status, err, want)
			}
		}
	}
}

func TestCheckPathIsValidated(t *testing.T) {
	for _, s := range []Service{
		{Target: "http://127.0.0.1:1", CheckPath: "health"},
		{Target: "http://127.0.0.1:1", CheckPath: "http://example.org/"},
		{Target: "http://127.0.0.1:1", CheckPath: "/%zz"},
		{Target: "tcp://127.0.0.1:1", CheckPath: "/"},
	} {
		if err := s.Check(); err == nil || !strings.Contains(err.Error(), "check-path") {
			t.Errorf("Check with %q for %s = %v, want an error that names the setting", s.CheckPath, s.Target, err)
		}
	}
}

func TestServerErrorClosesTheConnection(t *testing.T) {
	target := startTarget(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/broken" {
			w.WriteHeader(http.StatusBadGateway)
		}
	})
	w := newWorld(t, &Service{Target: target.URL})
	client := &http.Client{Transport: new(http.Transport)}
	defer client.CloseIdleConnections()
	for path, want := range map[string]bool{"/": false, "/broken": true} {
		response := testkit.Must(client.Get("http://" + w.addr + path))
		response.Body.Close()
		if response.Close != want {
			t.Errorf("connection closed after %s = %v, want %v", path, response.Close, want)
		}
	}
}
