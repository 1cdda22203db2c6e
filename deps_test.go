package onelease_test

import (
	"go/build"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/switches"
)

// TestImports checks that programs link only the parts that they need.
func TestImports(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for _, test := range []struct {
		name     string
		packages []string
		unwanted []string
	}{
		// HashiCorp's go-plugin is allowed: backend.Serve needs it.
		{"a program that links onelease", append([]string{".", "./backend/...", "./plugins/...", "./monitor"}, examplesWithoutRaft(t)...),
			[]string{"hashicorp/raft", "bbolt", "boltdb", "spf13/cobra", "prometheus", "filippo.io/age", "onelease/cmd", "net/http/pprof", "expvar"}},
		{"the root package", []string{"."}, []string{"onelease/operator", "onelease/machine", "onelease/monitor"}},
		// These packages register handlers that a program's http.DefaultServeMux would show to visitors.
		{"package machine", []string{"./machine"}, []string{"net/http/pprof", "expvar", "spf13/cobra", "prometheus", "onelease/cmd"}},
		{"package balancer/controlplane", []string{"./balancer/controlplane"},
			[]string{"onelease/frontend", "onelease/backend", "sam3", "i2pkeys", "spf13/cobra", "onelease/cmd"}},
	} {
		out, err := exec.Command("go", append([]string{"list", "-buildvcs=false", "-deps"}, test.packages...)...).Output()
		if err != nil {
			t.Fatal(err)
		}
		deps := strings.Fields(string(out))
		if len(deps) < 100 {
			t.Fatalf("go list names only %d packages for %s", len(deps), test.name)
		}
		for _, dep := range deps {
			for _, unwanted := range test.unwanted {
				if strings.Contains(dep, unwanted) {
					t.Errorf("%s depends on %s", test.name, dep)
				}
			}
		}
	}
}

// examplesWithoutRaft returns the packages of all examples but assembly, which runs a Raft cluster.
func examplesWithoutRaft(t *testing.T) []string {
	out, err := exec.Command("go", "list", "-buildvcs=false", "./examples/...").Output()
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(strings.Fields(string(out)), func(pkg string) bool { return strings.HasSuffix(pkg, "/assembly") })
}

// TestSAM3Version guards against an upgrade of sam3. In its v0.33 releases, package initialization
// connects to 127.0.0.1:7070 and 127.0.0.1:7657, so every process would contact more than its edges.
func TestSAM3Version(t *testing.T) {
	out, err := exec.Command("go", "list", "-m", "-f", "{{.Version}}", "github.com/eyedeekay/sam3").Output()
	if err != nil {
		t.Fatal(err)
	}
	if got, want := strings.TrimSpace(string(out)), "v0.32.32"; got != want {
		t.Errorf("sam3 version = %s, want %s", got, want)
	}
}

// TestFacade checks that the root package only translates settings for package assembly.
func TestFacade(t *testing.T) {
	root, err := build.ImportDir(".", 0)
	if err != nil {
		t.Fatal(err)
	}
	if slices.Contains(root.Imports, "github.com/onelease/onelease/i2p/ratchet") {
		t.Errorf("the root package imports %v, want no i2p/ratchet", root.Imports)
	}
}

// TestOneIssuer checks that the program calls ledger.Issue in exactly one place.
func TestOneIssuer(t *testing.T) {
	switches.SkipUnlessSlow(t)
	const files = `{{if and .Module .Module.Main}}{{range .GoFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}{{end}}`
	out, err := exec.Command("go", "list", "-buildvcs=false", "-deps", "-f", files, "./cmd/onelease").Output()
	if err != nil {
		t.Fatal(err)
	}
	var found []string
	issues := regexp.MustCompile(`(?m)^\t[^/\n]*ledger\.Issue\(`)
	for file := range strings.Lines(string(out)) {
		text, _ := os.ReadFile(strings.TrimSpace(file))
		for range issues.FindAll(text, -1) {
			found = append(found, file)
		}
	}
	if len(found) != 1 {
		t.Errorf("ledger.Issue is called in %q, want exactly one call", found)
	}
}
