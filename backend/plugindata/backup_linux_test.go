package plugindata

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// secretKind recognizes files named copy.dat.
func secretKind(_ io.ReaderAt, info fs.FileInfo) string {
	return map[string]string{"copy.dat": "key file"}[info.Name()]
}

func (d *Store) planBackup(t *testing.T, secrets ...string) *Backup {
	t.Helper()
	b, err := d.PlanBackup(t.Context(), scopeOf(secrets), secretKind)
	testkit.Check(t, err)
	t.Cleanup(b.Close)
	return b
}

func (d *Store) backUp(t *testing.T, secrets ...string) *Backup {
	t.Helper()
	b := d.planBackup(t, secrets...)
	testkit.Check(t, b.Copy(t.Context(), func(int64) {}))
	return b
}

func (b *Backup) content() *bytes.Buffer {
	var archive bytes.Buffer
	testkit.Must(b.WriteTo(&archive))
	return &archive
}

func (b *Backup) extract(t *testing.T) *Store {
	t.Helper()
	dir := t.TempDir()
	tar := exec.Command("tar", "-xpf", "-", "-C", dir)
	tar.Stdin = b.content()
	if out, err := tar.CombinedOutput(); err != nil || len(out) > 0 {
		t.Fatalf("tar: %v: %s", err, out)
	}
	return Open(dir)
}

func TestBackupOfOrdinaryData(t *testing.T) {
	d, volume := Open(t.TempDir()), Open(testkit.SocketDir(t))
	longName := strings.Repeat("ü", 100) + "\xff\n"
	volume.write(t, "data/db", "notes")
	volume.write(t, "data/v1/"+longName, "long")
	volume.write(t, "uploads/photo", "photo")
	for link, target := range map[string]string{
		d.Data():                     volume.Data(),
		volume.path("data/uploads"):  "../uploads",
		volume.path("data/v1/again"): volume.path("uploads"),
		volume.path("data/absolute"): d.path("data/db"),
		volume.path("data/current"):  "v1",
		volume.path("data/v1/self"):  "../current",
		volume.path("data/lock"):     "host:1234",
	} {
		testkit.Check(t, os.Symlink(target, link))
	}
	testkit.Check(t, os.Link(volume.path("data/db"), volume.path("data/hard")))
	testkit.Check(t, os.Chmod(volume.path("data/db"), 0o640))
	testkit.Check(t, syscall.Mkfifo(volume.path("data/fifo"), 0o600))
	defer testkit.Must(net.Listen("unix", volume.path("data/s"))).Close()

	b := d.backUp(t, d.dir)
	if remarks := append(b.Gaps(), b.Warnings()...); len(remarks) > 0 || len(d.list("")) != 1 {
		t.Errorf("gaps and warnings = %q, entries = %q; want none, and only the data", remarks, d.list(""))
	}
	testkit.Check(t, os.RemoveAll(volume.dir))

	saved := b.extract(t)
	saved.want(t, "absolute", "notes")
	saved.want(t, "current/"+longName, "long")
	saved.want(t, "uploads/photo", "photo")
	saved.want(t, "v1/again/photo", "photo")
	if text, _ := os.Readlink(saved.path("v1/self")); text != "../current" {
		t.Errorf("relative link = %q, want it unchanged", text)
	}
	db, hard := testkit.Must(os.Stat(saved.path("db"))), testkit.Must(os.Stat(saved.path("hard")))
	if !os.SameFile(db, hard) || db.Mode() != 0o640 {
		t.Errorf("hard link kept = %v, mode = %v; want true and 0640", os.SameFile(db, hard), db.Mode())
	}
}

func TestBackupKeepsHoles(t *testing.T) {
	const size = 4<<20 + 7
	d := Open(t.TempDir())
	files := map[string][]int64{"none": nil, "start": {0}, "end": {size - 1}, "middle": {2 << 20, 2<<20 + 20_000}, "both": {0, size - 1}}
	for name, offsets := range files {
		d.write(t, "data/"+name, "")
		f := testkit.Must(os.Create(d.path("data/" + name)))
		for _, offset := range offsets {
			testkit.Must(f.WriteAt([]byte("x"), offset))
		}
		testkit.Check(t, errors.Join(f.Truncate(size), f.Close()))
	}

	b := d.backUp(t)
	if limit := dircopy.Scan(d.Data()).Bytes + 1<<20; b.Bytes > limit {
		t.Errorf("archive has %d bytes, want at most %d", b.Bytes, limit)
	}
	saved := b.extract(t)
	for name := range files {
		saved.want(t, name, string(testkit.Must(os.ReadFile(d.path("data/"+name)))))
	}
}

func TestBackupHasNoKeys(t *testing.T) {
	const secret = "the secret"
	home := Open(t.TempDir())
	d := Of(home.path("site"), "notes")
	secrets := []string{home.path("site"), home.path("keys/site.dat")}
	d.write(t, "data/db", "notes")
	for _, name := range []string{"site/raft/key", "keys/site.dat", "old/copy.dat"} {
		home.write(t, name, secret)
	}
	testkit.Check(t, os.Symlink("../site", home.path("old/nested")))
	targets := []string{".", "site", "site/raft", "site/raft/key", "keys", "keys/site.dat", "old"}
	for i, target := range targets {
		testkit.Check(t, os.Symlink(home.path(target), d.path(fmt.Sprint("data/", i))))
	}
	testkit.Check(t, os.Link(d.path("data/db"), d.path("snapshot"))) // which is no secret

	b := d.backUp(t, secrets...)
	if strings.Contains(b.content().String(), secret) {
		t.Error("archive has a key")
	}
	if remarks := append(b.Gaps(), b.Warnings()...); len(remarks) != len(targets)+1 {
		t.Errorf("gaps and warnings = %q, want one for each link", remarks)
	}

	wantRefusal := func(kind string) {
		if _, err := d.PlanBackup(t.Context(), scopeOf(secrets), secretKind); !strings.Contains(fmt.Sprint(err), "Onelease's own") {
			t.Errorf("backup with %s = %v, want a refusal", kind, err)
		}
	}
	testkit.Check(t, os.Link(home.path("site/raft/key"), d.path("data/hard")))
	wantRefusal("a hard link")
	for _, target := range []string{".", "site", "keys"} {
		testkit.Check(t, errors.Join(os.RemoveAll(d.Data()), os.Symlink(home.path(target), d.Data())))
		wantRefusal("the data linked to " + target)
	}
}

func TestLinkIsAGapIfItMayLeadToData(t *testing.T) {
	secret := testkit.TempFile(t, "site.dat", "key", 0o600)
	for target, wantGaps := range map[string]int{
		testkit.TempFile(t, "db", "posts", 0o600): 1,
		"/missing/volume/db":                      1,
		os.DevNull:                                0,
		secret:                                    0,
	} {
		d := Open(t.TempDir())
		d.write(t, "data/file", "")
		testkit.Check(t, os.Symlink(target, d.path("data/link")))
		if b := d.backUp(t, secret); len(b.Gaps()) != wantGaps || len(b.Warnings()) != 1-wantGaps {
			t.Errorf("link to %s: gaps = %q, warnings = %q; want %d gaps, and otherwise a warning", target, b.Gaps(), b.Warnings(), wantGaps)
		}
	}
}

func TestNamedFileIsAGapUntilItIsReadOnly(t *testing.T) {
	d, named := Open(t.TempDir()), testkit.TempFile(t, "template", "text", 0o600)
	d.write(t, "data/db", "notes")
	testkit.Check(t, errors.Join(os.Mkdir(d.Versions(), 0o700), d.SetNamedPaths([]string{named, d.path("data/db")})))
	if gaps := d.backUp(t).Gaps(); len(gaps) != 1 || !strings.Contains(gaps[0], "chmod a-w") {
		t.Errorf("gaps = %q, want one for %s", gaps, named)
	}

	testkit.Check(t, exec.Command("chmod", "a-w", named).Run())
	if gaps := d.backUp(t).Gaps(); len(gaps) > 0 {
		t.Errorf("gaps after chmod = %q, want none", gaps)
	}
}

func TestVanishedDataGetsNoEmptyArchive(t *testing.T) {
	d := Open(t.TempDir())
	testkit.Check(t, errors.Join(os.Mkdir(d.Data(), 0o700), d.ExpectData()))
	if err := d.planBackup(t).Copy(t.Context(), func(int64) {}); !errors.Is(err, ErrVanished) {
		t.Errorf("Copy = %v, want %v", err, ErrVanished)
	}
}

func TestBackupNoticesOtherWriters(t *testing.T) {
	d := Open(t.TempDir())
	d.write(t, "data/db", strings.Repeat("x", 2*backupStep))

	b := d.planBackup(t)
	testkit.Check(t, b.Copy(t.Context(), func(int64) { os.Chtimes(d.path("data/db"), time.Time{}, time.Unix(1, 0)) }))
	if len(b.Gaps()) != 1 {
		t.Errorf("gaps for a changed file = %q, want one", b.Gaps())
	}
	if err := d.planBackup(t).Copy(t.Context(), func(int64) { os.Truncate(d.path("data/db"), 0) }); err == nil {
		t.Error("backup of a shrinking file succeeded")
	}
}

func TestBackupDisplacesNoCopy(t *testing.T) {
	switches.SkipUnlessSlow(t)
	site := t.TempDir()
	mount(t, site, 100)
	d := Of(site, "notes")
	const kept = keptPrefix + "20270104T091500.000Z/db"
	mib := func(n int) string { return strings.Repeat("x", n<<20) }
	d.write(t, kept, mib(10))
	d.write(t, "data/db", mib(10))

	keepRoom := func() {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			KeepRoom(ctx, slog.New(slog.DiscardHandler), func() []string { return []string{site} })
		})
	}
	saveBeside := func(b *Backup) error {
		f := testkit.Must(os.Create(filepath.Join(site, "archive")))
		defer os.Remove(f.Name())
		defer f.Close()
		_, err := b.WriteTo(SparingRoom(f, site))
		return err
	}
	wantNoRoom := func(step string, err error) {
		if !strings.Contains(fmt.Sprint(err), "make room") {
			t.Errorf("%s = %v, want a lack of room", step, err)
		}
	}

	b := d.backUp(t)
	keepRoom()
	testkit.Check(t, saveBeside(b)) // there is room for only one archive

	planned := d.planBackup(t)
	b = d.backUp(t)
	d.write(t, "other", mib(10))
	keepRoom()
	_, err := b.WriteTo(io.Discard)
	wantNoRoom("slow reading", err)
	wantNoRoom("copy", planned.Copy(t.Context(), func(int64) {}))
	_, err = d.PlanBackup(t.Context(), Scope{}, secretKind)
	wantNoRoom("plan", err)

	mount(t, d.Data(), 100)
	d.write(t, "data/db", mib(10))
	wantNoRoom("saving a volume on the small disk", saveBeside(d.backUp(t)))
	d.backUp(t).extract(t).want(t, "db", mib(10))
	d.want(t, kept, mib(10))
}
