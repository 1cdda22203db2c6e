package tempdir

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/cleanertest"
)

func TestCleanerSkipsDirectoriesInUse(t *testing.T) {
	tmp := t.TempDir()
	made := testkit.Must(Make(tmp, "made-"))
	inMade := testkit.WriteFile(t, filepath.Join(made.Path(), "sub/file"), "", 0o600)
	inKept := testkit.WriteFile(t, filepath.Join(tmp, "parent/kept/file"), "", 0o600)
	release := Keep(filepath.Dir(inKept))
	other := testkit.WriteFile(t, filepath.Join(tmp, "parent/other"), "", 0o600)

	cleanertest.Clean(t, tmp)
	for path, want := range map[string]bool{inMade: false, inKept: false, other: true} {
		if got := IsGone(path); got != want {
			t.Errorf("IsGone(%s) after the cleaning = %t, want %t", path, got, want)
		}
	}

	testkit.Check(t, made.Remove())
	release()
	cleanertest.Clean(t, tmp)
	if left := testkit.Must(os.ReadDir(tmp)); len(left) > 0 {
		t.Errorf("files after the release = %v, want none", left)
	}
}

func TestKeepLocksNoLastingDirectory(t *testing.T) {
	base := t.TempDir()
	t.Setenv("TMPDIR", filepath.Join(base, "tmp"))
	defer func(dirs []string) { systemDirs = dirs }(systemDirs)
	systemDirs = nil
	file := testkit.WriteFile(t, filepath.Join(base, "tmp-not/file"), "", 0o600)

	defer Keep(filepath.Dir(file))()
	cleanertest.Clean(t, base)
	if !IsGone(file) {
		t.Error("a directory outside the temporary ones is locked, want it free for other programs")
	}
}

func TestMakeWithoutItsParent(t *testing.T) {
	base := t.TempDir()
	missing := filepath.Join(base, "missing")
	for _, c := range []struct{ name, parent, tmpdir, want string }{
		{"the parent is created again", filepath.Join(base, "vanished"), base, filepath.Join(base, "vanished")},
		{"its own parent is gone too", filepath.Join(missing, "vanished"), base, base},
		{"TMPDIR is gone", "", missing, "/tmp"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv("TMPDIR", c.tmpdir)
			dir := testkit.Must(Make(c.parent, "onelease-"))
			defer dir.Remove()
			if got := filepath.Dir(dir.Path()); got != c.want {
				t.Errorf("parent = %s, want %s", got, c.want)
			}
		})
	}
}

func TestMakeAvoidsParentOfAnotherUser(t *testing.T) {
	shared := t.TempDir()
	t.Setenv("TMPDIR", shared)
	testkit.Check(t, os.Chmod(shared, 0o777|os.ModeSticky))
	parent := filepath.Join(shared, "vanished")
	testkit.Check(t, os.Mkdir(parent, 0o777))
	const otherUser = 4242
	want := shared
	if os.Chown(parent, otherUser, otherUser) != nil { // without root, it stays ours
		want = parent
	}

	dir := testkit.Must(Make(parent, "onelease-"))
	defer dir.Remove()
	if got := filepath.Dir(dir.Path()); got != want {
		t.Errorf("parent = %s, want %s", got, want)
	}
}

func TestWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tmp := t.TempDir()
		dir := filepath.Join(tmp, "watched")
		testkit.Check(t, os.Mkdir(dir, 0o700))
		refills := make(chan struct{}, 10)
		stop := Watch(dir, func() { refills <- struct{}{} })

		time.Sleep(time.Hour)
		if len(refills) != 0 {
			t.Errorf("refills of an intact directory = %d, want none", len(refills))
		}

		testkit.Check(t, os.Remove(dir))
		time.Sleep(time.Minute + time.Second)
		cleanertest.Clean(t, tmp)
		if len(refills) != 1 || IsGone(dir) {
			t.Errorf("refills = %d, IsGone = %t; want one refill of a protected directory", len(refills), IsGone(dir))
		}

		stop()
		testkit.Check(t, os.Remove(dir))
		time.Sleep(time.Minute)
		if !IsGone(dir) {
			t.Error("the directory was created after the stop")
		}
	})
}
