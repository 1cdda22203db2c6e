package pki

import (
	"crypto/x509"
	"errors"
	"net/url"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/nodename"
)

const testCluster = "00112233445566778899aabbccddeeff"

func TestIdentityRoundTrip(t *testing.T) {
	for _, role := range []Role{Balancer, Frontend, Backend, Guest, Operator} {
		for _, name := range []string{"a", "fra-1.example_x", strings.Repeat("z", nodename.MaxLength)} {
			id := Identity{Cluster: NewCluster(), Role: role, Name: name}
			if parsed, err := ParseIdentity(id.String()); err != nil || parsed != id {
				t.Errorf("ParseIdentity(%v) = %v, %v; want the same identity", id, parsed, err)
			}
		}
	}
}

func TestParseIdentityRefuses(t *testing.T) {
	good := "onelease://" + testCluster + "/frontend/f1"
	if _, err := ParseIdentity(good); err != nil {
		t.Fatal(err)
	}
	for _, bad := range []string{
		"", "onelease://", good + "/", good + "/x", good + "?q", good + "#f", good + "%31", " " + good,
		strings.Replace(good, "onelease", "https", 1),
		strings.Replace(good, "onelease", "Onelease", 1),
		strings.Replace(good, testCluster, testCluster[1:], 1),
		strings.Replace(good, testCluster, strings.ToUpper(testCluster), 1),
		strings.Replace(good, "//", "//user@", 1),
		strings.Replace(good, "frontend", "root", 1),
		strings.Replace(good, "f1", "", 1),
		strings.Replace(good, "f1", "F1", 1),
		strings.Replace(good, "f1", "é", 1),
		strings.Replace(good, "f1", strings.Repeat("a", nodename.MaxLength+1), 1),
	} {
		if id, err := ParseIdentity(bad); !errors.Is(err, ErrInvalid) || id != (Identity{}) {
			t.Errorf("ParseIdentity(%q) = %v, %v; want ErrInvalid", bad, id, err)
		}
	}
}

func TestIdentityOfNeedsExactlyOneURI(t *testing.T) {
	id := Identity{Cluster: testCluster, Role: Backend, Name: "web"}
	uri := id.url()
	if got, err := IdentityOf(&x509.Certificate{URIs: []*url.URL{uri}}); err != nil || got != id {
		t.Fatalf("IdentityOf = %v, %v; want %v", got, err, id)
	}
	for name, uris := range map[string][]*url.URL{
		"none":           nil,
		"duplicate":      {uri, uri},
		"additional URI": {uri, {Scheme: "https", Host: "example.org"}},
		"other scheme":   {{Scheme: "spiffe", Host: uri.Host, Path: uri.Path}},
		"URI of a CA":    {{Scheme: scheme, Host: testCluster}},
		"escaped":        {{Scheme: scheme, Host: testCluster, Path: "/backend/web", RawPath: "/backend/%77eb"}},
	} {
		if got, err := IdentityOf(&x509.Certificate{URIs: uris}); !errors.Is(err, ErrNoIdentity) || got != (Identity{}) {
			t.Errorf("%s: IdentityOf = %v, %v; want ErrNoIdentity", name, got, err)
		}
	}
}

func FuzzParseIdentity(f *testing.F) {
	f.Add("onelease://" + testCluster + "/frontend/f1")
	f.Add("onelease://x/y/z")
	f.Fuzz(func(t *testing.T, uri string) {
		id, err := ParseIdentity(uri)
		if err != nil {
			return
		}
		if id.String() != uri {
			t.Errorf("%q parses as %q, want the same text", uri, id)
		}
		parsed, err := url.Parse(uri)
		if err != nil {
			t.Fatalf("%q is not a valid URI: %v", uri, err)
		}
		if got, err := IdentityOf(&x509.Certificate{URIs: []*url.URL{parsed}}); err != nil || got != id {
			t.Errorf("IdentityOf a certificate with URI %q = %v, %v; want the parsed identity", uri, got, err)
		}
	})
}
