package confine

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

func TestProvidedPaths(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"home/up.toml", "home/motd", "home/www/page", "home/db/posts", "lib/site/node.key", "lib/forum/db", "tmp/key", "tmp/app/pid"} {
		testkit.WriteFile(t, filepath.Join(dir, name), "content", 0o600)
	}
	testkit.Check(t, os.Symlink("../home/db", dir+"/lib/link"))
	testkit.Check(t, os.Chmod(dir+"/tmp", 0o777|fs.ModeSticky))
	hidden := []string{dir + "/home/up.toml", dir + "/lib", dir + "/lib/site", dir + "/tmp/key"}

	for want, names := range map[bool][]string{
		true: {"home/db/posts", "home/missing/a/posts", "lib/forum/db", "lib/forum", "lib/db", "lib/missing/db", "lib/link/posts"},
		false: {
			"home", "home/up.toml", "home/motd", "home/www", "lib", "lib/site/services/a/data/db",
			"tmp/app/pid", "tmp/missing/pid", "/", "/feed/all", "/dev/null", "/proc/self/cwd",
		},
	} {
		for _, name := range names {
			if !filepath.IsAbs(name) {
				name = filepath.Join(dir, name)
			}
			if got := IsProvided(hidden, name); got != want {
				t.Errorf("%s is provided = %v, want %v", name, got, want)
			}
		}
	}
}

func TestLastingPaths(t *testing.T) {
	dir := testkit.Must(filepath.EvalSymlinks(t.TempDir()))
	defer func(dirs []string) { temporaryDirs = dirs }(temporaryDirs)
	temporaryDirs = []string{dir + "/tmp"}
	hidden := []string{testkit.WriteFile(t, dir+"/tmp/trial/key", "", 0o600), testkit.WriteFile(t, dir+"/key", "", 0o600)}

	for name, want := range map[string]bool{"volume/db": true, "tmp/trial/db/posts": true, "tmp/pid": false, "tmp/cache/page": false} {
		if got := IsLasting(hidden, testkit.WriteFile(t, filepath.Join(dir, name), "", 0o600)); got != want {
			t.Errorf("%s lasts = %v, want %v", name, got, want)
		}
	}
}

func TestSavablePaths(t *testing.T) {
	dir := testkit.Must(filepath.EvalSymlinks(t.TempDir()))
	for _, name := range []string{"up.toml", "db/posts", "lib/forum/db", "lib/site/key"} {
		testkit.WriteFile(t, filepath.Join(dir, name), "content", 0o600)
	}
	testkit.WriteFile(t, dir+"/db/read-only", "content", 0o400)
	testkit.Check(t, os.Symlink("posts", dir+"/db/alias"))
	testkit.Check(t, os.Symlink("../lib/forum/db", dir+"/db/theft"))
	hidden := []string{dir + "/up.toml", dir + "/lib", dir + "/lib/site"}

	for name, want := range map[string]string{
		"db": "db", "db/posts": "db/posts", "db/new": "db/new", "db/alias": "db/posts", "lib/forum/db": "lib/forum/db",
		".": "", "up.toml": "", "lib": "", "db/read-only": "", "db/theft": "", "missing/db": "",
		"/feed": "", "/home/news": "", "/usr": "", "/usr/bin/env": "", "/dev/null": "", "/proc/self/cwd": "",
	} {
		if !filepath.IsAbs(name) {
			name = filepath.Join(dir, name)
		}
		if got := SavablePaths(hidden, []string{name})[name]; strings.TrimPrefix(got, dir+"/") != want {
			t.Errorf("savable path for %s = %q, want %q", name, got, want)
		}
	}
}
