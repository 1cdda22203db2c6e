package dirsync

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"syscall"
	"testing"

	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/treetest"
)

// makeForeignDir creates another user's private directory, or skips the test if this user cannot.
func makeForeignDir(t *testing.T, path string) {
	testkit.WriteFile(t, path+"/#12", "recovered", 0o600)
	testkit.Check(t, os.Chmod(path, 0o700))
	if err := os.Chown(path, 4242, 4242); err != nil {
		t.Skip("needs root:", err)
	}
}

func TestOtherUsersFolderIsNamed(t *testing.T) {
	forEachCarrier(t, func(t *testing.T, to, from string, carry func() error) {
		makeForeignDir(t, from+"/sub/private")
		wantNamed(t, to, from, from+"/sub/private", carry)
	})
}

func TestLostAndFoundBlocksNothing(t *testing.T) {
	forEachCarrier(t, func(t *testing.T, to, from string, carry func() error) {
		makeForeignDir(t, from+"/lost+found")
		makeForeignDir(t, from+"/volume/lost+found")
		treetest.Unprivileged(func() {
			if tree, err := dircopy.Scan(from), carry(); err != nil || len(tree.Unreadable) > 0 {
				t.Errorf("error = %v, unreadable = %q; want neither", err, tree.Unreadable)
			}
		})
	})

	from, to := treetest.Dir(t), treetest.Dir(t)
	testkit.WriteFile(t, from+"/volume/db", "notes", 0o600)
	makeForeignDir(t, to+"/volume/lost+found")
	treetest.Unprivileged(func() {
		if err := errors.Join(carriers["move"](t, to, from), dircopy.Revert(to, from, treetest.Dir(t))); err != nil {
			t.Errorf("move and revert onto a volume: %v", err)
		}
	})
	if _, err := os.Stat(to + "/volume/lost+found/#12"); err != nil {
		t.Errorf("the receiver's lost+found: %v", err)
	}
}

func TestReceiverKeepsTheReserve(t *testing.T) {
	for _, c := range []struct {
		disk        string
		files, size int
		want        error
	}{
		{"size=70m", 1, 12 << 20, ErrNoRoom},
		{"size=70m,nr_inodes=400", 300, 0, ErrNoRoom},
		{"size=70m,nr_inodes=400", 100, 40 << 10, nil},
	} {
		from, to := treetest.Dir(t), treetest.Dir(t)
		if err := syscall.Mount("test", to, "tmpfs", 0, c.disk); err != nil {
			t.Skip("needs root:", err)
		}
		t.Cleanup(func() { testkit.Check(t, syscall.Unmount(to, 0)) })
		for i := range c.files {
			testkit.WriteFile(t, fmt.Sprint(from, "/", i), bytes.Repeat([]byte{1}, c.size), 0o600)
		}

		err := carriers["move"](t, to, from)
		free, _ := dircopy.Space(to)
		isKept := free.Bytes >= dircopy.ReserveBytes-checkStep && free.Files >= dircopy.ReserveFiles-checkStep/BlockSize
		if !errors.Is(err, c.want) || !isKept {
			t.Errorf("%d files of %d bytes on %s: error %v, and %+v are free; want %v, and the reserve", c.files, c.size, c.disk, err, free, c.want)
		}
	}
}
