package samprocess

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/machine/routers"
	"github.com/onelease/onelease/machine/samport"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/plugins/sambridge"
	"github.com/onelease/onelease/test/testkit/admintest"
)

// writePair writes a certificate with that serial number, and its key.
func writePair(t *testing.T, dir string, serial int64) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := x509.Certificate{SerialNumber: big.NewInt(serial), Subject: pkix.Name{CommonName: "sam"}, NotAfter: time.Now().Add(time.Hour)}
	cert, err := x509.CreateCertificate(rand.Reader, &template, &template, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	for name, block := range map[string]*pem.Block{"cert": {Type: "CERTIFICATE", Bytes: cert}, "key": {Type: "PRIVATE KEY", Bytes: der}} {
		if err := os.WriteFile(filepath.Join(dir, name), pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// TestReload checks that new connections use a reloaded certificate, and that an unusable file
// causes the whole reload to be refused.
func TestReload(t *testing.T) {
	dir := t.TempDir()
	writePair(t, dir, 1)
	cfg := Config{
		Listen: []string{"127.0.0.1:0"}, UDP: NoUDP,
		Settings: samport.Settings{Users: filepath.Join(dir, "users"), TLSCert: filepath.Join(dir, "cert"), TLSKey: filepath.Join(dir, "key")},
		Routers:  []routers.Router{{Name: "a", Address: "127.0.0.1:1"}},
	}
	if err := os.WriteFile(cfg.Users, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	b, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- b.Run(ctx) }()
	defer func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()
	serial := func() int64 {
		conn, err := tls.Dial("tcp", b.Addrs()[0], &tls.Config{InsecureSkipVerify: true})
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		return conn.ConnectionState().PeerCertificates[0].SerialNumber.Int64()
	}
	writePair(t, dir, 2)
	if got := serial(); got != 1 {
		t.Errorf("certificate serial before reload = %d, want 1", got)
	}
	if err := os.Remove(cfg.Users); err != nil { // as at startup, a missing file means that there are no users
		t.Fatal(err)
	}
	if err := b.Reload(cfg); err != nil || serial() != 2 {
		t.Errorf("Reload error = %v, certificate serial = %d; want nil and 2", err, serial())
	}
	if err := os.WriteFile(cfg.Users, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	writePair(t, dir, 3)
	if err := os.Chmod(cfg.Users, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := b.Reload(cfg); err == nil || serial() != 2 {
		t.Errorf("Reload with a world-readable users file: error = %v, serial = %d; want an error and 2", err, serial())
	}
	if err := errors.Join(os.Chmod(cfg.Users, 0o600), os.Chmod(cfg.TLSKey, 0o644)); err != nil {
		t.Fatal(err)
	}
	if err := b.Reload(cfg); err == nil || serial() != 2 {
		t.Errorf("Reload with a world-readable key: error = %v, serial = %d; want an error and 2", err, serial())
	}
	plain, others := cfg, cfg
	plain.TLSCert, plain.TLSKey = "", ""
	others.Users = filepath.Join(dir, "others")
	if err := b.Reload(plain); !errors.Is(err, samport.ErrTLS) {
		t.Errorf("Reload without TLS: error = %v, want errTLS", err)
	}
	if err := b.Reload(others); !errors.Is(err, samport.ErrUsers) {
		t.Errorf("Reload with another users file: error = %v, want errUsers", err)
	}
}

// newBridge returns a Bridge whose routers are unreachable.
func newBridge(t *testing.T) *Bridge {
	t.Helper()
	b, err := New(Config{
		Listen: []string{"127.0.0.1:0"}, UDP: NoUDP,
		Routers: []routers.Router{{Name: "a", Address: "127.0.0.1:1"}, {Name: "b", Address: "127.0.0.1:1", Roles: []string{routers.Publisher}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	return b
}

// TestWatch checks that a bridge is ready only while a member and a publisher are up.
func TestWatch(t *testing.T) {
	b := newBridge(t)
	code, text := admintest.Readiness(b.Watch())
	if code != 503 || !strings.Contains(text, "[!] router a: unreachable") || !strings.Contains(text, "[-] members: none is up") {
		t.Errorf("readiness without routers: status %d, want 503 with no member up:\n%s", code, text)
	}
	for up, c := range map[string]struct {
		code int
		line string
	}{
		"ab": {200, "[+] members: 1 up\n[+] publishers: 1 up\n"},
		"a":  {503, "[+] members: 1 up\n[-] publishers: none is up: LeaseSets are not published, so new visitors will not find the address\n"},
		"b":  {503, "[-] members: none is up: no visitor can be served\n[+] publishers: 1 up\n"},
	} {
		s := &admin.Snapshot{Role: admin.RoleSAM}
		b.checkRouters(s, []assembly.RouterStatus{{Name: "a", Up: strings.Contains(up, "a")}, {Name: "b", Up: strings.Contains(up, "b")}})
		if code, text := admintest.Readiness(s); code != c.code || !strings.HasSuffix(text, c.line) {
			t.Errorf("with routers %s up: status %d, want %d with %q:\n%s", up, code, c.code, c.line, text)
		}
	}
}

func TestWatchMetrics(t *testing.T) {
	s := newBridge(t).Watch()
	measured := &admin.Snapshot{Role: admin.RoleSAM}
	samport.Measure(measured, sambridge.Status{Sessions: map[string]int{"STREAM": 2}})
	watchOneleaseRouters(measured, &assembly.OwnStatus{Routers: []assembly.OwnRouterStatus{{Name: "a"}}, Drops: map[string]uint64{"no_tunnel": 1}})
	admintest.Complete(t, s, measured)
}
