package release

import (
	"fmt"
	"os"
	"os/exec"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/released/releases"
)

func TestOf(t *testing.T) {
	const pseudo = "v0.0.0-20261227091148-1a2b3c4d5e6f"
	checkout := []debug.BuildSetting{{Key: "vcs.revision", Value: "abc"}, {Key: "vcs.modified", Value: "true"}}
	program := debug.Module{Path: "example.com/site"}
	for name, test := range map[string]struct {
		info *debug.BuildInfo
		want string
	}{
		"no build info":      {nil, ""},
		"a checkout":         {&debug.BuildInfo{Main: debug.Module{Path: module}, Settings: checkout}, "abc-dirty"},
		"go install":         {&debug.BuildInfo{Main: debug.Module{Path: module, Version: pseudo}}, "1a2b3c4d5e6f"},
		"a linked program":   {&debug.BuildInfo{Main: program, Settings: checkout, Deps: []*debug.Module{{Path: module, Version: pseudo}}}, "1a2b3c4d5e6f"},
		"a replaced library": {&debug.BuildInfo{Main: program, Settings: checkout, Deps: []*debug.Module{{Path: module, Version: pseudo, Replace: &program}}}, ""},
	} {
		if got, want := Of(test.info), (Build{Number, test.want}); got != want {
			t.Errorf("%s: Of = %#v, want %#v", name, got, want)
		}
	}
}

func TestString(t *testing.T) {
	for build, want := range map[Build]string{
		{"0.5", ""}:             "0.5",
		{"0.5", "1a2b3c4d5e6f"}: "0.5+1a2b3c4d",
		{"0.5+git20261227091148.1a2b3c4d5e", "1a2b3c4d5e6f"}: "0.5+git20261227091148.1a2b3c4d5e",
	} {
		if got := build.String(); got != want {
			t.Errorf("%#v.String() = %q, want %q", build, got, want)
		}
	}
}

func TestNumberIsDocumented(t *testing.T) {
	page, err := os.ReadFile("../../docs/upgrading.md")
	if err != nil {
		t.Fatal(err)
	}
	if line := "\nonelease " + Number + "\n"; !strings.Contains(string(page), line) {
		t.Errorf("docs/upgrading.md lacks the line %q", line)
	}
}

func TestNumberIsNotReleased(t *testing.T) {
	if slices.Contains(releases.All(), Number) {
		t.Errorf("release %s is recorded already: increase Number", Number)
	}
}

// TestNumbersIncrease compares the parts of each number, since 0.10 precedes 0.9 both as text and as a fraction.
func TestNumbersIncrease(t *testing.T) {
	var previous []int
	for _, number := range append(releases.All(), Number) {
		parts := make([]int, 2)
		if _, err := fmt.Sscanf(string(number), "%d.%d", &parts[0], &parts[1]); err != nil {
			t.Fatalf("parse release %q: %v", number, err)
		}
		if slices.Compare(parts, previous) <= 0 {
			t.Errorf("release %s follows %v, want a higher number", number, previous)
		}
		previous = parts
	}
}

// TestScriptsFindTheRightRelease checks that awk does not take 0.10 for 0.1.
func TestScriptsFindTheRightRelease(t *testing.T) {
	commits := map[string]string{Number: ""} // it is not recorded yet
	for _, r := range releases.All() {
		commits[r.String()] = r.Commit()
	}

	for number, want := range commits {
		out, err := exec.Command("sh", "../../test/released/releases/commit.sh", number).Output()
		if got := strings.TrimSpace(string(out)); got != want || (err != nil) != (want == "") {
			t.Errorf("commit.sh %s = %q, %v; want %q", number, got, err, want)
		}
	}
}
