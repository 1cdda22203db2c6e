package main

import (
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/internal/testkit"
)

// TestMistakes checks that the errors for common beginner mistakes suggest the next step.
func TestMistakes(t *testing.T) {
	t.Parallel()
	pem := secretFile(t, "-----BEGIN PRIVATE KEY-----\nMC4CAQAwBQYDK2VwBCIEIGFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFh\n-----END PRIVATE KEY-----\n")
	nowhere, empty := filepath.Join(t.TempDir(), "nowhere"), t.TempDir()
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
		{exitUsage, []string{`did you mean --dir site-1?`}, []string{"status", "site-1"}},
		{exitUsage, []string{`did you mean status?`}, []string{"statsu"}},
		{exitFailed, []string{"directory " + nowhere + " does not exist", "check the path"}, []string{"plugin", "reload", "site", "--dir", nowhere}},
		{exitFailed, []string{"no node responds in " + empty, "start it"}, []string{"status", "--dir", empty}},
		{exitFailed, []string{"onelease up is not running with --dir " + empty, "start it"}, []string{"drain", "a", "--dir", empty}},
		{exitUsage, []string{"give its --i2cp"}, []string{"simnet", "kill", "a"}},
		{exitFailed, []string{"onelease simnet is not running"}, []string{"simnet", "kill", testkit.ReserveAddr(t)}},
	} {
		fails(t, c.code, c.want, "", c.args...)
	}
}
