package programs

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// compilerFlag matches the flags of the go command that decide whether a compiled package can be reused.
var compilerFlag = regexp.MustCompile(`-(trimpath|race|cover|tags|gcflags|asmflags)[^\s'"]*`)

// TestOneCompilation checks that make build, make package, the stages and the programs that their
// tests build all use the same compiler flags.
func TestOneCompilation(t *testing.T) {
	want := compilerFlag.FindAllString(Flags, -1)
	for file, prefix := range map[string]string{
		"Makefile":           "PROGRAM_FLAGS := ",
		"packaging/build.sh": "go build ",
	} {
		text, err := os.ReadFile("../../" + file)
		if err != nil {
			t.Fatal(err)
		}
		_, rest, _ := strings.Cut(string(text), "\n"+prefix)
		line, _, _ := strings.Cut(rest, "\n")
		if got := compilerFlag.FindAllString(line, -1); !slices.Equal(got, want) {
			t.Errorf("%s: compiler flags after %q = %q, want %q", file, prefix, got, want)
		}
	}
}

// TestDemoKeepsDefaultFlags checks that make demo and make test compile as "go test" and "go install" do,
// and that make build is static.
func TestDemoKeepsDefaultFlags(t *testing.T) {
	if _, err := exec.LookPath("make"); err != nil {
		t.Skip("needs make")
	}
	script, err := os.ReadFile("../../tools/build.sh")
	if err != nil {
		t.Fatal(err)
	}

	for target, wantRelease := range map[string]bool{"demo": false, "test": false, "build": true} {
		recipe, err := exec.Command("make", "--dry-run", "--no-print-directory", "-C", "../..", target).CombinedOutput()
		if err != nil {
			t.Fatalf("make --dry-run %s: %v\n%s", target, err, recipe)
		}
		commands := string(recipe) + string(script)
		hasFlags := compilerFlag.MatchString(commands)
		isStatic := strings.Contains(commands, "CGO_ENABLED=0")
		if hasFlags != wantRelease || isStatic != wantRelease {
			t.Errorf("make %s: has compiler flags = %v, is static = %v; want %v for both:\n%s", target, hasFlags, isStatic, wantRelease, recipe)
		}
	}
}
