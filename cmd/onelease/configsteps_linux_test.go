package main

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

var stepLine = regexp.MustCompile(`(?m)^  step (\d+): `)

// stepsIn returns the numbers of the upgrade's steps in the output of config check.
func stepsIn(output string) string {
	var numbers []string
	for _, match := range stepLine.FindAllStringSubmatch(output, -1) {
		numbers = append(numbers, match[1])
	}
	return strings.Join(numbers, " ")
}

// giveAway makes root's test check the files of another user, as an operator does.
func giveAway(t *testing.T, root string) {
	const nobody = 65534
	if os.Geteuid() == 0 {
		testkit.Check(t, filepath.WalkDir(root, func(path string, _ fs.DirEntry, _ error) error { return os.Lchown(path, nobody, nobody) }))
	}
}

func TestConfigCheckNamesAllStepsOfAStoredRevision(t *testing.T) {
	t.Parallel()
	dir := goldenfiles.Unpack(t, "0.12/machine-v8")
	giveAway(t, dir)
	text := fmt.Sprintf("dir = %q\ncluster = '127.0.0.1:7660'\nfollow-revisions = true\nown-router = [{ name = 'a' }]\n"+
		"[[site]]\nname = 'own'\nservice = [{ builtin = 'echo', settings = { private = 'psk' } }]\n", dir)
	before := filesIn(t, dir)

	checked := try(t, "", "config", "check", testkit.TempFile(t, "up.toml", text, 0o600))
	if got, want := stepsIn(checked.stdout), "7 10 12 18 19 29"; got != want || checked.code != exitUsage {
		t.Errorf("config check = %+v, want a refusal with the steps %s", checked, want)
	}
	wantInOutput(t, checked.stdout, "step 18: Keep a deployed plugin's network\n      site main: service notes\n", "site shop")
	if !maps.Equal(before, filesIn(t, dir)) {
		t.Error("config check has changed the directory")
	}
}

func TestConfigCheckForeseesAReadOnlyKeyFile(t *testing.T) {
	t.Parallel()
	dir := goldenfiles.Unpack(t, "0.12/single")
	testkit.Check(t, os.RemoveAll(filepath.Join(dir, "revisions")))
	check := func(site string, mode fs.FileMode, line string) runResult {
		keys := testkit.Must(i2p.ReadKeyFile(filepath.Join(dir, "sites", site, "destination.dat")))
		keyFile := testkit.TempFile(t, "site.dat", string(keys.Bytes()), mode)
		giveAway(t, keyFile)
		giveAway(t, dir)

		text := fmt.Sprintf("dir = %q\nallow-direct = true\nown-router = [{ name = 'a' }]\n[[site]]\nname = %q\nkeys = %q\n%s\nservice = [{ builtin = 'echo' }]\n",
			dir, site, keyFile, line)
		return try(t, "", "config", "check", testkit.TempFile(t, "up.toml", text, 0o600))
	}

	refusal := check("shop", 0o400, "")
	advice := regexp.MustCompile(`add (private = "psk") to the site`).FindStringSubmatch(refusal.stdout)
	if refusal.code != exitUsage || advice == nil || stepsIn(refusal.stdout) != "11 19" {
		t.Fatalf("config check = %+v, want a refusal with the line to add, and the steps 11 and 19", refusal)
	}

	for name, test := range map[string]struct {
		got   runResult
		steps string
	}{
		"with that line":       {check("shop", 0o400, advice[1]), "19"},
		"with a writable file": {check("shop", 0o600, ""), "19"},
		"of a public site":     {check("blog", 0o400, ""), ""},
	} {
		if test.got.code != 0 || stepsIn(test.got.stdout) != test.steps {
			t.Errorf("config check %s = %+v, want success with the steps %q", name, test.got, test.steps)
		}
	}
}

func TestConfigCheckNamesNoStepsAfterTheUpgrade(t *testing.T) {
	t.Parallel()
	dir := testkit.SocketDir(t)
	testkit.WriteFile(t, filepath.Join(dir, "destination.dat"), string(testkit.Must(i2p.GenerateKeys()).Bytes()), 0o600)
	text := fmt.Sprintf("dir = %q\nrouter = [{ name = 'a', address = %q }]\nservice = [{ builtin = 'proxy', settings = { target = 'tcp://%s' } }]\n",
		dir, testkit.ReserveAddr(t), testkit.ReserveAddr(t))
	file := testkit.TempFile(t, "up.toml", text, 0o600)
	wantSteps := func(when, want string) {
		t.Helper()
		if output := do(t, "config", "check", file); stepsIn(output) != want {
			t.Errorf("config check %s = %s\nwant the steps %q", when, output, want)
		}
	}

	wantSteps("before the first start", "3")
	up := start(t, "up", "--config", file)
	testkit.Until(t, "the control socket exists", func() bool {
		_, err := os.Stat(filepath.Join(dir, "control.sock"))
		return err == nil
	})
	wantSteps("while this release runs", "")
	up.stop()
	wantSteps("after its stop", "")
}
