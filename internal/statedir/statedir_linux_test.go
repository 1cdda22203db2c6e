package statedir

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// These tests change the IDs of the whole process, so none is parallel.

const nobody = 65534

// A tree has a state directory of nobody, and beside it a file that only root can open.
type tree struct {
	*testing.T
	top, dir, secret string
}

func newTree(t *testing.T) tree {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	top := t.TempDir()
	tr := tree{t, top, filepath.Join(top, "state"), testkit.WriteFile(t, filepath.Join(top, "secret"), "root's", 0o660)}
	testkit.Check(t, errors.Join(os.Chmod(top, 0o755), os.Chmod(filepath.Dir(top), 0o755), os.Mkdir(tr.dir, 0o700)))
	tr.give(tr.dir)
	return tr
}

func (tr tree) give(path string) string {
	testkit.Check(tr, os.Lchown(path, nobody, nobody))
	return path
}

// symlink creates a link of nobody in the state directory.
func (tr tree) symlink(target, name string) string {
	path := filepath.Join(tr.dir, name)
	testkit.Check(tr, errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.Symlink(target, path)))
	return tr.give(path)
}

func (tr tree) hardLink(target, name string) string {
	path := filepath.Join(tr.dir, name)
	testkit.Check(tr, os.Link(target, path))
	return path
}

func uidOf(path string) uint32 { return testkit.Must(os.Lstat(path)).Sys().(*syscall.Stat_t).Uid }

func TestOwnerGainsNothingByLinks(t *testing.T) {
	tr := newTree(t)
	links := []string{tr.symlink(tr.secret, "symbolic"), tr.hardLink(tr.secret, "hard")}
	testkit.WriteFile(t, filepath.Join(tr.dir, "left by root"), "", 0o600)
	testkit.Check(t, syscall.Setgroups([]int{0}))

	leave := testkit.Must(Enter(tr.dir, false))
	for _, path := range links {
		if err := os.WriteFile(path, nil, 0o600); !errors.Is(err, fs.ErrPermission) {
			t.Errorf("write through %s: %v, want ErrPermission", path, err)
		}
		if _, err := Use(path, os.ReadFile); !errors.Is(err, fs.ErrPermission) {
			t.Errorf("Use(%s): %v, want ErrPermission", path, err)
		}
	}
	_, err := Use(tr.secret, func(path string) ([]byte, error) {
		other := make(chan error)
		go func() { other <- os.WriteFile(links[0], nil, 0o600) }()
		if err := <-other; !errors.Is(err, fs.ErrPermission) {
			t.Errorf("another goroutine writes during Use: %v, want ErrPermission", err)
		}
		return os.ReadFile(path)
	})
	if _, after := os.ReadFile(tr.secret); err != nil || after == nil {
		t.Errorf("read the operator's file in Use: %v, and afterwards: %v; want only the first to succeed", err, after)
	}

	testkit.Check(t, leave())
	if content := testkit.Must(os.ReadFile(tr.secret)); string(content) != "root's" {
		t.Errorf("root's file = %q, want it unchanged", content)
	}
}

func TestRootKeepsNoRightsBesideLinks(t *testing.T) {
	for name, c := range map[string]struct {
		plant func(tree)
		want  error
	}{
		"nothing":            {func(tree) {}, nil},
		"symbolic link":      {func(tr tree) { tr.symlink(tr.secret, "lock") }, ErrLink},
		"relative link":      {func(tr tree) { tr.symlink("../../secret", "raft/raft.db") }, ErrLink},
		"directory":          {func(tr tree) { tr.symlink(tr.top, "sites") }, ErrLink},
		"dangling link":      {func(tr tree) { tr.symlink(tr.top+"/new", "lock") }, ErrLink},
		"hard link":          {func(tr tree) { tr.hardLink(tr.secret, "lock") }, ErrLink},
		"in a plugin's data": {func(tr tree) { tr.symlink(tr.secret, "services/a/data/python") }, nil},
		"root's own link":    {func(tr tree) { testkit.Check(tr, os.Symlink(tr.secret, tr.dir+"/destination.dat")) }, nil},
		"to the owner's file": {func(tr tree) {
			own := tr.give(testkit.WriteFile(tr, tr.dir+"/own", "", 0o600))
			tr.symlink("own", "symbolic")
			tr.hardLink(own, "hard")
		}, nil},
	} {
		// The process stays root if it asks to, if root runs a process there, or if the owner could not get there.
		for reason, prepare := range map[string]func(tree){
			"keepRights": func(tree) {},
			"socket": func(tr tree) {
				tr.Chdir(tr.dir) // the whole path is too long for a socket
				listener := testkit.Must(net.Listen("unix", "control.sock"))
				tr.Cleanup(func() { listener.Close() })
			},
			"closed": func(tr tree) { testkit.Check(tr, os.Chmod(tr.top, 0o700)) },
		} {
			t.Run(name+"/"+reason, func(t *testing.T) {
				tr := newTree(t)
				c.plant(tr)
				prepare(tr)
				leave, err := Enter(tr.dir, reason == "keepRights")
				if !errors.Is(err, c.want) || os.Geteuid() != 0 {
					t.Errorf("Enter = %v, as user %d; want %v, as root", err, os.Geteuid(), c.want)
				}
				if err == nil {
					testkit.Check(t, leave())
				}
			})
		}
	}
}

func TestDirectoryIsNoLinkToRoots(t *testing.T) {
	tr := newTree(t)
	link := tr.symlink(tr.top, "site")
	for _, dir := range []string{link, link + "/new", link + "/state/.."} {
		if _, err := Enter(dir, false); !errors.Is(err, ErrLink) {
			t.Errorf("Enter(%s) = %v, want ErrLink", dir, err)
		}
		if _, err := Become(dir); !errors.Is(err, ErrLink) {
			t.Errorf("Become(%s) = %v, want ErrLink", dir, err)
		}
	}

	testkit.WriteFile(t, filepath.Join(tr.dir, "of-root"), "", 0o600)
	testkit.Check(t, CheckPath(tr.symlink(".", "here")+"/of-root"))
	testkit.Check(t, CheckPath(tr.symlink("loop", "loop")))
}

func TestLinksAreNotHandedOver(t *testing.T) {
	tr := newTree(t)
	leave := testkit.Must(Enter(tr.dir, true))
	created := testkit.WriteFile(t, filepath.Join(tr.dir, "created"), "", 0o600)
	tr.hardLink(tr.secret, "hard")
	tr.symlink(tr.secret, "symbolic")
	testkit.Check(t, leave())

	if uidOf(created) != nobody || uidOf(tr.secret) != 0 {
		t.Errorf("the new file belongs to user %d and the linked one to %d, want %d and 0", uidOf(created), uidOf(tr.secret), nobody)
	}
}
