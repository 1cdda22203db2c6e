package plugindata

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

func (d *Store) write(t *testing.T, name, content string) {
	testkit.WriteFile(t, d.path(name), content, 0o600)
}

func (d *Store) want(t *testing.T, name, want string) {
	t.Helper()
	if got, err := os.ReadFile(d.path(name)); string(got) != want {
		t.Errorf("%s = %.40q, %v; want %.40q", name, got, err, want)
	}
}

func scopeOf(hidden []string, named ...string) Scope {
	return Scope{Named: named, Hidden: func() []string { return hidden }}
}

func (d *Store) begin(t testing.TB, hidden ...string) *Plan {
	t.Helper()
	p, err := d.Plan(scopeOf(hidden))
	testkit.Check(t, err)
	testkit.Must(p.MakeRoom())
	testkit.Check(t, p.Begin(t.Context(), nil))
	return p
}

// restore returns the Store of the displaced files.
func (d *Store) restore(t *testing.T) *Store {
	t.Helper()
	displaced, err := d.Restore()
	testkit.Check(t, err)
	return Open(displaced)
}

// release runs a release that writes the file db.
func (d *Store) release(t *testing.T, content string) {
	d.begin(t)
	d.write(t, "data/db", content)
	testkit.Check(t, d.Commit("sum"))
	testkit.Must(d.Keep())
}

func TestRestoreAfterACrashAtAnyStep(t *testing.T) {
	migrate := func(t *testing.T, d *Store) {
		d.begin(t)
		d.write(t, "data/db", "new")
		d.write(t, "data/wal", "new")
	}
	for step, crash := range map[string]func(*testing.T, *Store){
		"copying":   func(t *testing.T, d *Store) { d.write(t, partialPrefix+"/db", "o") },
		"migrating": migrate,
		"displaced": func(t *testing.T, d *Store) {
			migrate(t, d)
			testkit.Check(t, os.Rename(d.Data(), d.newPath(displacedPrefix)))
		},
		"restoring":  func(t *testing.T, d *Store) { migrate(t, d); d.write(t, "data/db", "o") },
		"committing": func(t *testing.T, d *Store) { migrate(t, d); d.write(t, releaseName, "sum") },
	} {
		t.Run(step, func(t *testing.T) {
			d := Open(t.TempDir())
			d.write(t, "data/db", "old")
			crash(t, d)
			if !d.Inventory(Scope{}).HasData() {
				t.Error("HasData = false")
			}
			if displaced := d.restore(t); step != "copying" {
				displaced.want(t, "wal", "new")
			}
			d.want(t, "data/db", "old")
			d.want(t, "data/wal", "")
			d.begin(t)
			d.want(t, undoName+"/db", "old")
			if left := d.list(partialPrefix); len(left) > 0 || d.Committed() != "" {
				t.Errorf("partial copies = %q, committed program = %q; want none", left, d.Committed())
			}
		})
	}
}

// mount mounts a file system in memory, or skips the test if this user cannot.
func mount(t *testing.T, dir string, mib int) {
	testkit.Check(t, os.MkdirAll(dir, 0o700))
	if err := syscall.Mount("test", dir, "tmpfs", 0, fmt.Sprintf("size=%dm,mode=700", mib)); err != nil {
		t.Skip("needs root:", err)
	}
	t.Cleanup(func() { testkit.Check(t, syscall.Unmount(dir, 0)) })
}

// layouts prepare the folder data/sub.
var layouts = map[string]func(*testing.T, *Store){
	"plain":       func(*testing.T, *Store) {},
	"linked data": func(t *testing.T, d *Store) { testkit.Check(t, os.Symlink(t.TempDir(), d.Data())) },
	"linked folder": func(t *testing.T, d *Store) {
		testkit.Check(t, os.Mkdir(d.Data(), 0o700))
		testkit.Check(t, os.Symlink(t.TempDir(), d.path("data/sub")))
	},
	"mounted data":   func(t *testing.T, d *Store) { mount(t, d.Data(), 10) },
	"mounted folder": func(t *testing.T, d *Store) { mount(t, d.path("data/sub"), 10) },
}

func TestRestoreInAnyLayout(t *testing.T) {
	for name, prepare := range layouts {
		t.Run(name, func(t *testing.T) {
			d := Open(t.TempDir())
			prepare(t, d)
			home := testkit.Must(filepath.EvalSymlinks(filepath.Dir(testkit.WriteFile(t, d.path("data/sub/db"), "old", 0o600))))
			d.write(t, "data/sub/gone", "old")
			d.write(t, "data/objects/a", "old")
			testkit.Check(t, os.Link(d.path("data/objects/a"), d.path("data/twin")))
			testkit.Check(t, os.Symlink("objects/a", d.path("data/link")))
			testkit.Check(t, syscall.Mkfifo(d.path("data/pipe"), 0o600))
			testkit.Check(t, os.Chmod(d.path("data/objects"), 0o500|fs.ModeSetgid))
			sparse := testkit.Must(os.Create(d.path("data/sparse")))
			testkit.Must(sparse.WriteAt([]byte("middle"), 1<<20))
			testkit.Check(t, sparse.Truncate(3<<20))
			testkit.Check(t, sparse.Close())
			content := testkit.Must(os.ReadFile(d.path("data/sparse")))
			t.Cleanup(func() { // so that the test can remove the directory
				exec.Command("chmod", "-R", "u+w", d.dir, d.Data()+"/").Run()
			})

			d.begin(t)
			stamp := testkit.Must(os.Stat(d.path("data/sub/db"))).ModTime()
			d.write(t, "data/sub/db", "new")
			testkit.Check(t, os.Chtimes(d.path("data/sub/db"), stamp, stamp))
			d.write(t, "data/sub/more/wal", "new")
			testkit.Check(t, os.Chmod(d.path("data/objects"), 0o700))
			for _, name := range []string{"link", "pipe", "sparse", "sub/gone"} {
				testkit.Check(t, os.Remove(d.path("data/"+name)))
			}
			displaced := d.restore(t)

			for name, want := range map[string]string{"sub/db": "old", "sub/gone": "old", "link": "old", "sub/more/wal": "", "sparse": string(content)} {
				d.want(t, "data/"+name, want)
			}
			Open(home).want(t, "db", "old")
			if name == "linked folder" {
				Open(linkedPath(displaced.dir, 0)).want(t, "more/wal", "new")
			} else {
				displaced.want(t, "sub/more/wal", "new")
			}
			stat := func(name string) fs.FileInfo { return testkit.Must(os.Lstat(d.path("data/" + name))) }
			if mode := stat("objects").Mode(); mode != fs.ModeDir|fs.ModeSetgid|0o500 || stat("pipe").Mode().Type() != fs.ModeNamedPipe {
				t.Errorf("restored modes = %v and %v, want dgr-x------ and a pipe", mode, stat("pipe").Mode())
			}
			if used := stat("sparse").Sys().(*syscall.Stat_t).Blocks * 512; used >= 1<<20 || !os.SameFile(stat("twin"), stat("objects/a")) {
				t.Errorf("the sparse file takes %d bytes, or the hard link was split", used)
			}
			if d.has(undoName) {
				t.Error("the restore would be repeated")
			}
		})
	}
}

// TestRestoreWithoutRoomForDisplacedFiles has the data on a larger disk than its copy.
func TestRestoreWithoutRoomForDisplacedFiles(t *testing.T) {
	switches.SkipUnlessSlow(t)
	d := Open(t.TempDir())
	mount(t, d.dir, 70)
	mount(t, d.Data(), 200)
	d.write(t, "data/db", "old")
	d.begin(t)
	d.write(t, "data/db", strings.Repeat("n", 71<<20))
	d.restore(t)
	d.want(t, "data/db", "old")
	if aside, _ := filepath.Glob(d.path("data/" + dircopy.Reserved + "*/db")); len(aside) != 1 {
		t.Errorf("displaced files in the data = %q, want one", aside)
	}
}

func TestFilesOfOtherUsersStay(t *testing.T) {
	d := Open(t.TempDir())
	d.write(t, "data/db", "old")
	d.write(t, "data/backup/db", "saved")
	if err := os.Chown(d.path("data/backup"), 4242, 4242); err != nil {
		t.Skip("needs root:", err)
	}
	before := testkit.Must(os.Stat(d.path("data/backup")))
	d.begin(t)
	d.write(t, "data/db", "new")
	d.restore(t).want(t, "db", "new")
	d.want(t, "data/db", "old")
	if !os.SameFile(before, testkit.Must(os.Stat(d.path("data/backup")))) {
		t.Error("the restore has replaced another user's directory")
	}
}

func TestLinksLeadToNoSecret(t *testing.T) {
	d, secrets, folder, shared := Open(t.TempDir()), Open(t.TempDir()), t.TempDir(), t.TempDir()
	secrets.write(t, "keys/key", "secret")
	d.write(t, "data/db", "old")
	d.write(t, "data/"+filepath.Base(linkedPath("", 1))+"/key", "forged")
	testkit.Check(t, os.Chmod(shared, 0o777|fs.ModeSticky))
	for name, target := range map[string]string{
		"in": secrets.path("keys"), "above": filepath.Dir(secrets.dir), "up": "..", "root": "/", "tmp": shared, "folder": folder,
		filepath.Base(linkedPath("", 1)) + originSuffix: secrets.path("keys"),
	} {
		testkit.Check(t, os.Symlink(target, d.path("data/"+name)))
	}
	if p := d.begin(t, secrets.dir); !slices.Equal(p.Linked, []string{folder}) || !slices.Equal(linkedIn(d.path(undoName)), p.Linked) {
		t.Errorf("linked folders = %q, and %q in the copy; want only %s", p.Linked, linkedIn(d.path(undoName)), folder)
	}

	testkit.Check(t, os.Remove(folder))
	testkit.Check(t, os.Symlink(secrets.path("keys"), folder))
	if _, err := d.Restore(); err == nil || !strings.Contains(err.Error(), "remove that link") {
		t.Errorf("Restore through a new link = %v, want a refusal", err)
	}
	testkit.Check(t, os.Remove(folder))
	d.restore(t)
	secrets.want(t, "keys/key", "secret")
}

func TestLastTwoCopiesStay(t *testing.T) {
	d := Open(t.TempDir())
	d.write(t, "data/db", "0")
	d.write(t, "data.before-20260101T000000.000Z/db", "of release 0.7")
	d.write(t, keptPrefix+"mine/db", "renamed")
	d.write(t, keptPrefix+time.Now().AddDate(1, 0, 0).Format(timeLayout)+"/db", "of a wrong clock")
	for i := range 3 {
		before := d.Kept()
		announced := testkit.Must(d.Plan(Scope{})).Expiring()
		d.release(t, fmt.Sprint(i+1))
		deleted := slices.DeleteFunc(before, func(path string) bool { return slices.Contains(d.Kept(), path) })
		if !slices.Equal(deleted, announced) {
			t.Errorf("release %d deleted %q, but its plan named %q", i+1, deleted, announced)
		}
	}
	for i := range 3 {
		d.begin(t)
		d.write(t, "data/db", fmt.Sprint("refused ", i))
		d.restore(t)
	}

	var got []string
	for _, path := range slices.Concat(d.Kept(), d.Displaced()) {
		got = append(got, string(testkit.Must(os.ReadFile(path+"/db"))))
	}
	if want := []string{"of release 0.7", "1", "2", "renamed", "refused 1", "refused 2"}; !slices.Equal(got, want) {
		t.Errorf("copies = %q, want %q", got, want)
	}
}

func TestCopiesGiveWay(t *testing.T) {
	d := Open(t.TempDir())
	mount(t, d.dir, reserve>>20+7)
	content := strings.Repeat("x", 2<<20)
	d.write(t, "data/db", content)
	d.release(t, content)
	d.release(t, content)
	kept := d.Kept()

	for i, step := range []struct {
		otherMiB int
		want     []string
	}{{0, kept[:1]}, {2, kept}} {
		d.write(t, "other", strings.Repeat("x", step.otherMiB<<20))
		p, err := d.Plan(Scope{})
		if err != nil || !slices.Equal(p.GiveWay, step.want) || !strings.Contains(fmt.Sprint(p.Notes()), step.want[i]) {
			t.Errorf("with %d MiB of other files, Plan = %+v, %v; want %q to give way", step.otherMiB, p, err, step.want)
		}
	}

	folder := t.TempDir()
	testkit.WriteFile(t, folder+"/large", content+content, 0o600)
	testkit.Check(t, os.Symlink(folder, d.path("data/uploads")))
	if _, err := d.Plan(Scope{}); !strings.Contains(fmt.Sprint(err), folder) {
		t.Errorf("Plan with a large linked folder = %v, want a refusal that names it", err)
	}
	testkit.Check(t, os.Remove(d.path("data/uploads")))

	d.write(t, "other", content+content)
	if _, err := d.Plan(Scope{}); err == nil || !strings.Contains(err.Error(), "make room") || !slices.Equal(d.Kept(), kept) {
		t.Errorf("Plan = %v with the copies %q, want a refusal, and both", err, d.Kept())
	}
}

func TestHolesNeedNoRoom(t *testing.T) {
	d := Open(t.TempDir())
	d.write(t, "data/db", "")
	free, _ := dircopy.Free(d.dir)
	testkit.Check(t, os.Truncate(d.path("data/db"), 2*free))
	d.begin(t)
	if size := testkit.Must(os.Stat(d.path(undoName + "/db"))).Size(); size != 2*free {
		t.Errorf("size of the copy = %d, want %d", size, 2*free)
	}
}

func TestReturnToACopy(t *testing.T) {
	for name, prepare := range layouts {
		t.Run(name, func(t *testing.T) {
			d := Open(t.TempDir())
			prepare(t, d)
			d.write(t, "data/sub/db", "old")
			d.release(t, "1")
			d.write(t, "data/sub/db", "new")
			d.release(t, "2")

			for _, other := range []string{"typo", d.Data(), t.TempDir()} {
				if _, err := d.ReturnToCopy(other); err == nil {
					t.Errorf("ReturnToCopy accepts %s, which is no copy", other)
				}
			}
			defer testkit.Must(d.ReturnToCopy(filepath.Base(d.Kept()[0]))).Close()
			d.begin(t)
			d.want(t, "data/sub/db", "old")
			d.restore(t)
			d.want(t, "data/sub/db", "new")

			d.release(t, "3")
			d.want(t, "data/sub/db", "old")
			Open(d.Unmerged()[0]).want(t, "db", "2")
			if d.IsReturning() {
				t.Error("the next release would return to the copy again")
			}
		})
	}
}

func TestCopyReportsProgressAndEnds(t *testing.T) {
	d := Open(t.TempDir())
	for i := range 100 {
		d.write(t, fmt.Sprint("data/", i), "x")
	}
	p := testkit.Must(d.Plan(Scope{}))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var last dircopy.Size
	err := p.Begin(ctx, func(done dircopy.Size) {
		last = done
		if done.Files == 10 {
			cancel()
		}
	})
	if left := d.list("data."); err == nil || last.Files != 10 || p.Files != 100 || len(left) > 0 {
		t.Errorf("canceled Begin = %v after %+v of %d files, leaving %q; want an error after 10 of 100, and nothing left", err, last, p.Files, left)
	}
}

func TestLentDataIsACopy(t *testing.T) {
	d, to, outside := Open(t.TempDir()), Open(t.TempDir()), Open(t.TempDir())
	d.write(t, "data/db", "real")
	outside.write(t, "file", "real")
	testkit.Check(t, os.Symlink(outside.dir, d.path("data/folder")))
	testkit.Check(t, os.Symlink(d.path("data/db"), d.path("data/current")))
	testkit.Check(t, d.Lend(t.Context(), to))
	to.want(t, "data/current", "real")
	for _, name := range []string{"db", "current", "folder/file"} {
		to.write(t, "data/"+name, "changed")
		d.want(t, "data/"+name, "real")
	}
}

func TestWarningComesBeforeTheDiskIsTooFull(t *testing.T) {
	switches.SkipUnlessSlow(t)
	d := Open(t.TempDir())
	mount(t, d.dir, backupReserve>>20+42)
	for _, c := range []struct {
		mib         int
		warns, fits bool
	}{{15, false, true}, {20, true, true}, {25, true, false}} {
		d.write(t, "data/db", strings.Repeat("x", c.mib<<20))
		warning := d.CheckHeadroom(Scope{})
		b, err := d.PlanBackup(t.Context(), Scope{}, secretKind)
		if err == nil {
			b.Close()
		}
		if (warning != nil) != c.warns || (err == nil) != c.fits {
			t.Errorf("with %d MiB: warning = %v, backup = %v; want a warning = %v, and a backup = %v", c.mib, warning, err, c.warns, c.fits)
		}
	}
}

func TestUnmountedPartIsMissed(t *testing.T) {
	for _, kind := range []string{"mount", "linked folder", "linked file"} {
		t.Run(kind, func(t *testing.T) {
			root := testkit.Must(filepath.EvalSymlinks(t.TempDir()))
			d, scope := Open(root+"/service"), scopeOf([]string{testkit.WriteFile(t, root+"/key", "", 0o600)})
			d.write(t, "data/settings", "")
			part, volume := d.path("data/part"), root+"/volume"
			switch kind {
			case "mount":
				volume = part
			case "linked folder":
				testkit.Check(t, os.Symlink(volume, part))
			default:
				testkit.Check(t, os.Symlink(volume+"/db", part))
			}

			t.Run("mounted", func(t *testing.T) {
				mount(t, volume, 1)
				testkit.WriteFile(t, volume+"/db", "posts", 0o600)
				d.Inventory(scope).Contents()
				testkit.Check(t, errors.Join(d.Watch().Update(scope), d.CheckData()))
			})
			if len(d.expected()) == 0 {
				t.Skip("needs root")
			}

			if err := d.CheckData(); !errors.Is(err, ErrVanished) || !strings.Contains(err.Error(), part) {
				t.Errorf("CheckData without the volume = %v, want an ErrVanished that names %s", err, part)
			}
			testkit.Check(t, errors.Join(os.Remove(part), d.CheckData()))
		})
	}
}

func TestDataOnAFailedDiskStaysData(t *testing.T) {
	root := testkit.Must(filepath.EvalSymlinks(t.TempDir()))
	d, volume := Open(root+"/service"), root+"/volume"
	mount(t, volume, 1)
	named, linked := testkit.WriteFile(t, volume+"/named", "posts", 0o600), testkit.WriteFile(t, volume+"/linked", "posts", 0o600)
	scope := scopeOf([]string{testkit.WriteFile(t, root+"/key", "", 0o600)}, named)
	testkit.Check(t, errors.Join(os.MkdirAll(d.Versions(), 0o700), d.SetNamedPaths(scope.Named)))
	testkit.Check(t, errors.Join(os.Mkdir(d.Data(), 0o700), os.Symlink(linked, d.path("data/db"))))

	w := d.Watch()
	expectOutside := func(step string, want int) {
		t.Helper()
		d.Inventory(scope).Contents()
		testkit.Check(t, w.Update(scope))
		if c := d.Inventory(scope).Contents(); len(c.Named) != want || len(c.Links) != want {
			t.Errorf("%s: named = %q, links = %v; want %d of each", step, c.Named, c.Links, want)
		}
	}
	expectOutside("at first", 1)

	testkit.Check(t, syscall.Mount("", volume, "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
	expectOutside("on a read-only disk", 1)

	testkit.Check(t, syscall.Mount("", volume, "", syscall.MS_REMOUNT, ""))
	testkit.Check(t, errors.Join(os.Chmod(named, 0o400), os.Chmod(linked, 0o400)))
	expectOutside("after chmod a-w", 0)
}

// TestEntriesThatNeedRoot continues the table of TestEachEntryIsCarriedOrRefused.
func TestEntriesThatNeedRoot(t *testing.T) {
	for _, kind := range []kindOfEntry{
		{"mounted folder", func(l *layout) string {
			mount(l.T, l.store.path("data/sub"), 1)
			testkit.Check(l.T, os.Mkdir(l.store.path("data/sub/lost+found"), 0o700))
			return l.write(l.store.path("data/sub/db"))
		}, carried, carried, carried, true},
		{"another user's file", func(l *layout) string {
			mount(l.T, l.store.Data(), 1)
			path := l.write(l.store.path("data/db"))
			testkit.Check(l.T, os.Chown(path, 1, 1))
			return path
		}, carried, carried, carried, true},
	} {
		t.Run(kind.name, kind.check)
	}
}
