package plugins_test

import (
	"fmt"
	"os/exec"
	"testing"

	"github.com/onelease/onelease/backend/plugin"
	"github.com/onelease/onelease/backend/servicetest"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestConform runs the conformance tests for third-party plugins on the bundled ones.
func TestConform(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	for pkg, settings := range map[string]string{
		"plugins/echo/cmd/echo":   "",
		"plugins/site/cmd/site":   fmt.Sprintf("root = %q", t.TempDir()),
		"plugins/proxy/cmd/proxy": `target = "tcp://127.0.0.1:1"`,
	} {
		t.Run(pkg, func(t *testing.T) {
			servicetest.Conform(t, plugin.Config{Name: "it", Path: programs.Build(t, pkg), Settings: settings, StartLimit: testkit.HangLimit})
		})
	}
	t.Run("python", func(t *testing.T) {
		needsPython(t)
		servicetest.Conform(t, plugin.Config{Name: "shout", Path: "../../examples/plugin-python/shout.py", NoTLS: true, StartLimit: testkit.HangLimit})
	})
}

// needsPython skips the test if Debian's python3-grpcio is not installed, or fails it if tools are
// required.
func needsPython(t *testing.T) {
	t.Helper()
	out, err := exec.Command("/usr/bin/python3", "-c", "import grpc, tomllib").CombinedOutput()
	switch {
	case err == nil:
	case switches.On(switches.Tools):
		t.Fatalf("install python3-grpcio: %v\n%s", err, out)
	default:
		t.Skip("python3-grpcio is not installed")
	}
}
