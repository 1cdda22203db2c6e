package serviceset

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/testkit"
)

// TestReloadKeepsPorts checks that no request fails or falls through to port 0 while a built-in
// service is replaced repeatedly.
func TestReloadKeepsPorts(t *testing.T) {
	files := func(name string, port int64, text string) Service {
		root := t.TempDir()
		testkit.WriteFile(t, filepath.Join(root, "index.html"), text, 0o644)
		return Service{Name: name, Builtin: "site", Settings: tomlconf.Table{"root": root, "port": port}}
	}
	other, versions := files("other", 0, "other"), []Service{files("web", 80, "1"), files("web", 80, "2")}
	synctest.Test(t, func(t *testing.T) {
		network := embedded.Start(embedded.Config{Members: 1})
		defer network.Close()
		log := slog.New(slog.DiscardHandler)
		set, err := New(Config{Services: []Service{other, versions[0]}, DrainLimit: backend.Duration(time.Minute), Logger: log})
		if err != nil {
			t.Fatal(err)
		}
		node, err := onelease.Start(onelease.Config{Routers: network.Routers(), Service: set, Logger: log})
		if err != nil {
			t.Fatal(err)
		}
		client := http.Client{Transport: &http.Transport{DialContext: network.Remote().DialContext, DisableKeepAlives: true}}
		get := func() string {
			response, err := client.Get("http://" + node.Destination().Base32())
			if err != nil {
				return err.Error()
			}
			defer response.Body.Close()
			body, _ := io.ReadAll(response.Body)
			return string(body)
		}
		reload := func(commitErr error, next ...Service) error {
			return set.Reload(t.Context(), next, func() error { return commitErr })
		}
		time.Sleep(time.Minute)
		ctx, stop := context.WithCancel(t.Context())
		var reloads sync.WaitGroup
		reloads.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				echo := Service{Name: "echo", Builtin: "echo", Settings: tomlconf.Table{"port": int64(7), "max-streams": int64(i + 1)}}
				if err := reload(nil, other, versions[i%2], echo); err != nil {
					t.Error(err)
				}
				time.Sleep(50 * time.Millisecond)
			}
		})
		for range 20 {
			if got := get(); got != "1" && got != "2" {
				t.Errorf("response during reloads = %s, want 1 or 2", got)
			}
		}
		stop()
		reloads.Wait()
		if err := reload(nil, other, versions[1]); err != nil || get() != "2" {
			t.Errorf("Reload error = %v, want nil and the new settings served", err)
		}
		if err := reload(io.EOF, versions[0]); !errors.Is(err, io.EOF) || get() != "2" || len(set.Status()) != 2 {
			t.Errorf("failing Reload: error = %v, want EOF and unchanged services", err)
		}
		if err := reload(nil, other); err != nil || get() != "other" {
			t.Errorf("Reload error = %v, want nil and the removed service's port released", err)
		}
		if err := node.Close(); err != nil {
			t.Error(err)
		}
	})
}

// TestReloadRereadsCertificates checks that a reload replaces a proxy if and only if the content of
// its tls-ca has changed.
func TestReloadRereadsCertificates(t *testing.T) {
	certificate := func() []byte {
		public, private, err := ed25519.GenerateKey(nil)
		testkit.Check(t, err)
		template := &x509.Certificate{}
		return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: testkit.Must(x509.CreateCertificate(rand.Reader, template, template, public, private))})
	}
	file := testkit.WriteFile(t, filepath.Join(t.TempDir(), "ca.pem"), certificate(), 0o644)
	services := []Service{{Name: "web", Builtin: "proxy", Settings: tomlconf.Table{"target": "https://127.0.0.1:8443", "tls-ca": file}}}
	set, err := New(Config{Services: services, DrainLimit: backend.Duration(time.Minute), Logger: slog.New(slog.DiscardHandler)})
	testkit.Check(t, err)
	defer set.Close()
	for _, step := range []struct {
		name              string
		content           []byte
		replaced, refused bool
	}{{name: "unchanged"}, {name: "renewed", content: certificate(), replaced: true}, {name: "unchanged again"}, {name: "damaged", content: []byte("junk"), refused: true}} {
		if step.content != nil {
			testkit.WriteFile(t, file, step.content, 0o644)
		}
		before := set.current()[0]
		err := set.Reload(t.Context(), services, func() error { return nil })
		if replaced := set.current()[0] != before; replaced != step.replaced || (err != nil) != step.refused {
			t.Errorf("%s: replaced = %v, error %v; want replaced = %v, refused = %v", step.name, replaced, err, step.replaced, step.refused)
		}
	}
}
