package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/test/testkit"
)

func TestDirectRouterNeedsConsent(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "new")
	for _, command := range []string{
		"up --echo --router own",
		"up --echo --router own --cluster 127.0.0.1:1",
		"frontend --sam 127.0.0.1:1 --router own",
		"router",
	} {
		args := append(strings.Fields(command), "--dir", dir)
		fails(t, exitUsage, []string{"without an edge", "--allow-direct"}, "", args...)
	}
	if userfile.Exists(dir) {
		t.Errorf("%s exists, want a refusal before anything is created", dir)
	}
}

// TestAdviceForAForgottenEdge follows both remedies that the refusal names.
func TestAdviceForAForgottenEdge(t *testing.T) {
	t.Parallel()
	const forgotten = "dir = \"site\"\n[[service]]\nbuiltin = \"echo\"\n[[own-router]]\nname = \"a\"\n"
	path := testkit.TempFile(t, "up.toml", forgotten, 0o600)
	refusal := try(t, "", "config", "check", path)
	for _, remedy := range []string{`edge = "/var/lib/i2pd"`, "allow-direct = true at the top"} {
		if refusal.code != exitUsage || !strings.Contains(refusal.stdout, remedy) {
			t.Errorf("config check = %+v, want a refusal with %q", refusal, remedy)
		}
	}

	for _, text := range []string{
		forgotten + "edge = \"" + idleEdge(t, "XR") + "\"\n",
		"allow-direct = true\n" + forgotten,
	} {
		testkit.Check(t, os.WriteFile(path, []byte(text), 0o600))
		do(t, "config", "check", path)
	}
}
