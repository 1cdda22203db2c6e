package main

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestConfigImport(t *testing.T) {
	t.Parallel()
	keys := keyFile(t)
	file, out := filepath.Join(filepath.Dir(keys), "tunnels.conf"), filepath.Join(t.TempDir(), "up.toml")
	text := "[web]\ntype = http\nhost = 127.0.0.1\nport = 8080\ngzip = true\nkeys = " + filepath.Base(keys) + "\n"
	write(t, file, text)
	for router, want := range map[string]string{"own": "[[own-router]]", "a=127.0.0.1:1": `address = "127.0.0.1:1"`} {
		r := try(t, "", "config", "import", file, "--router", router)
		if r.code != 0 || !strings.Contains(r.out, want) || !strings.Contains(r.said, "[web] options not carried over: gzip") {
			t.Errorf("%+v", r)
		}
		if strings.Contains(r.said, "joins the public I2P network") != (router == "own") {
			t.Errorf("--router %s: %s", router, r.said)
		}
		write(t, out, r.out)
		do(t, "config", "check", out)
	}
	write(t, file, text+"i2cp.leaseSetType = 5\n")
	if r := try(t, "", "config", "import", file); r.code != exitUsage || r.out != "" || !strings.Contains(r.said, "tunnels.conf:7: [web] i2cp.leaseSetType") {
		t.Errorf("%+v", r)
	}
	fails(t, exitUsage, []string{"no file given"}, "", "config", "import")
}
