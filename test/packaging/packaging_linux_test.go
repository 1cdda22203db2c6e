// Package packaging has the quick tests of the package's files. The scripts in packaging/ run them under systemd.
package packaging

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// TestEveryGoGetsAReminder checks that no version passes in silence, since any may have become outdated.
func TestEveryGoGetsAReminder(t *testing.T) {
	for _, version := range []string{"go1.26.0", "go1.26.11 X:nodwarf5", "go1.99.0", "devel"} {
		out, err := exec.Command("../../packaging/checkgo.sh", version).CombinedOutput()
		if err != nil || !strings.Contains(string(out), version) || !strings.Contains(string(out), "govulncheck") {
			t.Errorf("checkgo.sh %s = %q, %v; want that version, govulncheck and success", version, out, err)
		}
	}
}

// TestVulnerableGoGetsAWarning also follows the warning's advice, and the README's.
func TestVulnerableGoGetsAWarning(t *testing.T) {
	advice := regexp.MustCompile(`warning: .* build with (\S+) or later`)
	advised := func(version string) string {
		out := testkit.Must(exec.Command("../../packaging/checkgo.sh", version).CombinedOutput())
		if match := advice.FindSubmatch(out); match != nil {
			return string(match[1])
		}
		return ""
	}
	for version, want := range map[string]string{
		"go1.26rc1":            "go1.26.12",
		"go1.26.8":             "go1.26.12",
		"go1.26.11 X:nodwarf5": "go1.26.12",
		"go1.26.12":            "",
		"go1.27.4":             "go1.27.5",
		"go1.27.5":             "",
		"go1.28.0":             "",
		"devel":                "",
	} {
		if got := advised(version); got != want {
			t.Errorf("checkgo.sh %s advises %q, want %q", version, got, want)
		}
	}

	want := "Go " + strings.TrimPrefix(advised("go1.26.0"), "go")
	if readme := testkit.Must(os.ReadFile("../../README.md")); !strings.Contains(string(readme), want) {
		t.Errorf("the README does not recommend %s", want)
	}
}

// TestUnitsTellCrashesFromMistakes covers units that are added later. testunits.sh crashes the present ones.
func TestUnitsTellCrashesFromMistakes(t *testing.T) {
	checked := 0
	for _, path := range testkit.Must(filepath.Glob("../../packaging/systemd/*.service")) {
		unit := string(testkit.Must(os.ReadFile(path)))
		if !strings.Contains(unit, "\nType=notify\n") {
			continue
		}
		checked++
		want := []string{"Restart=on-failure", "RestartPreventExitStatus=2", "Environment=GOTRACEBACK=crash", "LimitCORE=0", "CoredumpFilter=0"}
		if !strings.Contains(unit, "\nMemoryDenyWriteExecute=yes\n") { // it runs plugins
			want = append(want, "OOMPolicy=continue")
		}
		for _, line := range want {
			if !strings.Contains(unit, "\n"+line+"\n") {
				t.Errorf("%s lacks %s", path, line)
			}
		}
	}
	if checked < 6 {
		t.Errorf("checked %d units, want one for each of the six roles", checked)
	}
}

func TestPurgeNamesEveryUnit(t *testing.T) {
	script := string(testkit.Must(os.ReadFile("../../packaging/debian/postrm")))
	_, purge, _ := strings.Cut(script, "multi-user.target.wants")
	for _, path := range testkit.Must(filepath.Glob("../../packaging/systemd/*.service")) {
		pattern := strings.Replace(filepath.Base(path), "@.service", "@*", 1)
		if !strings.Contains(purge, pattern) {
			t.Errorf("postrm does not disable %s", pattern)
		}
	}
}

// TestManualInstallsTheNewestPackage leaves older packages in the directory. Of several files apt installs the
// last, and the shell sorts 0.10 before 0.9.
func TestManualInstallsTheNewestPackage(t *testing.T) {
	const newest = "onelease_0.10+git20270102.1a_amd64.deb"
	dir := t.TempDir()
	for _, name := range []string{"onelease_0.9+git20261230.2b_amd64.deb", "onelease_0.10+git20270101.3c_amd64.deb", newest} {
		testkit.WriteFile(t, filepath.Join(dir, name), "", 0o644)
		testkit.WriteFile(t, filepath.Join(dir, "dist", name), "", 0o644)
	}

	install := regexp.MustCompile(`(?m)^ +sudo apt install (.*onelease_.*)$`)
	checked := 0
	for _, page := range append(testkit.Must(filepath.Glob("../../docs/*.md")), "../../README.md") {
		for _, match := range install.FindAllStringSubmatch(string(testkit.Must(os.ReadFile(page))), -1) {
			checked++
			echo := exec.Command("sh", "-c", "echo "+match[1])
			echo.Dir = dir
			files := strings.Fields(string(testkit.Must(echo.Output())))
			if len(files) != 1 || filepath.Base(files[0]) != newest {
				t.Errorf("%s installs %q, want only %s", page, files, newest)
			}
		}
	}
	if checked < 3 {
		t.Errorf("found %d commands that install the package, want at least 3", checked)
	}
}

func TestPackageIsOnlyFor64BitLinux(t *testing.T) {
	for _, target := range []string{"GOARCH=386", "GOARCH=arm", "GOARCH=riscv64", "GOOS=freebsd"} {
		build := exec.Command("../../packaging/build.sh")
		build.Env = append(os.Environ(), "GOENV="+testkit.TempFile(t, "env", target+"\n", 0o600),
			"VERSION=1", "COMMIT=1", "SOURCE_DATE_EPOCH=1", "DIST="+t.TempDir())
		if out, err := build.CombinedOutput(); err == nil || !strings.Contains(string(out), "needs 64-bit Linux") {
			t.Errorf("build.sh with %s = %q, %v; want a refusal", target, out, err)
		}
	}
}
