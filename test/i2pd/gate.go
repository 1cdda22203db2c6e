package i2pd

import (
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/switches"
)

const defaultBinary = "/usr/sbin/i2pd"

// ErrNoBinary means that no i2pd is installed where this package looks for one.
var ErrNoBinary = errors.New("no i2pd found")

// errNotInside is the value of setup until Main has moved the tests into their namespace.
var errNotInside = errors.New(
	"not inside an isolated network namespace: add func TestMain(m *testing.M) { os.Exit(i2pd.Main(m)) } to this package")

// setup is nil once routers can be started in this process. Main sets it before any test runs.
var setup = errNotInside

// Require skips the test unless tests with real routers are enabled. If they are enabled but cannot
// run here, it fails the test. Start calls it; call it directly in tests that do expensive work
// before Start.
func Require(tb testing.TB) {
	tb.Helper()
	RequireThat(tb, func() error {
		_, err := findBinary()
		return err
	})
}

// RequireThat is like Require for tests that use routers other than the installed i2pd. available
// returns an error that describes what is missing and how to get it.
func RequireThat(tb testing.TB, available func() error) {
	tb.Helper()
	if file := testFile(); file != "" && !strings.HasSuffix(file, fileSuffix) {
		tb.Fatalf("a test with real routers is in %s: put it into a file whose name ends with %s, where \"make test-i2pd\" finds it", file, fileSuffix)
	}
	if enabled() {
		if err := available(); err != nil {
			tb.Fatalf("%s includes %s, but %v", switches.Env, switches.I2PD, err)
		}
	}
	requireNamespace(tb)
}

// requireNamespace stops a test that is not in the network namespace of the tests with real routers. It
// would change the machine's own network, or lack the rights for that.
func requireNamespace(tb testing.TB) {
	tb.Helper()
	if !enabled() {
		tb.Skipf("slow, needs real routers: set %s=%s to run it", switches.Env, switches.I2PD)
	}
	if setup != nil {
		tb.Fatalf("%s includes %s, but %v", switches.Env, switches.I2PD, setup)
	}
}

// fileSuffix is the required suffix of test files that need real routers.
const fileSuffix = "i2pd_test.go"

// testFile returns the file name of the test that runs in this goroutine, or "" if there is none.
func testFile() string {
	callers := make([]uintptr, 64)
	frames := runtime.CallersFrames(callers[:runtime.Callers(2, callers)])
	for file := ""; ; {
		frame, more := frames.Next()
		if frame.Function == "testing.tRunner" {
			return filepath.Base(file)
		}
		if file = frame.File; !more {
			return ""
		}
	}
}

// RequireTool calls Require, and returns the path of another program that the test needs. The
// program is looked up in PATH and in /usr/sbin.
func RequireTool(tb testing.TB, name string) string {
	tb.Helper()
	Require(tb)
	for _, path := range []string{name, "/usr/sbin/" + name} {
		if found, err := exec.LookPath(path); err == nil {
			return found
		}
	}
	tb.Fatalf("no %s in PATH or in /usr/sbin: install it (apt-get install %[1]s; its service need not run)", name)
	return ""
}

// Binary calls Require, and returns the path of the i2pd that tests use. It is for tests that run a
// router outside any Network.
func Binary(tb testing.TB) string {
	tb.Helper()
	Require(tb)
	path, err := findBinary()
	if err != nil {
		tb.Fatal(err)
	}
	return path
}

// BinaryOf is like Binary for one of the versions that Config accepts.
func BinaryOf(tb testing.TB, version string) string {
	tb.Helper()
	found, err := findVersion(version)
	RequireThat(tb, func() error { return err })
	return found.path
}

func enabled() bool { return switches.On(switches.I2PD) }

// findBinary returns the path of the i2pd to run: the one that ONELEASE_TEST selects by path or by
// version (as in Config), or else the installed one.
func findBinary() (string, error) {
	path := switches.Value(switches.I2PD)
	if path == Oldest || path == Newest || (path != "" && path[0] >= '0' && path[0] <= '9') {
		found, err := findVersion(path)
		return found.path, err
	}
	if path != "" {
		if _, err := exec.LookPath(path); err != nil {
			return "", fmt.Errorf("%w: %w: correct %s, or specify i2pd without a path to search for it", ErrNoBinary, err, switches.Env)
		}
		return path, nil
	}
	for _, path := range []string{"i2pd", defaultBinary} {
		if found, err := exec.LookPath(path); err == nil {
			return found, nil
		}
	}
	return "", fmt.Errorf("%w in PATH or at %s: install it (apt-get install i2pd; its service need not run), or set %s=i2pd=PATH",
		ErrNoBinary, defaultBinary, switches.Env)
}

// version asks the binary for its version, such as "2.45.1".
func version(binary string) (string, error) {
	out, err := exec.Command(binary, "--version").Output()
	if err != nil {
		return "", fmt.Errorf("%s --version: %w", binary, err)
	}
	return parseVersion(string(out))
}

// parseVersion parses the first line of "i2pd --version", such as "i2pd version 2.45.1 (0.9.57)".
func parseVersion(out string) (string, error) {
	line, _, _ := strings.Cut(out, "\n")
	fields := strings.Fields(line)
	if len(fields) < 3 || fields[0] != "i2pd" || fields[1] != "version" {
		return "", fmt.Errorf("i2pd --version: unexpected output %q", line)
	}
	return fields[2], nil
}
