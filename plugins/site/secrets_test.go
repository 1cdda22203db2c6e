package site

import (
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/onelease/onelease/backend/servicetest"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// checkRefused checks that the response for path is the same as for a missing file.
func checkRefused(t *testing.T, s Service, path string, header ...string) {
	t.Helper()
	got, want := request(t, s, "GET", path, header...), request(t, s, "GET", "/missing", header...)
	if got.Code != http.StatusNotFound || fmt.Sprint(got.Header(), got.Body) != fmt.Sprint(want.Header(), want.Body) {
		t.Errorf("GET %s = %d %v %.40q, want the response for a missing file", path, got.Code, got.Header(), got.Body)
	}
}

// TestSecretsAreRecognisedByContent checks that each kind of secret is refused even if it is copied
// into a site under a harmless name.
func TestSecretsAreRecognisedByContent(t *testing.T) {
	contents := map[string]string{"join token": "onelease-join-v1." + strings.Repeat("Ab3-", 40) + "\n"}
	for _, name := range []string{
		"0.1/keys/site.dat", "0.1/keys/site.b64", "0.1/keys/offline.dat", "0.1/up/ledger.bin", "0.1/sam/users", "0.1/cluster/identity", "0.1/cluster/state.backup",
		"0.1/cluster/b1/node.key", "0.1/cluster/b1/ca.key.sealed", "0.1/alone/b1/destination.age",
		"0.1/config/up.toml", "0.1/config/backend.toml", "0.1/config/balancer.toml", "0.1/config/frontend.toml", "0.1/config/sam.toml",
		"0.2/config/router.toml", "0.2/router/router.keys", "0.2/router/router.access", "0.2/sessions/sessions.1",
	} {
		contents[name] = goldenfiles.Read(t, name)
	}
	for name, content := range contents {
		t.Run(name, func(t *testing.T) {
			s := Service{Root: t.TempDir(), List: true}
			for _, file := range []string{"photo.png", "404.html", "dir/index.html", "app.js.gz"} {
				testkit.WriteFile(t, filepath.Join(s.Root, file), content, 0o644)
			}
			testkit.WriteFile(t, s.Root+"/app.js", "script", 0o644)
			testkit.Check(t, os.Symlink("photo.png", s.Root+"/link.txt"))
			checkRefused(t, s, "/photo.png")
			checkRefused(t, s, "/photo.png", "Range: bytes=0-9")
			checkRefused(t, s, "/link.txt")
			for _, path := range []string{"/", "/missing", "/dir/", "/app.js"} {
				body := request(t, s, "GET", path, "Accept-Encoding: gzip").Body.String()
				if strings.Contains(body, content) || strings.Contains(body, "photo") {
					t.Errorf("GET %s = %.60q, want neither the secret nor its name", path, body)
				}
			}
		})
	}
}

func TestStateDirectoriesAndPasswordsAreRefused(t *testing.T) {
	s := Service{Root: t.TempDir(), List: true}
	testkit.Check(t, os.CopyFS(s.Root+"/state", os.DirFS(goldenfiles.Unpack(t, "0.2/router"))))
	testkit.Check(t, os.Symlink("state/peers.json", s.Root+"/peers.json"))
	testkit.Check(t, os.Symlink("state", s.Root+"/alias"))
	testkit.WriteFile(t, s.Root+"/admin-token", "correct horse\n", 0o600)
	password := testkit.TempFile(t, "password", "battery staple\n", 0o600)
	testkit.Must(userfile.ReadSecret(password, "password"))
	testkit.Check(t, os.Link(password, s.Root+"/notes.txt"))
	for _, path := range []string{"/state", "/state/", "/state/netdb", "/peers.json", "/alias/netdb", "/admin-token", "/notes.txt"} {
		checkRefused(t, s, path)
	}
}

func TestOrdinaryFilesAreNoSecrets(t *testing.T) {
	s := Service{Root: t.TempDir()}
	destination := testkit.Keys(t).Destination
	for name, content := range map[string]string{
		"robots.txt":         "User-agent: *",
		"hosts.txt":          "site.i2p=" + destination.Base64() + "\n",
		"destination.txt":    destination.Base64(),
		"ca.crt":             goldenfiles.Read(t, "0.1/cluster/b1/ca.crt"),
		"tutorial.html":      "<pre>\n-----BEGIN PRIVATE KEY-----\n...\n</pre>",
		"Cargo.toml":         "[package]\nname = \"x\"\n",
		"LICENSE":            "Permission is granted\nto anybody.\n",
		".well-known/policy": "none",
	} {
		testkit.WriteFile(t, filepath.Join(s.Root, name), content, 0o600)
		if w := request(t, s, "GET", "/"+name); w.Code != http.StatusOK {
			t.Errorf("GET /%s = %d, want 200", name, w.Code)
		}
	}
}

func TestStartWarnsOfSecrets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root := t.TempDir()
		testkit.WriteFile(t, root+"/site.dat", testkit.Keys(t).Bytes(), 0o600)
		testkit.WriteFile(t, root+"/site-1/ledger.bin", "", 0o600)
		var log logtest.Buffer
		servicetest.Start(t, &Service{Root: root}, servicetest.Options{Logger: slog.New(slog.NewTextHandler(&log, nil))})
		synctest.Wait()
		for _, want := range []string{`file=site.dat kind="key file"`, `file=site-1 kind="state directory"`} {
			if !strings.Contains(log.String(), want) {
				t.Errorf("log lacks %s:\n%s", want, log.String())
			}
		}
		if err := (&Service{Root: root + "/site-1"}).Serve(t.Context(), nil); err == nil || !strings.Contains(err.Error(), "keys and state") {
			t.Errorf("Serve of a state directory = %v, want a refusal", err)
		}
	})
}
