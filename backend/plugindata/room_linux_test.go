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

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

// addCopy creates a directory of 2 MiB, and returns its path.
func (d *Store) addCopy(t *testing.T, name string) string {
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
	byAge := []string{b.addCopy(t, keptPrefix+day(3)), a.addCopy(t, displacedPrefix+day(4)), b.addCopy(t, keptPrefix+day(5)), a.addCopy(t, keptPrefix+day(6))}
	protected := []string{
		a.addCopy(t, keptPrefix+day(1)), a.addCopy(t, keptPrefix+day(2)+"-good"), a.addCopy(t, anyKeptPrefix+day(1)),
		a.addCopy(t, dataName), a.addCopy(t, trialName), a.addCopy(t, partialPrefix+day(1)),
		b.addCopy(t, undoName), b.addCopy(t, displacedPrefix+day(1)), b.addCopy(t, exitPrefix+day(1)),
		Of(otherDisk, "app").addCopy(t, keptPrefix+day(1)),
	}
	testkit.Check(t, os.Symlink(protected[0], a.path(nextName)))
	a.write(t, displacedPrefix+day(1)+"/db", "too small to make room")
	protected = append(protected, a.path(displacedPrefix+day(1)))
	const usedMiB = 26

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
	scannedCopies{}.giveWay([]string{disk}, func(_ string, err error) { testkit.Check(t, err) })
	if got := d.Kept(); !slices.Equal(got, []string{d.path(keptPrefix + day(2))}) {
		t.Errorf("copies = %q, want only the newer one", got)
	}
}

func TestOnlyCopiesThatFillTheDiskGiveWay(t *testing.T) {
	switches.SkipUnlessSlow(t)
	// Each resource is taken in units of the smallest copy that can help.
	resources := map[string]struct {
		take   func(t *testing.T, d *Store, name string, units int)
		format string
		limit  func(units int) int
	}{
		"bytes": {
			take: func(t *testing.T, d *Store, name string, units int) {
				d.write(t, name+"/db", strings.Repeat("x", units*minGain))
			},
			format: "size=%d",
			limit:  func(units int) int { return units*minGain + reserve },
		},
		"inodes": {
			take: func(t *testing.T, d *Store, name string, units int) {
				for i := range units * minFileGain {
					d.write(t, fmt.Sprint(name, "/", i), "")
				}
			},
			format: "nr_inodes=%d",
			limit:  func(units int) int { return units*minFileGain + fileReserve },
		},
	}
	const used = 24 // units; the reserve then lacks a little more than one

	for name, c := range map[string]struct {
		prefix      string
		copies      []int // their sizes, the oldest first
		wantDeleted []int // indexes
	}{
		"another program's files": {keptPrefix, []int{1, 1}, nil},
		"an exit copy":            {exitPrefix, []int{20}, nil},
		"a newer, large copy":     {keptPrefix, []int{1, 10}, []int{1}},
		"many small copies":       {keptPrefix, slices.Repeat([]int{1}, 12), []int{0, 1}},
	} {
		for kind, resource := range resources {
			t.Run(name+"/"+kind, func(t *testing.T) {
				disk := t.TempDir()
				mount(t, disk, 1000)
				d := Of(disk, "app")
				d.write(t, dataName+"/db", "live")

				var paths []string
				others := used
				for i, units := range c.copies {
					resource.take(t, d, c.prefix+day(1+i), units)
					paths = append(paths, d.path(c.prefix+day(1+i)))
					others -= units
				}
				resource.take(t, Open(disk), "other-program", others)
				resize(t, disk, resource.format, resource.limit(used-1))
				if !d.isNearlyFull() {
					t.Fatal("the disk is not nearly full")
				}

				synctest.Test(t, func(t *testing.T) {
					go KeepRoom(t.Context(), slog.New(slog.DiscardHandler), func() []string { return []string{disk} })
					time.Sleep(5 * time.Minute)
				})
				for i, path := range paths {
					if deleted := !userfile.Exists(path); deleted != slices.Contains(c.wantDeleted, i) {
						t.Errorf("copy %d is deleted = %v, want only %v deleted", i, deleted, c.wantDeleted)
					}
				}
			})
		}
	}
}

// TestLinkedCopyIsNeverRemoved covers each caller of withoutWanted, with each form of link that 0.12 has accepted.
func TestLinkedCopyIsNeverRemoved(t *testing.T) {
	for _, prefix := range []string{keptPrefix, displacedPrefix} {
		for _, form := range []string{"NAME", "NAME/", "DIR/NAME", "services/app/NAME"} {
			d, name := Open(t.TempDir()), prefix+day(1)
			for n := 1; n <= 4; n++ {
				d.write(t, prefix+day(n)+"/db", "old")
			}
			testkit.Check(t, os.Symlink(strings.NewReplacer("NAME", name, "DIR", d.dir).Replace(form), d.path(nextName)))

			testkit.Must(d.Keep())
			p := &Plan{dir: d}      // Plan refuses the link, unless a restore overrides it
			_ = p.findRoom(1 << 60) // all others give way
			testkit.Must(p.MakeRoom())
			if left := d.copies(); len(left) != 1 || filepath.Base(left[0]) != name || len(d.expendable()) > 0 {
				t.Errorf("with a link to %s: copies = %q, expendable = %v; want only %s, and none", form, left, d.expendable(), name)
			}
		}
	}
}
