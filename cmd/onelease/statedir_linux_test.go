package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// A foreignTree has directories of another user than root, who runs the commands.
type foreignTree struct {
	t   *testing.T
	top string
	// secret is a file that only root can open.
	secret string
}

const foreignUser = 65534

func newForeignTree(t *testing.T) foreignTree {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	top := t.TempDir()
	testkit.Check(t, errors.Join(os.Chmod(top, 0o755), os.Chmod(filepath.Dir(top), 0o755)))
	return foreignTree{t, top, testkit.WriteFile(t, filepath.Join(top, "secret"), "", 0o660)}
}

func (f foreignTree) mkdir(name string) string {
	dir := filepath.Join(f.top, name)
	testkit.Check(f.t, errors.Join(os.Mkdir(dir, 0o700), os.Chown(dir, foreignUser, foreignUser)))
	return dir
}

func (f foreignTree) symlink(target, path string) error {
	return errors.Join(os.Symlink(target, path), os.Lchown(path, foreignUser, foreignUser))
}

// asRoot runs a command in a process of its own, since it changes its IDs.
func (f foreignTree) asRoot(args ...string) (string, error) {
	out, err := combinedOutput(program(f.t, args...))
	return string(out), err
}

func (f foreignTree) mustAsRoot(args ...string) {
	f.t.Helper()
	if out, err := f.asRoot(args...); err != nil {
		f.t.Fatalf("%s: %v: %s", args, err, out)
	}
}

// initBalancer creates a cluster from files that only root can read. It returns them.
func (f foreignTree) initBalancer(dir, address string) (keys, passphrase string) {
	keys, passphrase = keyFile(f.t), secretFile(f.t, "correct horse battery")
	f.mustAsRoot("cluster", "init", "--dir", dir, "--name", "b1", "--address", address, "--keys", keys, "--passphrase-file", passphrase)
	return keys, passphrase
}

// TestRolesGiveUpRoot checks that no ID of root remains, with which a plugin could regain its rights.
func TestRolesGiveUpRoot(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	f := newForeignTree(t)
	dir := f.mkdir("b1")
	f.initBalancer(dir, testkit.ReserveAddr(t))

	cmd := program(t, "balancer", "--config", "/dev/stdin")
	cmd.Stdin = strings.NewReader(fmt.Sprintf("dir = %q", dir))
	running := startCommand(t, cmd)
	running.awaitLog("balancer started")
	status := string(testkit.Must(os.ReadFile(fmt.Sprintf("/proc/%d/status", cmd.Process.Pid))))
	if found := regexp.MustCompile(`(?m)^(Uid|Gid|Groups):.*\b0\b|^CapPrm:\s*0*[1-9a-f]`).FindString(status); found != "" {
		t.Errorf("the process has %q, want no ID or capability of root", found)
	}
	running.stop()

	for _, role := range roleNames() {
		if out, err := f.asRoot(role, "--dir", f.mkdir(role), "--log-level", "unknown"); err == nil || !strings.Contains(out, "running as user") {
			t.Errorf("%s without its other settings: %v: %s; want it to fail as the owner", role, err, out)
		}
	}
}

// TestRootBacksUpAndRestores checks that root's own files stay usable while it acts as the owner.
func TestRootBacksUpAndRestores(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	f := newForeignTree(t)
	dir, backup := f.mkdir("b1"), filepath.Join(t.TempDir(), "backup")
	keys, passphrase := f.initBalancer(dir, testkit.ReserveAddr(t))
	running := start(t, "balancer", "--dir", dir)
	running.awaitLog("balancer started")
	f.mustAsRoot("cluster", "unlock", "--dir", dir, "--keys", keys)
	f.mustAsRoot("backup", backup, "--dir", dir, "--passphrase-file", passphrase)
	running.stop()
	f.mustAsRoot("restore", backup, "--dir", f.mkdir("restored"), "--passphrase-file", passphrase)

	// A link in the owner's directory does not lead root's file elsewhere.
	testkit.Check(t, f.symlink(f.top, filepath.Join(dir, "backups")))
	for _, args := range [][]string{{"backup", dir + "/backups/new", "--dir", dir, "--passphrase-file", passphrase}, {"status", "--dir", dir + "/backups"}} {
		if out, err := f.asRoot(args...); err == nil || !strings.Contains(out, "another user's link") {
			t.Errorf("%s: %v: %s; want a refusal of the link", args, err, out)
		}
	}
}

// TestRootFollowsNoLink replaces each file of a directory in turn with a link to an empty file of root.
func TestRootFollowsNoLink(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	f := newForeignTree(t)
	dir, address := f.mkdir("b1"), testkit.ReserveAddr(t)
	f.initBalancer(dir, address)
	running := start(t, "balancer", "--dir", dir)
	running.awaitLog("balancer started")
	running.stop()

	var files []string
	testkit.Check(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() && !strings.Contains(path, "snapshots") { // a recovery replaces those
			files = append(files, path)
		}
		return err
	}))
	aside := filepath.Join(f.top, "aside")
	for _, path := range files {
		for kind, link := range map[string]func(target, path string) error{"symbolic": f.symlink, "hard": os.Link} {
			testkit.Check(t, errors.Join(os.Rename(path, aside), link(f.secret, path)))
			if out, _ := f.asRoot("apply", f.secret, "--dir", dir); !strings.Contains(out, "only the rights of the directory's owner") {
				t.Errorf("apply with a %s link at %s: %s; want it to give up root's rights", kind, path, out)
			}
			out, _ := f.asRoot("cluster", "recover", "--dir", dir, "--member", "b1="+address) // it need not open this file
			if testkit.Must(os.Stat(f.secret)).Size() > 0 {
				t.Fatalf("root has written its file through a %s link at %s: %s", kind, path, out)
			}
			testkit.Check(t, errors.Join(os.Remove(path), os.Rename(aside, path)))
		}
	}
}
