package dirsync

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/internal/tarstream"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/treetest"
)

// carriers are all ways in which a tree gets into an empty directory. They must agree on what its data is.
var carriers = map[string]func(t *testing.T, to, from string) error{
	"copy": func(t *testing.T, to, from string) error { return dircopy.New(t.Context(), nil).Copy(to, from) },
	"archive": func(t *testing.T, to, from string) error {
		var archive bytes.Buffer
		var gaps error
		a := dircopy.Archiver{To: tarstream.NewWriter(&archive), Warn: func(string) {}}
		a.Lack = func(text string) { gaps = errors.Join(gaps, errors.New(text)) }
		if err := errors.Join(a.Archive(t.Context(), from), a.To.Close(), os.Remove(to)); err != nil {
			return err
		}
		return errors.Join(gaps, dircopy.Unpack(t.Context(), to, &archive))
	},
	"move": func(t *testing.T, to, from string) error {
		p := connect(t, from, to)
		return p.sender.Finish(t.Context(), p.apply, nil)
	},
}

func forEachCarrier(t *testing.T, test func(t *testing.T, to, from string, carry func() error)) {
	for name, carry := range carriers {
		t.Run(name, func(t *testing.T) {
			from, to := treetest.Dir(t), treetest.Dir(t)
			test(t, to, from, func() error { return carry(t, to, from) })
		})
	}
}

func TestRandomTreesArriveEqual(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for seed := range uint64(40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			forEachCarrier(t, func(t *testing.T, to, from string, carry func() error) {
				r := rand.New(rand.NewPCG(seed, 0))
				treetest.Mutate(r, from)
				treetest.Mutate(r, from)
				testkit.Check(t, carry())
				treetest.WantEqual(t, to, from, time.Second)
			})
		})
	}
}

func TestOnlyReservedNamesAndSocketsStayBehind(t *testing.T) {
	data := []string{".onelease-notes", ".onelease-linked-0.bak", ".onelease-displaced-", "sub/.onelease-named-0", "lost+found/a", "sub/lost+found/a"}
	reserved := []string{".onelease-linked-0/a", ".onelease-named-12.origin", ".onelease-displaced-1/a", "sub/.onelease-displaced-2/a"}
	forEachCarrier(t, func(t *testing.T, to, from string, carry func() error) {
		for _, name := range slices.Concat(data, reserved) {
			testkit.WriteFile(t, filepath.Join(from, name), "x", 0o600)
		}
		testkit.Check(t, syscall.Mknod(from+"/socket", syscall.S_IFSOCK|0o600, 0))
		testkit.Check(t, carry())

		for _, name := range slices.Concat(data, reserved, []string{"socket"}) {
			_, err := os.Lstat(filepath.Join(to, name))
			if want := slices.Contains(data, name); (err == nil) != want {
				t.Errorf("%s has arrived = %v, want %v", name, err == nil, want)
			}
		}
		if tree := dircopy.Scan(from); tree.Content != int64(len(data)) || len(tree.Unreadable) > 0 {
			t.Errorf("Scan = %+v, want %d bytes of content, and nothing unreadable", tree, len(data))
		}
	})
}

// wantNamed checks that Scan and a carrier name an entry, and that the advice of the message helps.
func wantNamed(t *testing.T, to, from, path string, carry func() error) {
	var tree dircopy.Tree
	var err error
	treetest.Unprivileged(func() {
		tree = dircopy.Scan(from)
		err = carry()
	})
	if !slices.Equal(tree.Unreadable, []string{path}) || !strings.Contains(fmt.Sprint(err), path) {
		t.Fatalf("unreadable entries = %q, and error = %v; want both to name %s", tree.Unreadable, err, path)
	}

	testkit.Check(t, errors.Join(os.Chown(path, os.Geteuid(), os.Getegid()), os.Chmod(path, 0o700), dircopy.Remove(to), os.Mkdir(to, 0o700)))
	treetest.Unprivileged(func() { err = carry() })
	testkit.Check(t, err)
	treetest.WantEqual(t, to, from, time.Second)
}

func TestOwnUnreadableEntryIsNamed(t *testing.T) {
	for name, mode := range map[string]fs.FileMode{"lost+found/db": 0, "lost+found": 0o600} {
		forEachCarrier(t, func(t *testing.T, to, from string, carry func() error) {
			testkit.WriteFile(t, from+"/lost+found/db", "notes", 0o600)
			testkit.Check(t, os.Chmod(filepath.Join(from, name), mode))
			wantNamed(t, to, from, filepath.Join(from, name), carry)
		})
	}
}

func TestFirstPassNamesAnUnreadableFile(t *testing.T) {
	from := treetest.Dir(t)
	testkit.WriteFile(t, from+"/db", "notes", 0)
	p := connect(t, from, treetest.Dir(t))
	treetest.Unprivileged(func() {
		if err := p.sender.Send(t.Context(), p.apply, nil); !errors.Is(err, dircopy.ErrUnreadable) {
			t.Errorf("Send = %v, want %v", err, dircopy.ErrUnreadable)
		}
	})
}

func TestRefusedSetIDBlocksNothing(t *testing.T) {
	fill := func(t *testing.T, dir, content string, folderMode fs.FileMode) {
		path := testkit.WriteFile(t, dir+"/uploads/tool", content, 0o600)
		testkit.Check(t, os.Chmod(path, 0o750|fs.ModeSetuid|fs.ModeSetgid))
		testkit.Check(t, os.Chmod(dir+"/uploads", folderMode|fs.ModeSetgid))
	}
	check := func(t *testing.T, dir string, carry func() error) {
		var err error
		treetest.WithoutSetID(func() { err = carry() })
		testkit.Check(t, err)
		content, folder := testkit.Must(os.ReadFile(dir+"/uploads/tool")), testkit.Must(os.Stat(dir+"/uploads"))
		if string(content) != "new" || folder.Mode().Perm() != 0o770 {
			t.Errorf("file = %q in a folder with mode %v, want new and 0770", content, folder.Mode())
		}
	}

	forEachCarrier(t, func(t *testing.T, to, from string, carry func() error) {
		fill(t, from, "new", 0o770)
		check(t, to, carry)
	})

	for name, overwrite := range map[string]func(t *testing.T, to, from string) error{
		"move to an older copy": carriers["move"],
		"revert":                func(t *testing.T, to, from string) error { return dircopy.Revert(to, from, treetest.Dir(t)) },
	} {
		t.Run(name, func(t *testing.T) {
			from, to := treetest.Dir(t), treetest.Dir(t)
			fill(t, from, "new", 0o770)
			fill(t, to, "old", 0o550)
			check(t, to, func() error { return overwrite(t, to, from) })
		})
	}
}

func TestRevertReadsNoHoleAndRestoresAttributes(t *testing.T) {
	dir, copy := treetest.Dir(t), treetest.Dir(t)
	testkit.Check(t, os.Truncate(testkit.WriteFile(t, dir+"/map", "header", 0o600), 1<<30))
	testkit.WriteFile(t, dir+"/sub/db", "notes", 0o600)
	testkit.Check(t, carriers["copy"](t, copy, dir))
	for _, name := range []string{"/sub", "/sub/db"} {
		_ = syscall.Setxattr(dir+name, "user.format", []byte("2"), 0) // some file systems have none
	}

	read := treetest.BytesRead(func() { testkit.Check(t, dircopy.Revert(dir, copy, treetest.Dir(t))) })
	if read > 1<<20 {
		t.Errorf("Revert has read %d bytes, want no hole", read)
	}
	for _, name := range []string{"/sub", "/sub/db"} {
		if _, err := syscall.Getxattr(dir+name, "user.format", nil); err == nil {
			t.Errorf("%s has kept a later attribute", name)
		}
	}
}
