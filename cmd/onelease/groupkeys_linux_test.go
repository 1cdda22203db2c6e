package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// initWithKeys returns a command that refuses a key file unless it is private.
func initWithKeys(t *testing.T, keys string) *exec.Cmd {
	return program(t, "cluster", "init", "--dir", filepath.Join(t.TempDir(), "b1"), "--name", "b1", "--address", "127.0.0.1:7660", "--keys", keys, "--no-stored-keys")
}

func TestKeyFileOfSecretsGroup(t *testing.T) {
	t.Parallel()
	keys, group := keyFile(t), strconv.Itoa(os.Getegid())
	for _, c := range []struct {
		mode  os.FileMode
		group string
		want  int
	}{{0o640, group, 0}, {0o640, "", exitFailed}, {0o640, group + "1", exitFailed}, {0o660, group, exitFailed}, {0o644, group, exitFailed}} {
		testkit.Check(t, os.Chmod(keys, c.mode))
		cmd := initWithKeys(t, keys)
		cmd.Env = append(cmd.Environ(), userfile.GroupVariable+"="+c.group)
		if out, err := combinedOutput(cmd); code(t, err) != c.want {
			t.Errorf("mode %04o, group %q: %v, want exit code %d\n%s", c.mode, c.group, err, c.want, out)
		}
	}
}

func TestKeyFileOnReadOnlyMount(t *testing.T) {
	t.Parallel()
	if err := exec.Command("unshare", "--mount", "true").Run(); err != nil && !switches.On("netns") {
		t.Skip("needs a mount namespace:", err)
	}
	keys := keyFile(t)
	for mode, want := range map[os.FileMode]int{0o440: 0, 0o640: 0, 0o444: exitFailed} {
		testkit.Check(t, os.Chmod(keys, mode))
		inner := initWithKeys(t, keys)
		args := []string{"--mount", "sh", "-ec", `mount --bind -o ro "$0" "$0"; exec "$@"`, filepath.Dir(keys), inner.Path}
		cmd := exec.CommandContext(t.Context(), "unshare", append(args, inner.Args[1:]...)...)
		cmd.Env = inner.Env
		if out, err := combinedOutput(cmd); code(t, err) != want {
			t.Errorf("mode %04o: %v, want exit code %d\n%s", mode, err, want, out)
		}
	}
}
