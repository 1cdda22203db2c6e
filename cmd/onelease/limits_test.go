package main

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// limitInManual returns the words with which a command refuses a kind of file, according to the manual.
func limitInManual(t *testing.T, kind string) string {
	t.Helper()
	_, row, found := strings.Cut(string(testkit.Must(os.ReadFile("../../docs/limits.md"))), "\n| "+kind+" | ")
	if !found {
		t.Fatalf("limits.md has no row for the %s", kind)
	}
	size, _, _ := strings.Cut(row, " |")
	return "is too large: the " + kind + " may have at most " + size
}

func repeatNumbered(format string, n int) string {
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, format, i)
	}
	return text.String()
}

func TestLargeFilesAreRefusedAsStated(t *testing.T) {
	t.Parallel()
	huge := testkit.TempFile(t, "up.toml", "", 0o600)
	testkit.Check(t, os.Truncate(huge, 65<<20))
	const up = "up --dir DIR --router a=127.0.0.1:1 "
	for command, kind := range map[string]string{
		"config check HUGE":                                        "configuration",
		"up --config HUGE":                                         "configuration",
		"config import HUGE":                                       "tunnel configuration file",
		"cluster join --dir DIR --token-file HUGE":                 "token",
		up + "--builtin site --settings site=HUGE":                 "settings file",
		"key import HUGE DIR/new.dat":                              "key file",
		up + "--echo --keys HUGE":                                  "key file",
		up + "--echo --cluster 127.0.0.1:1 --passphrase-file HUGE": "passphrase",
		up + "--echo --hosts HUGE":                                 "hosts file",
	} {
		args := strings.Fields(command)
		for i := range args {
			args[i] = strings.NewReplacer("HUGE", huge, "DIR", testkit.SocketDir(t)).Replace(args[i])
		}
		got, want := try(t, "", args...), limitInManual(t, kind)
		if got.code == 0 || !strings.Contains(got.stdout+got.stderr, want) {
			t.Errorf("%s = %+v, want the refusal %q", command, got, want)
		}
	}
}

func TestImportPrintsOnlyWhatUpAccepts(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	dir := t.TempDir()
	testkit.WriteFile(t, filepath.Join(dir, "site.dat"), testkit.Must(i2p.GenerateKeys()).Bytes(), 0o600)
	importList := func(visitors int) runResult {
		list := make([]string, visitors)
		for i := range list {
			var hash i2p.Hash
			rand.Read(hash[:])
			list[i] = strings.TrimSuffix(hash.Base32(), ".b32.i2p")
		}
		tunnel := "[a]\ntype = http\nhost = 127.0.0.1\nport = 80\nkeys = site.dat\naccesslist = " + strings.Join(list, ",")
		return try(t, "", "config", "import", testkit.WriteFile(t, filepath.Join(dir, "tunnels.conf"), tunnel, 0o600))
	}

	do(t, "config", "check", testkit.TempFile(t, "up.toml", importList(15_000).stdout, 0o600))
	if got := importList(20_000); got.code != exitUsage || got.stdout != "" || !strings.Contains(got.stderr, limitInManual(t, "configuration")) {
		t.Errorf("import of 20,000 visitors: exit code %d, %d bytes and %q; want only a refusal", got.code, len(got.stdout), got.stderr)
	}
}

func TestProblemsAreListedUpToALimit(t *testing.T) {
	t.Parallel()
	const want = "and 990 more: a command lists at most 10 problems of a file"
	for name, c := range map[string]struct{ command, text string }{
		"keys":           {"check", repeatNumbered("k%d = 1\n", 1000)},
		"tables":         {"check", repeatNumbered("[t%d]\nk = 1\n", 1000)},
		"keys of sites":  {"check", repeatNumbered("[[site]]\nk%d = 1\n", 1000)},
		"one line":       {"check", "site = [{" + repeatNumbered("k%d = 1, ", 1000) + "name = 'a'}]"},
		"lost keys":      {"import", repeatNumbered("[t%d]\ntype = http\nhost = 127.0.0.1\nport = 80\nkeys = lost.dat\n", 1000)},
		"unused tunnels": {"import", repeatNumbered("[t%d]\ntype = http\nhost = 127.0.0.1\nport = 80\n", 1000)},
	} {
		got := try(t, "", "config", c.command, testkit.TempFile(t, "up.toml", c.text, 0o600))
		if out := got.stdout + got.stderr; got.code != exitUsage || !strings.Contains(out, want) || strings.Count(out, "\n") > 15 {
			t.Errorf("%s: exit code %d and the output %.2000s; want ten problems, and %q", name, got.code, out, want)
		}
	}
}
