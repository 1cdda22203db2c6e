// Package programs builds this module's programs for tests, with compiler flags that let them share
// the build cache.
package programs

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/test/switches"
)

// Flags are the go command's flags for a release build.
const Flags = "-trimpath -buildvcs=false -gcflags=all=-dwarf=false"

// Env holds the go command's environment for a release build. Using it everywhere avoids
// recompiling packages that another test or a release has already built.
var Env = []string{"CGO_ENABLED=0", "GOFLAGS=" + Flags}

// Environ returns the whole environment for a go command that compiles this module.
//
// With the long tests enabled, it is that of a release build. The quick tests keep their own, since
// "go test" has just compiled the packages in it, and other flags would compile them all again.
func Environ() []string {
	if switches.On(switches.Long) {
		return append(os.Environ(), Env...)
	}
	return os.Environ()
}

// Build builds a main package, such as "cmd/onelease", and returns the path of the program.
// The test fails if the program recovers from a panic.
func Build(t testing.TB, pkg string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), filepath.Base(pkg))
	overlay, linkerFlag := watchPanics(t, pkg)
	cmd := exec.Command("go", "build", "-buildvcs=false", "-overlay", overlay, "-ldflags=-w "+linkerFlag,
		"-o", path, "github.com/onelease/onelease/"+pkg)
	cmd.Env = Environ()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", pkg, err, out)
	}
	return path
}
