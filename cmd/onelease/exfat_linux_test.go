package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// mountStick returns an empty exFAT file system, which has neither links nor modes.
func mountStick(t *testing.T) string {
	_, err := exec.LookPath("mount.exfat-fuse")
	if os.Geteuid() != 0 || err != nil {
		t.Skip("needs root, exfat-fuse and exfatprogs")
	}
	image, stick := filepath.Join(t.TempDir(), "image"), t.TempDir()
	const script = `truncate -s 16M "$0"; mkfs.exfat "$0"; mount -t exfat-fuse -o loop "$0" "$1"`
	if out, err := exec.Command("sh", "-ec", script, image, stick).CombinedOutput(); err != nil {
		t.Fatalf("mount exFAT: %v\n%s", err, out)
	}
	t.Cleanup(func() { testkit.Check(t, exec.Command("umount", "--lazy", stick).Run()) })
	return stick
}

func TestBackupAndKeysOnExFAT(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	stick := mountStick(t)
	w := newUpWorld(t)
	_, site := w.up(append(w.routers, "--config", testkit.TempFile(t, "up.toml", fmt.Sprintf("service = [{ builtin = 'site', settings = { root = %q } }]", page(t, "hello")), 0o644))...)
	w.wantPage(site.Destination, "hello")

	backup, keys := filepath.Join(stick, "site.backup"), filepath.Join(stick, "site.dat")
	for _, args := range [][]string{
		encrypted(t, "backup", backup, "--dir", w.dir),
		{"key", "export", "--site", "main", "--dir", w.dir, "--output", keys},
	} {
		out, err := combinedOutput(program(t, args...))
		if err != nil || !strings.Contains(string(out), "other users may be able to read") {
			t.Fatalf("%q returned %v, want success and a warning:\n%s", args, err, out)
		}
		fails(t, exitFailed, []string{"exists"}, "", args...)
	}
	if files := testkit.Must(os.ReadDir(stick)); len(files) != 2 {
		t.Errorf("the stick has %v, want only the two files", files)
	}

	imported := filepath.Join(t.TempDir(), "site.dat")
	if out := do(t, "key", "import", keys, imported); !strings.Contains(out, site.Destination) {
		t.Errorf("key import printed %q, want the address %s", out, site.Destination)
	}
	do(t, encrypted(t, "restore", backup, "--dir", filepath.Join(t.TempDir(), "restored"), "--keys", imported)...)
}
