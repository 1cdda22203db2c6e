package confine

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/panictest"
)

// socketVariable makes the test binary connect to a socket instead.
const socketVariable = "CONFINE_TEST_SOCKET"

func TestMain(m *testing.M) {
	if path := os.Getenv(socketVariable); path != "" {
		testkit.Must(net.Dial("unix", path))
		return
	}
	if name := os.Getenv(attemptVariable); name != "" {
		fmt.Print(attempts[name]())
		return
	}
	os.Exit(panictest.Run(m))
}

// succeeds reports whether a shell command does in a View.
func succeeds(t *testing.T, v *View, dir, command string) bool {
	t.Helper()
	cmd := exec.Command("/bin/sh", "-ec", command)
	cmd.Dir = dir
	testkit.Check(t, v.Start(cmd))
	return cmd.Wait() == nil
}

func newTree(t *testing.T) (dir string, v *View) {
	dir = testkit.SocketDir(t)
	for _, name := range []string{"site/key", "site/a/data/db", "site/b/data/db", "etc/token", "etc/resolv.conf", "www/page"} {
		testkit.WriteFile(t, filepath.Join(dir, name), "content", 0o600)
	}
	testkit.Check(t, os.Link(dir+"/etc/token", dir+"/etc/other-name"))
	testkit.Check(t, os.Symlink("token", dir+"/etc/link"))
	return dir, NewView([]string{dir + "/site", dir + "/etc/link", dir + "/missing", "/dev/null", ""}, []string{dir + "/site/a/data", dir + "/etc/token"}, nil)
}

// hasLandlock reports whether the kernel has it. Otherwise it checks that nothing starts unconfined.
func hasLandlock(t *testing.T) bool {
	if Supported() {
		return true
	}
	if err := NewView(nil, nil, nil).Start(exec.Command("/bin/true")); !errors.Is(err, ErrUnsupported) {
		t.Errorf("Start without Landlock = %v, want ErrUnsupported", err)
	}
	return false
}

func TestOnlySecretsAreHidden(t *testing.T) {
	if hasLandlock(t) {
		WithEachVersion(t, testOnlySecretsAreHidden)
	}
}

func testOnlySecretsAreHidden(t *testing.T) {
	dir, v := newTree(t)
	for command, want := range map[string]bool{
		"cat site/a/data/db www/page etc/resolv.conf /etc/passwd >/dev/null":      true,
		"cd site/a/data; mkdir d; echo a >d/f; mv d/f g; ln g d/h; rm -r d; : >g": true,
		"echo a >www/new; cat www/new; ls / etc":                                  true,

		"cat site/key":                              false,
		"cat site/a/data/../../key":                 false,
		"cat site/b/data/db":                        false,
		"cat etc/token":                             false,
		"cat etc/other-name":                        false,
		"echo a >>site/key":                         false,
		"rm site/key":                               false,
		"mv site www/site":                          false,
		"ln site/key www/key":                       false,
		"ln -s ../site/key www/link; cat www/link":  false,
		"cat /proc/$PPID/environ":                   false,
		"cat /proc/$PPID/root/" + dir + "/site/key": false,
		"for f in /proc/$PPID/task/*/mem; do (: <$f) && exit; done; false": false,
	} {
		if got := succeeds(t, v, dir, command); got != want {
			t.Errorf("success of %q = %v, want %v", command, got, want)
		}
	}
}

func TestSockets(t *testing.T) {
	if hasLandlock(t) {
		WithEachVersion(t, testSockets)
	}
}

func testSockets(t *testing.T) {
	dir, v := newTree(t)
	for path, want := range map[string]bool{"site/s": !HidesSockets(), "www/s": true} {
		defer testkit.Must(net.Listen("unix", filepath.Join(dir, path))).Close()
		if got := succeeds(t, v, dir, fmt.Sprintf("%s=%s %s", socketVariable, path, testkit.Must(os.Executable()))); got != want {
			t.Errorf("success of a connection to %s = %v, want %v", path, got, want)
		}
	}
}

func TestLaterFiles(t *testing.T) {
	dir, v := newTree(t)
	maps.DeleteFunc(v.split, func(path string, _ os.FileInfo) bool { return !strings.HasPrefix(path, dir) }) // others write there
	testkit.WriteFile(t, dir+"/www/later", "", 0o600)
	if changed := v.Changed(); changed != "" {
		t.Errorf("Changed after a new file in an allowed directory = %q, want none", changed)
	}
	testkit.Check(t, os.Chtimes(dir+"/etc", time.Time{}, time.Now().Add(time.Minute))) // as by a later file
	if changed := v.Changed(); changed != dir+"/etc" {
		t.Errorf("Changed = %q, want the split directory", changed)
	}
	if !v.Exposes([]string{dir + "/www/later"}) || v.Exposes([]string{dir + "/site/key", dir + "/etc/token"}) {
		t.Error("Exposes is not true for a new secret alone")
	}
}

func TestStartReportsTheErrorOfExec(t *testing.T) {
	if !hasLandlock(t) {
		return
	}
	err := NewView(nil, nil, nil).Start(exec.Command(testkit.TempFile(t, "text", "no program", 0o700)))
	if !errors.Is(err, syscall.ENOEXEC) {
		t.Errorf("Start = %v, want ENOEXEC", err)
	}
}

func TestLacks(t *testing.T) {
	dir, v := newTree(t)
	testkit.WriteFile(t, filepath.Join(dir, "later/page"), "content", 0o600)
	testkit.Check(t, os.Rename(filepath.Join(dir, "www/page"), filepath.Join(dir, "etc/resolv.conf")))
	for name, want := range map[string]bool{
		"www": false, "site/a/data/db": false, "missing": false, "etc/token": false, "etc": false, "etc/other-name": false,
		"later/page": true, "site/b/data": true, "etc/resolv.conf": true,
	} {
		if got := v.Lacks([]string{filepath.Join(dir, name)}) != ""; got != want {
			t.Errorf("Lacks(%s) = %v, want %v", name, got, want)
		}
	}
}

// TestLacksNoFileThatIsSavedByRenaming checks a named file that exists at the start, within a hidden directory.
func TestLacksNoFileThatIsSavedByRenaming(t *testing.T) {
	hidden := t.TempDir()
	file := testkit.WriteFile(t, filepath.Join(hidden, "db/count"), "1", 0o600)
	v := NewView([]string{hidden}, nil, []string{file})

	testkit.Check(t, os.Rename(testkit.WriteFile(t, file+".new", "2", 0o600), file))
	if got := v.Lacks([]string{file}); got != "" {
		t.Errorf("Lacks = %q after the program has saved its file, want none", got)
	}
}

func TestWatchingCostsNoMoreInALargeDirectory(t *testing.T) {
	allocations := func(files int) float64 {
		dir := t.TempDir()
		for i := range files {
			testkit.Check(t, os.WriteFile(fmt.Sprint(dir, "/", i), nil, 0o600))
		}
		hidden, named := []string{dir + "/0"}, []string{dir + "/1"}
		v := NewView(hidden, nil, named)
		maps.DeleteFunc(v.split, func(path string, _ os.FileInfo) bool { return path != dir }) // others write there
		return testing.AllocsPerRun(10, func() { _, _, _ = v.Changed(), v.Lacks(named), v.Exposes(hidden) })
	}
	if small, large := allocations(2), allocations(1000); large > small+10 {
		t.Errorf("allocations of a check = %v with 1,000 files, want about the %v with 2", large, small)
	}
}

func TestNamedFilesAreSavedOrReported(t *testing.T) {
	dir := t.TempDir()
	secrets := []string{"home/up.toml", "lib/site/key", "lib/site/sites/blog/key", "lib/keys/key", "lib/other/key"}
	for _, name := range append(secrets, "lock", "lib/site/crashes/lock", "lib/other/node.key", "home/count", "home/app/db", "lib/forum/db", "lib/empty/x") {
		testkit.WriteFile(t, filepath.Join(dir, name), "content", 0o600)
	}
	testkit.WriteFile(t, dir+"/home/read-only", "content", 0o400)
	for link, target := range map[string]string{
		"home/link": "../lib/forum", "home/loop": "loop", "home/app/to-key": "../../lib/site/key", "home/app/to-home": "..",
	} {
		testkit.Check(t, os.Symlink(target, filepath.Join(dir, link)))
	}
	t.Chdir(dir + "/home")
	hidden := []string{dir + "/home/up.toml", dir + "/lib", dir + "/lib/site", dir + "/lib/keys/key"}

	const saved, reported, ignored = "saved", "reported", "ignored"
	for name, want := range map[string]string{
		"home/app/db": saved, "home/app/new": saved, "lib/forum/db": saved, "lib/empty/new": saved, "home/link/db": saved,
		"home/future/db": saved, "lib/future/db": saved,

		"home/count": reported, "home/new": reported, "lib/site/new/db": reported, "home": reported, "home/up.toml": reported,
		"lib/db": reported, "lib/keys/db": reported, "lib/site/db": reported, "lib/site/sites/db": reported, "lib/other/db": reported,

		"home/read-only": ignored, "home/loop": ignored, "/": ignored, "/feed/all": ignored, "/dev/stdout": ignored, "/proc/self/cwd": ignored,
		"home/app/to-key": ignored, "home/app/to-home/count": ignored, // the program could have made these links
	} {
		path := name
		if !filepath.IsAbs(name) {
			path = filepath.Join(dir, name)
		}
		v := NewView(hidden, nil, []string{path})
		if unsavable := v.Unsavable(nil); slices.Contains(unsavable, path) != (want == reported) {
			t.Errorf("%s: Unsavable = %q, want it %s", name, unsavable, want)
		}
		if made := testkit.Must(v.MakeDirs()); made != strings.Contains(name, "future") {
			t.Errorf("%s: MakeDirs = %v, want a directory only where the path lacks its own", name, made)
		}
		if !Supported() {
			continue
		}
		v = NewView(hidden, nil, []string{path})
		if want == saved && !succeeds(t, v, dir, fmt.Sprintf("echo a >>%[1]s; : >%[1]s-wal; mv %[1]s-wal %[1]s", path)) {
			t.Errorf("%s cannot be written, journalled and replaced", name)
		}
		if succeeds(t, v, dir, "cat "+strings.Join(secrets, " || cat ")) {
			t.Errorf("naming %s exposes a secret", name)
		}
	}
}

// TestURLIsNoConflict has the paths of root, who could save in any frozen directory.
func TestURLIsNoConflict(t *testing.T) {
	for _, c := range []struct {
		name, dir string
		isURL     bool
	}{
		{"/home", "/home", true},
		{"/home/latest-news", "/home", true},
		{"/home/index.html", "/home", true},
		{"/media/avatars", "/media", true},
		{"/var/posts.db", "/var", false},
		{"/etc/passwd", "/etc", false}, // it exists, so the program may have saved it
		{"/tmp/count", "/tmp", false},
	} {
		v := new(View)
		v.noteFrozen(c.name, c.dir)
		if loses := len(v.Unsavable(nil)) > 0; loses == c.isURL || len(v.missingDirs) > 0 {
			t.Errorf("%s: unsavable = %v with the new directories %q, want %v and none", c.name, loses, v.missingDirs, !c.isURL)
		}
		if frozen := v.Frozen(); !slices.Contains(frozen, c.name) {
			t.Errorf("%s: Frozen = %q, want the path in it", c.name, frozen)
		}
	}

	// This may be either. With its directory the program stays confined, and can save.
	v := new(View)
	v.noteFrozen("/home/our-guestbook/entries", "/home")
	if len(v.Unsavable(nil)) > 0 || len(v.missingDirs) != 1 {
		t.Errorf("a deeper path has the conflict %q and the new directories %q, want only a directory", v.Frozen(), v.missingDirs)
	}
}

// TestFileInFutureDataIsNoConflict has the plan of a first deployment, on a machine with a relative directory.
func TestFileInFutureDataIsNoConflict(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	testkit.Check(t, os.Mkdir("site", 0o700))
	testkit.Check(t, os.WriteFile("site/ledger.bin", nil, 0o600))
	for file, wantConflict := range map[string]bool{"site/app/data/count": false, "site/count": true} {
		v := NewView([]string{"site"}, []string{"site/app/data", ""}, []string{filepath.Join(dir, file)})
		if conflict := v.Frozen(); (len(conflict) > 0) != wantConflict {
			t.Errorf("conflict for %s = %q, want one: %v", file, conflict, wantConflict)
		}
	}
}
