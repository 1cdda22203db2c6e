package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/monitor/rolestatus"
	"github.com/onelease/onelease/test/testkit"
)

// TestMistakes checks that the errors for common beginner mistakes suggest the next step.
func TestMistakes(t *testing.T) {
	t.Parallel()
	pem := secretFile(t, "-----BEGIN PRIVATE KEY-----\nMC4CAQAwBQYDK2VwBCIEIGFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFh\n-----END PRIVATE KEY-----\n")
	nowhere, empty := filepath.Join(testkit.SocketDir(t), "nowhere"), testkit.SocketDir(t)
	sites := testkit.TempFile(t, "sites.toml", "service = [{ builtin = 'echo' }]", 0o644)
	app := testkit.TempFile(t, "app", "", 0o755)
	for _, c := range []struct {
		code int
		want []string
		args []string
	}{
		{exitFailed, []string{"PEM files hold TLS or SSH keys", "of i2pd or Java I2P"}, []string{"key", "show", pem}},
		{exitUsage, []string{"PEM files hold TLS or SSH keys"}, []string{"up", "--dir", nowhere, "--router", "a=127.0.0.1:1", "--echo", "--keys", pem}},
		{exitUsage, []string{"directory " + nowhere + " does not exist", "give the --dir"}, []string{"status", "--dir", nowhere}},
		{exitUsage, []string{"directory " + nowhere + " does not exist", "give the --dir"}, []string{"drain", "a", "--dir", nowhere}},
		{exitUsage, []string{"directory " + nowhere + " does not exist"}, []string{"doctor", "--dir", nowhere}},
		{exitUsage, []string{"did you mean --dir " + empty}, []string{"status", empty}},
		{exitUsage, []string{"did you mean --config " + sites}, []string{"up", sites}},
		{exitUsage, []string{"did you mean --plugin " + app}, []string{"simnet", app}},
		{exitUsage, []string{"has no host", "127.0.0.1:7680"}, []string{"status", "--admin", ":7680"}},
		{exitUsage, []string{"takes the file of a token"}, []string{"up", "--dir", testkit.SocketDir(t), "--router", "a=127.0.0.1:1", "--echo", "--cluster", testkit.ReserveAddr(t), "--join", "127.0.0.1:7662"}},
		{exitUsage, []string{"apply --dry-run " + sites}, []string{"config", "check", sites}},
		{exitUsage, []string{"for a separate node, add --role"}, []string{"cluster", "invite", "--dir", empty, "--name", "b2"}},
		{exitUsage, []string{"omit --role for a machine"}, []string{"cluster", "invite", "--dir", empty, "--role", "machine"}},
		{exitUsage, []string{`did you mean status?`}, []string{"statsu"}},
		{exitFailed, []string{"directory " + nowhere + " does not exist", "check the path"}, []string{"plugin", "reload", "site", "--dir", nowhere}},
		{exitFailed, []string{"no node responds in " + empty, "start it"}, []string{"status", "--dir", empty}},
		{exitFailed, []string{"onelease up is not running with --dir " + empty, "start it"}, []string{"drain", "a", "--dir", empty}},
		{exitUsage, []string{"give its --i2cp"}, []string{"simnet", "kill", "a"}},
		{exitFailed, []string{"onelease simnet is not running"}, []string{"simnet", "kill", testkit.ReserveAddr(t)}},
	} {
		fails(t, c.code, c.want, "", c.args...)
	}

	for _, args := range [][]string{{"stop"}, {"status", nowhere}, {"status", pem}} {
		if r := try(t, "", args...); r.code != exitUsage || strings.Contains(r.stderr, "did you mean") {
			t.Errorf("onelease %q = %+v, want a usage error without a suggestion", args, r)
		}
	}
	if r := try(t, "", "config", "check", "--role", "up", sites); !strings.Contains(r.stdout+r.stderr, "apply --dry-run") {
		t.Errorf("config check of a definition = %+v, want it to name apply --dry-run", r)
	}
}

func TestRebootPermissionNamesDependentSites(t *testing.T) {
	o := &rolestatus.Overview{Destinations: []rolestatus.DestinationOverview{{Name: "blog"}, {Name: "shop", DependsOn: []string{"west"}}}}
	if got, want := rebootPermission(o), "One machine may be rebooted now, but site shop depends on west."; got != want {
		t.Errorf("rebootPermission = %q, want %q", got, want)
	}
}
