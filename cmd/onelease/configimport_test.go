package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

func TestConfigImport(t *testing.T) {
	t.Parallel()
	keys := keyFile(t)
	file, out := filepath.Join(filepath.Dir(keys), "tunnels.conf"), filepath.Join(t.TempDir(), "up.toml")
	text := "[web]\ntype = http\nhost = 127.0.0.1\nport = 8080\ngzip = true\nkeys = " + filepath.Base(keys) + "\n"
	testkit.WriteFile(t, file, text, 0o644)
	for router, want := range map[string]string{"own": "[[own-router]]", "a=127.0.0.1:1": `address = "127.0.0.1:1"`} {
		r := try(t, "", "config", "import", file, "--router", router)
		if r.code != 0 || !strings.Contains(r.stdout, want) || !strings.Contains(r.stderr, "[web] options not carried over: gzip") {
			t.Errorf("config import = %+v, want %q and a warning about gzip", r, want)
		}
		if strings.Contains(r.stderr, "--allow-direct") != (router == "own") {
			t.Errorf("--router %s: stderr %q, want a note on allow-direct only for an Onelease router", router, r.stderr)
		}

		testkit.WriteFile(t, out, r.stdout, 0o644)
		if router == "own" {
			if check := try(t, "", "config", "check", out); !strings.Contains(check.stdout, "allow-direct") {
				t.Errorf("config check = %+v, want a refusal, since an import gives no consent", check)
			}
			testkit.WriteFile(t, out, "allow-direct = true\n"+r.stdout, 0o644)
		}
		do(t, "config", "check", out)
	}
	testkit.WriteFile(t, file, text+"i2cp.leaseSetType = 5\n", 0o644)
	if r := try(t, "", "config", "import", file); r.code != exitUsage || r.stdout != "" || !strings.Contains(r.stderr, "tunnels.conf:7: [web] i2cp.leaseSetType") {
		t.Errorf("config import = %+v, want a usage error for line 7", r)
	}
	fails(t, exitUsage, []string{"no file given"}, "", "config", "import")
}

func TestConfigImportIncludesStoppedTunnel(t *testing.T) {
	t.Parallel()
	keys := keyFile(t)
	text := "name=I2P webserver\ntype=httpserver\ntargetHost=127.0.0.1\ntargetPort=7658\nstartOnLoad=false\noption.inbound.length=1\nprivKeyFile=" + keys
	file := testkit.TempFile(t, "i2ptunnel.config", text, 0o644)
	fails(t, exitUsage, []string{"--include 'I2P webserver'"}, "", "config", "import", file)
	r := try(t, "", "config", "import", file, "--include", "I2P webserver")
	if r.code != 0 || !strings.Contains(r.stdout, "127.0.0.1:7658") || !strings.Contains(r.stderr, "only one hop") {
		t.Errorf("import with --include = %+v, want the site and a warning about its hops", r)
	}
}
