package plugindata

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/internal/lib/userfile"
	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/internal/testkit/logtest"
)

// addCopy creates a directory of 2 MiB, and returns its path.
func (d Dir) addCopy(t *testing.T, name string) string {
	d.write(t, name+"/db", strings.Repeat("x", 2<<20))
	return d.path(name)
}

func day(n int) string { return time.Date(2027, 1, n, 0, 0, 0, 0, time.UTC).Format(timeLayout) }

// resize changes a limit of a file system that mount has made.
func resize(t *testing.T, dir, format string, n int) {
	testkit.Check(t, syscall.Mount("test", dir, "tmpfs", syscall.MS_REMOUNT, fmt.Sprintf(format, n)))
}

func TestCopiesGiveWayToLiveData(t *testing.T) {
	disk, otherDisk := t.TempDir(), t.TempDir()
	mount(t, disk, 1000)
	mount(t, otherDisk, 1000)
	sites := []string{disk + "/a", disk + "/b", otherDisk}
	a, b := Of(sites[0], "app"), Of(sites[1], "app")
	byAge := []string{b.addCopy(t, keptPrefix+day(3)), a.addCopy(t, displacedPrefix+day(4)), b.addCopy(t, exitPrefix+day(5)), a.addCopy(t, keptPrefix+day(6))}
	protected := []string{
		a.addCopy(t, keptPrefix+day(1)), a.addCopy(t, keptPrefix+day(2)+"-good"), a.addCopy(t, anyKeptPrefix+day(1)),
		a.addCopy(t, dataName), a.addCopy(t, trialName), a.addCopy(t, partialPrefix+day(1)),
		b.addCopy(t, undoName), b.addCopy(t, displacedPrefix+day(1)),
		Of(otherDisk, "app").addCopy(t, keptPrefix+day(1)),
	}
	testkit.Check(t, os.Symlink(protected[0], a.path(nextName)))
	a.write(t, exitPrefix+day(1)+"/db", "too small to make room")
	protected = append(protected, a.path(exitPrefix+day(1)))
	const usedMiB = 24

	synctest.Test(t, func(t *testing.T) {
		logs := new(logtest.Buffer)
		go KeepRoom(t.Context(), slog.New(slog.NewTextHandler(logs, nil)), func() []string { return sites })
		for _, step := range []struct {
			freeMiB, wantDeleted int
			wantWarning          bool
		}{{500, 0, false}, {120, 0, true}, {65, 0, true}, {63, 1, true}, {59, 3, true}, {1, 4, true}} {
			resize(t, disk, "size=%dm", usedMiB+step.freeMiB)
			time.Sleep(time.Minute)
			synctest.Wait()
			if got := a.LacksRoom(); got != step.wantWarning {
				t.Errorf("%+v: LacksRoom = %v", step, got)
			}
			for i, path := range slices.Concat(byAge, protected) {
				deleted, logged := !userfile.Exists(path+"/db"), strings.Contains(logs.String(), path+"\n")
				if want := i < step.wantDeleted; deleted != want || logged != want {
					t.Errorf("%+v: %s is deleted = %v, and logged = %v; want %v", step, path, deleted, logged, want)
				}
			}
		}
	})
}

func TestCopiesGiveWayForInodes(t *testing.T) {
	disk := t.TempDir()
	mount(t, disk, 1000)
	d := Of(disk, "app")
	for i := range 100 {
		d.write(t, fmt.Sprint(keptPrefix, day(1+i%2), "/", i), "")
	}
	resize(t, disk, "nr_inodes=%d", 100+fileReserve)
	giveWay([]string{disk}, func(_ string, err error) { testkit.Check(t, err) })
	if got := d.Kept(); !slices.Equal(got, []string{d.path(keptPrefix + day(2))}) {
		t.Errorf("copies = %q, want only the newer one", got)
	}
}

// TestLinkedCopyIsNeverRemoved covers each caller of withoutNext, with each form of link that a release accepts.
func TestLinkedCopyIsNeverRemoved(t *testing.T) {
	for _, prefix := range []string{keptPrefix, displacedPrefix} {
		for _, form := range []string{"NAME", "NAME/", "DIR/NAME", "services/app/NAME"} {
			d, name := Dir(t.TempDir()), prefix+day(1)
			for n := 1; n <= 4; n++ {
				d.write(t, prefix+day(n)+"/db", "old")
			}
			testkit.Check(t, os.Symlink(strings.NewReplacer("NAME", name, "DIR", string(d)).Replace(form), d.path(nextName)))

			testkit.Must(d.Keep())
			p := testkit.Must(d.Plan(nil))
			_ = p.findRoom(1 << 60) // all others give way
			testkit.Must(p.MakeRoom())
			if left := d.copies(); len(left) != 1 || filepath.Base(left[0]) != name || len(d.expendable()) > 0 {
				t.Errorf("with a link to %s: copies = %q, expendable = %v; want only %s, and none", form, left, d.expendable(), name)
			}
		}
	}
}
