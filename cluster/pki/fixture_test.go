package pki

import (
	"crypto/ecdsa"
	"crypto/tls"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/memconn"
)

func newTestCA(t testing.TB) *CA {
	t.Helper()
	return newTestCAOf(t, NewCluster())
}

func newTestCAOf(t testing.TB, cluster string) *CA {
	t.Helper()
	ca, err := NewCA(cluster)
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

func newTestKey(t testing.TB) *ecdsa.PrivateKey {
	t.Helper()
	key, err := NewKey()
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// node returns credentials with a certificate that ca issues at the current time.
func node(t testing.TB, ca *CA, role Role, name string) *Credentials {
	t.Helper()
	return nodeFrom(t, ca, role, name, time.Now())
}

func nodeFrom(t testing.TB, ca *CA, role Role, name string, now time.Time) *Credentials {
	t.Helper()
	return nodeWith(t, ca, newTestKey(t), Identity{Cluster: ca.Cluster(), Role: role, Name: name}, now)
}

func nodeWith(t testing.TB, ca *CA, key *ecdsa.PrivateKey, id Identity, now time.Time) *Credentials {
	t.Helper()
	cert, err := ca.Issue(id, key.Public(), 0, now)
	if err != nil {
		t.Fatal(err)
	}
	c, err := NewCredentials(key, cert, ca.CertPEM())
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// saved saves c in a new directory and returns a Reloader for it, and the directory.
func saved(t testing.TB, c *Credentials) (*Reloader, string) {
	t.Helper()
	dir := t.TempDir()
	if err := c.Save(dir); err != nil {
		t.Fatal(err)
	}
	r, err := NewReloader(dir)
	if err != nil {
		t.Fatal(err)
	}
	return r, dir
}

// An endpoint is one side of a connection, with the result of its handshake.
type endpoint struct {
	*tls.Conn
	err error
}

// handshake connects a client to a server and runs the TLS handshake.
func handshake(t testing.TB, serverConfig, clientConfig *tls.Config) (server, client endpoint) {
	t.Helper()
	b, a := memconn.Pair("balancer")
	t.Cleanup(func() { a.Close(); b.Close() })
	server.Conn, client.Conn = tls.Server(a, serverConfig), tls.Client(b, clientConfig)
	done := make(chan error)
	go func() {
		err := server.Handshake()
		if err != nil {
			a.Close()
		}
		done <- err
	}()
	client.err = client.Handshake()
	if client.err != nil {
		b.Close()
	}
	server.err = <-done
	return server, client
}

// exchange sends one byte in each direction.
func exchange(t testing.TB, server, client endpoint) {
	t.Helper()
	for _, pair := range [][2]endpoint{{server, client}, {client, server}} {
		if _, err := pair[0].Write([]byte("x")); err != nil {
			t.Fatal(err)
		}
		if _, err := pair[1].Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
	}
}

// insecureConfig returns a configuration that presents the certificate of c and accepts any peer,
// as an attacker or a broken program would. A refusal can then only come from the other side.
func insecureConfig(c *Credentials) *tls.Config {
	return &tls.Config{
		InsecureSkipVerify: true,
		ClientAuth:         tls.RequestClientCert,
		Certificates:       []tls.Certificate{*c.certificate()},
	}
}
