package release

import (
	"os"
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
	page, err := os.ReadFile("../../../docs/upgrading.md")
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
