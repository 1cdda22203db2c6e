package pki

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

func TestReloadUnderUse(t *testing.T) {
	ca := newTestCA(t)
	b := node(t, ca, Balancer, "b1")
	files, dir := saved(t, b)
	serverConfig := ServerTLS(files)
	clientConfig := ClientTLS(Static(node(t, ca, Frontend, "f1")), "", "")
	oldServer, oldClient := handshake(t, serverConfig, clientConfig)
	exchange(t, oldServer, oldClient)

	next := nodeWith(t, ca, b.key(), b.Identity(), time.Now().Add(time.Minute))
	if err := next.Replace(dir); err != nil {
		t.Fatal(err)
	}
	_, client := handshake(t, serverConfig, clientConfig)
	if got := client.ConnectionState().PeerCertificates[0]; !got.Equal(b.leaf) {
		t.Error("the new certificate is used before Reload")
	}
	if err := files.Reload(); err != nil {
		t.Fatal(err)
	}
	server, client := handshake(t, serverConfig, clientConfig)
	if got := client.ConnectionState().PeerCertificates[0]; !got.Equal(next.leaf) {
		t.Error("a connection made after Reload uses the old certificate")
	}
	exchange(t, server, client)
	exchange(t, oldServer, oldClient)
}

func TestReloadedClientPresentsTheNewCertificate(t *testing.T) {
	ca := newTestCA(t)
	f := node(t, ca, Frontend, "f1")
	files, dir := saved(t, f)
	clientConfig := ClientTLS(files, "", "")
	next := nodeWith(t, ca, f.key(), f.Identity(), time.Now().Add(time.Minute))
	if err := errors.Join(next.Replace(dir), files.Reload()); err != nil {
		t.Fatal(err)
	}
	server, _ := handshake(t, ServerTLS(Static(node(t, ca, Balancer, "b1"))), clientConfig)
	if got := server.ConnectionState().PeerCertificates[0]; !got.Equal(next.leaf) {
		t.Error("the client presented the old certificate after Reload")
	}
}

// TestReplacingTheCA checks a CA rotation: ca.crt first holds both CAs, and then only the new one.
func TestReplacingTheCA(t *testing.T) {
	first := newTestCA(t)
	second := newTestCAOf(t, first.Cluster())
	b := node(t, first, Balancer, "b1")
	files, dir := saved(t, b)
	serverConfig := ServerTLS(files)
	newcomer := ClientTLS(Static(node(t, second, Frontend, "f1")), "", "")
	newcomer.VerifyConnection = nil // the newcomer does not trust the first CA
	connect := func() error { server, _ := handshake(t, serverConfig, newcomer); return server.err }
	if err := connect(); !errors.Is(err, ErrUntrusted) {
		t.Fatalf("handshake before the second CA is trusted = %v, want ErrUntrusted", err)
	}
	path := filepath.Join(dir, "ca.crt")
	os.WriteFile(path, append(first.CertPEM(), second.CertPEM()...), 0o600)
	if err := errors.Join(files.Reload(), connect()); err != nil {
		t.Fatal("reload and handshake with both CAs trusted:", err)
	}
	os.WriteFile(path, second.CertPEM(), 0o600)
	if err := files.Reload(); !errors.Is(err, ErrUntrusted) {
		t.Errorf("Reload without the CA of the node's own certificate = %v, want ErrUntrusted", err)
	}
	os.WriteFile(path, append(first.CertPEM(), second.CertPEM()...), 0o600)
	cert, _ := second.Issue(b.Identity(), b.key().Public(), 0, time.Now())
	next, err := NewCredentials(b.key(), cert, second.CertPEM())
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(next.Replace(dir), files.Reload(), connect()); err != nil {
		t.Error("reload and handshake with only the second CA trusted:", err)
	}
	server, _ := handshake(t, serverConfig, insecureConfig(node(t, first, Frontend, "f2")))
	if !errors.Is(server.err, ErrUntrusted) {
		t.Errorf("handshake with a certificate of the first CA = %v, want ErrUntrusted", server.err)
	}
}

func TestFailedReloadKeepsTheOld(t *testing.T) {
	ca := newTestCA(t)
	b := node(t, ca, Balancer, "b1")
	expired := nodeWith(t, ca, b.key(), b.Identity(), time.Now().Add(-2*DefaultLife))
	for name, c := range map[string]struct {
		files *Credentials
		want  error
	}{
		"another cluster": {node(t, newTestCA(t), Balancer, "b1"), ErrChanged},
		"another name":    {node(t, ca, Balancer, "b2"), ErrChanged},
		"another role":    {node(t, ca, Frontend, "b1"), ErrChanged},
		"expired":         {expired, ErrExpired},
		"none":            {nil, os.ErrNotExist},
	} {
		files, dir := saved(t, b)
		for _, name := range names(t, dir) {
			os.Remove(filepath.Join(dir, name))
		}
		if c.files != nil {
			if err := c.files.Save(dir); err != nil {
				t.Fatal(err)
			}
		}
		if err := files.Reload(); !errors.Is(err, c.want) || !strings.Contains(err.Error(), dir) || !strings.Contains(err.Error(), "keeping the certificate") {
			t.Errorf("%s: Reload = %v, want %v naming the directory", name, err, c.want)
		}
		if got := files.Credentials(); !got.leaf.Equal(b.leaf) {
			t.Errorf("%s: the rejected certificate is in use, want the previous one", name)
		}
	}
}

func TestNewReloaderRefusesAnExpiredCertificate(t *testing.T) {
	dir := t.TempDir()
	c := nodeFrom(t, newTestCA(t), Backend, "web", time.Now().Add(-2*DefaultLife))
	if err := c.Save(dir); err != nil {
		t.Fatal(err)
	}
	if _, err := NewReloader(dir); !errors.Is(err, ErrExpired) || !strings.Contains(err.Error(), dir) || !strings.Contains(err.Error(), "renew with") {
		t.Errorf("NewReloader = %v, want ErrExpired with the directory and a hint", err)
	}
}

// TestConcurrentReloads runs handshakes and reloads concurrently, for the race detector.
func TestConcurrentReloads(t *testing.T) {
	ca := newTestCA(t)
	files, _ := saved(t, node(t, ca, Balancer, "b1"))
	serverConfig, clientConfig := ServerTLS(files), ClientTLS(files, "", "b1")
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			if server, client := handshake(t, serverConfig, clientConfig); server.err != nil || client.err != nil {
				t.Errorf("handshake failed: server %v, client %v", server.err, client.err)
			}
		})
		wg.Go(func() {
			if err := files.Reload(); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
}
