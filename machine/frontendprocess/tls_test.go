package frontendprocess

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/pki"
	"github.com/onelease/onelease/internal/memconn"
)

// TestBackendTLS checks that the backend listener accepts only the cluster's backends, and that the
// guest listener also accepts its guests.
func TestBackendTLS(t *testing.T) {
	ca, foreign := newCA(t), newCA(t)
	server, guests := backendTLS(credentialsOf(t, ca, pki.Frontend)), guestTLS(credentialsOf(t, ca, pki.Frontend))
	for _, test := range []struct {
		name   string
		client *tls.Config
		ok     bool
		guest  bool
	}{
		{"backend", pki.ClientTLS(credentialsOf(t, ca, pki.Backend), pki.Frontend, ""), true, true},
		{"guest", pki.ClientTLS(credentialsOf(t, ca, pki.Guest), pki.Frontend, ""), false, true},
		{"operator", pki.ClientTLS(credentialsOf(t, ca, pki.Operator), pki.Frontend, ""), false, false},
		{"backend of another cluster", insecure(pki.ClientTLS(credentialsOf(t, foreign, pki.Backend), pki.Frontend, "")), false, false},
		{"guest of another cluster", insecure(pki.ClientTLS(credentialsOf(t, foreign, pki.Guest), pki.Frontend, "")), false, false},
		{"no certificate", &tls.Config{InsecureSkipVerify: true}, false, false},
	} {
		if err := handshake(t, server, test.client); (err == nil) != test.ok {
			t.Errorf("%s: handshake error = %v, want success = %v", test.name, err, test.ok)
		}
		if err := handshake(t, guests, test.client); (err == nil) != test.guest {
			t.Errorf("%s as a guest: handshake error = %v, want success = %v", test.name, err, test.guest)
		}
	}
}

// TestBackendName checks that a backend's name is taken from its certificate.
func TestBackendName(t *testing.T) {
	key, err := pki.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	ca := newCA(t)
	raw, err := ca.Issue(pki.Identity{Cluster: ca.Cluster(), Role: pki.Backend, Name: "web-1"}, key.Public(), time.Hour, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(raw)
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	if name, err := pki.NameOf(cert); err != nil || name != "web-1" {
		t.Errorf("pki.NameOf = %q, %v; want web-1", name, err)
	}
	if name, err := pki.NameOf(&x509.Certificate{}); err == nil {
		t.Errorf("pki.NameOf of an empty certificate = %q, want an error", name)
	}
}

// handshake performs a TLS handshake and returns the server's error.
func handshake(t *testing.T, server, client *tls.Config) error {
	t.Helper()
	ln := memconn.Listen("frontend")
	defer ln.Close()
	result := make(chan error, 1)
	go func() {
		conn, err := ln.Accept()
		if err == nil {
			err = tls.Server(conn, server).Handshake()
			conn.Close()
		}
		result <- err
	}()
	conn, err := ln.Dial(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = tls.Client(conn, client).Handshake()
	return <-result
}

func credentialsOf(t *testing.T, ca *pki.CA, role pki.Role) *pki.Reloader {
	t.Helper()
	key, err := pki.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	cert, err := ca.Issue(pki.Identity{Cluster: ca.Cluster(), Role: role, Name: "x"}, key.Public(), time.Hour, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	c, err := pki.NewCredentials(key, cert, ca.CertPEM())
	if err != nil {
		t.Fatal(err)
	}
	return pki.Static(c)
}

func newCA(t *testing.T) *pki.CA {
	t.Helper()
	ca, err := pki.NewCA(pki.NewCluster())
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

func insecure(c *tls.Config) *tls.Config {
	c.VerifyConnection = nil
	return c
}
