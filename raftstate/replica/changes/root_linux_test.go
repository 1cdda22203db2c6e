package changes

import (
	"errors"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// fileSystems has scripts that mount a new file system on mnt.
var fileSystems = map[string]string{
	"ext4":         "mkfs.ext4 -q image; mount -o loop image mnt",
	"ext4-journal": "mkfs.ext4 -q image; mount -o loop,data=journal image mnt",
	"ext4-seconds": "mkfs.ext4 -q -I 128 image; mount -o loop image mnt", // such inodes have no nanoseconds
	"xfs":          "mkfs.xfs -q image; mount -o loop image mnt",
	"btrfs":        "mkfs.btrfs -q image; mount -o loop,compress-force image mnt",
	"overlay":      "mount -t tmpfs none base; cd base; mkdir l u w; mount -t overlay -o lowerdir=l,upperdir=u,workdir=w none ../mnt",
	"tmpfs":        "mount -t tmpfs none mnt",
}

func mount(t *testing.T, script string) string {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}

	dir := t.TempDir()
	t.Cleanup(func() {
		for _, name := range []string{"mnt", "base"} {
			_ = unix.Unmount(filepath.Join(dir, name), unix.MNT_DETACH) // it may not be mounted
		}
	})
	cmd := exec.Command("sh", "-ec", "mkdir mnt base; truncate -s 320M image; "+script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Skipf("cannot mount it: %v: %s", err, out)
	}
	return filepath.Join(dir, "mnt")
}

func TestOnEachFileSystem(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for name, script := range fileSystems {
		t.Run(name, func(t *testing.T) {
			where := inDir(mount(t, script))
			testWriters(t, where, slices.Sorted(maps.Keys(writers)))
			testSeeds(t, where, 100, 104)
		})
	}
}

func TestUnmountedDirectoryGetsNoCut(t *testing.T) {
	dir := mount(t, fileSystems["tmpfs"])
	s := newSite(t, func(testing.TB) string { return dir })
	s.write("f", "x")
	s.pass()

	testkit.Check(t, unix.Unmount(dir, unix.MNT_DETACH))
	if _, err := s.tryCut(); !errors.Is(err, ErrVanished) {
		t.Errorf("error of the cut = %v, want ErrVanished", err)
	}
}
