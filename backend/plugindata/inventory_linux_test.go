package plugindata

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/dirsync"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// A layout is a service with one kind of entry.
type layout struct {
	*testing.T
	store  *Store
	volume string // a directory elsewhere
	named  []string
}

func (l *layout) write(path string) string { return testkit.WriteFile(l.T, path, "old", 0o600) }

// link adds a link to the data, and returns its path.
func (l *layout) link(target string) string {
	path := l.store.path("data/link")
	testkit.Check(l.T, errors.Join(os.MkdirAll(l.store.Data(), 0o700), os.Symlink(target, path)))
	return path
}

func (l *layout) name(path string) string {
	l.named = append(l.named, path)
	return path
}

func (l *layout) chmod(path string, mode fs.FileMode) string {
	testkit.Check(l.T, os.Chmod(path, mode))
	l.Cleanup(func() { _ = os.Chmod(path, 0o700) })
	return path
}

// These are the results of a command for an entry.
const (
	carried = "carried"
	refused = "refused" // and it names the entry; for a backup, that is a gap
	ignored = "ignored" // it is no data
)

// A kindOfEntry is a row of the table in docs/plugin-data.md.
type kindOfEntry struct {
	name string
	// make creates a file with the content "old", and returns the path by which the plugin uses it.
	make                  func(l *layout) string
	release, backup, move string
	tiesSite              bool
}

// unlessRoot is the result for an entry that only root can read.
var unlessRoot = map[bool]string{false: refused, true: carried}[os.Geteuid() == 0]

var kindsOfEntry = []kindOfEntry{
	{"file", func(l *layout) string { return l.write(l.store.path("data/sub/db")) }, carried, carried, carried, true},
	{"hard link", func(l *layout) string {
		path := l.store.path("data/second")
		testkit.Check(l.T, os.Link(l.write(l.store.path("data/first")), path))
		return path
	}, carried, carried, carried, true},
	{"file beside a named pipe", func(l *layout) string {
		path := l.write(l.store.path("data/db"))
		testkit.Check(l.T, syscall.Mkfifo(l.store.path("data/pipe"), 0o600))
		return path
	}, carried, carried, carried, true},
	{"file in a setgid folder", func(l *layout) string {
		path := l.write(l.store.path("data/shared/db"))
		l.chmod(filepath.Dir(path), 0o770|fs.ModeSetgid)
		return path
	}, carried, carried, carried, true},
	{"the plugin's own lost+found", func(l *layout) string { return l.write(l.store.path("data/lost+found/db")) }, carried, carried, carried, true},
	{"name like Onelease's", func(l *layout) string { return l.write(l.store.path("data/.onelease-db")) }, carried, carried, carried, true},
	{"link within the data", func(l *layout) string {
		l.write(l.store.path("data/db"))
		return l.link("db")
	}, carried, carried, carried, true},
	{"state directory that is a link", func(l *layout) string {
		l.write(l.volume + "/db")
		testkit.Check(l.T, os.Symlink(l.volume, l.store.Data()))
		return l.store.path("data/db")
	}, carried, carried, carried, true},
	{"named file in the data", func(l *layout) string { return l.name(l.write(l.store.path("data/db"))) }, carried, carried, carried, true},

	{"linked folder", func(l *layout) string {
		l.write(l.volume + "/db")
		return l.link(l.volume) + "/db"
	}, carried, carried, refused, true},
	{"linked file", func(l *layout) string { return l.link(l.write(l.volume + "/db")) }, carried, refused, refused, true},
	{"relative link to a file elsewhere", func(l *layout) string {
		return l.link(testkit.Must(filepath.Rel(l.store.Data(), l.write(l.volume+"/db"))))
	}, carried, refused, refused, true},
	{"file that a linked folder links to", func(l *layout) string {
		testkit.Check(l.T, errors.Join(os.Mkdir(l.volume+"/folder", 0o700), os.Symlink(l.write(l.volume+"/db"), l.volume+"/folder/db")))
		return l.link(l.volume+"/folder") + "/db"
	}, carried, refused, refused, true},
	{"named file", func(l *layout) string { return l.name(l.write(l.volume + "/db")) }, carried, refused, refused, true},
	{"named folder", func(l *layout) string { return l.write(l.name(l.volume) + "/sub/db") }, carried, refused, refused, true},
	{"companion of a named file", func(l *layout) string { return l.write(l.name(l.volume+"/db") + ".dat") }, carried, refused, refused, true},
	{"named file in a read-only folder", func(l *layout) string {
		path := l.name(l.write(l.volume + "/db"))
		l.chmod(l.volume, 0o500)
		return path
	}, refused, refused, refused, true},

	{"unreadable file", func(l *layout) string { return l.chmod(l.write(l.store.path("data/volume.db")), 0) }, unlessRoot, unlessRoot, unlessRoot, true},

	{"read-only named file", func(l *layout) string { return l.name(l.chmod(l.write(l.volume+"/db"), 0o400)) }, ignored, ignored, ignored, false},
	{"link to a read-only file", func(l *layout) string { return l.link(l.chmod(l.write(l.volume+"/db"), 0o400)) }, ignored, ignored, ignored, true},
}

func TestEachEntryIsCarriedOrRefused(t *testing.T) {
	switches.SkipUnlessSlow(t)
	for _, kind := range kindsOfEntry {
		t.Run(kind.name, kind.check)
	}
}

func (kind kindOfEntry) check(t *testing.T) {
	root := testkit.Must(filepath.EvalSymlinks(t.TempDir()))
	l := &layout{T: t, store: Of(root+"/site", "notes"), volume: root + "/volume"}
	testkit.Check(t, errors.Join(os.MkdirAll(l.store.Versions(), 0o700), os.Mkdir(l.volume, 0o700)))
	path := kind.make(l)
	testkit.Check(t, os.MkdirAll(l.store.Data(), 0o700))

	if got := l.store.Inventory(l.scope()).HasData(); got != kind.tiesSite {
		t.Errorf("placement: has data = %v, want %v", got, kind.tiesSite)
	}
	if got := l.backUp(path); got != kind.backup {
		t.Errorf("backup: %s, want %s", got, kind.backup)
	}
	if got := l.move(path); got != kind.move {
		t.Errorf("move: %s, want %s", got, kind.move)
	}
	if got := l.release(path); got != kind.release {
		t.Errorf("release: %s, want %s", got, kind.release)
	}
}

func (l *layout) scope() Scope { return Scope{Named: l.named} }

// refusal judges the reason for which a command was refused.
func (l *layout) refusal(reason any) string {
	if text := fmt.Sprint(reason); !strings.Contains(text, "volume") {
		return "refused without a name: " + text
	}
	return refused
}

// arrival judges another state directory, on a machine that lacks the volume.
func (l *layout) arrival(path, dir string) string {
	testkit.Check(l.T, os.Rename(l.volume, l.volume+".away"))
	defer func() { testkit.Check(l.T, os.Rename(l.volume+".away", l.volume)) }()

	name, isInside := strings.CutPrefix(path, l.store.Data())
	if content, _ := os.ReadFile(dir + name); isInside && string(content) == "old" {
		return carried
	}
	return ignored
}

func (l *layout) backUp(path string) string {
	b := testkit.Must(l.store.PlanBackup(l.Context(), l.scope(), secretKind))
	defer b.Close()
	testkit.Check(l.T, b.Copy(l.Context(), func(int64) {}))
	if len(b.Gaps()) > 0 {
		return l.refusal(b.Gaps())
	}
	return l.arrival(path, b.extract(l.T).Dir())
}

func (l *layout) move(path string) string {
	if err := l.store.Inventory(l.scope()).Contents().CheckPortable(); err != nil {
		return l.refusal(err)
	}

	to := l.TempDir()
	sender, receiver := dirsync.NewSender(l.store.Data()), testkit.Must(dirsync.NewReceiver(to))
	defer receiver.Close()
	testkit.Check(l.T, sender.Finish(l.Context(), receiver.Apply, nil))
	return l.arrival(path, to)
}

// release changes the file as a new version would, and then refuses that version.
func (l *layout) release(path string) string {
	plan, err := l.store.Plan(l.scope())
	if err != nil {
		return l.refusal(err)
	}
	testkit.Check(l.T, plan.Begin(l.Context(), nil))

	testkit.Check(l.T, errors.Join(os.Chmod(path, 0o600), os.WriteFile(path, []byte("new"), 0o600)))
	testkit.Must(l.store.Restore())
	if content, _ := os.ReadFile(path); string(content) == "old" {
		return carried
	}
	return ignored
}

func TestLinkToAMissingVolumeIsNotMoved(t *testing.T) {
	for target, isRefused := range map[string]bool{"/missing/volume/db": true, "../../missing/db": true, "host-1234": false, os.DevNull: false} {
		l := &layout{T: t, store: Open(t.TempDir() + "/a/b")}
		l.link(target)
		if err := l.store.Inventory(Scope{IsUnconfined: true}).Contents().CheckPortable(); errors.Is(err, ErrOutside) != isRefused {
			t.Errorf("move with a link to %s = %v, want a refusal = %v", target, err, isRefused)
		}
	}
}

func TestLookoutSeesEachFirstFile(t *testing.T) {
	for _, name := range []string{"service/data/db", "file", "file-wal", "folder/empty/db", "missing/db"} {
		for _, age := range []time.Duration{0, time.Hour} {
			root := testkit.Must(filepath.EvalSymlinks(t.TempDir()))
			for _, dir := range []string{"service/data", "folder/empty", "folder", "."} {
				path := filepath.Join(root, dir)
				testkit.Check(t, errors.Join(os.MkdirAll(path, 0o700), os.Chtimes(path, time.Time{}, time.Now().Add(-age))))
			}
			inventory := func() Inventory {
				return Open(root + "/service").Inventory(scopeOf(nil, root+"/file", root+"/folder", root+"/missing/db"))
			}

			var lookout Lookout
			lookout.HasData(inventory) // the next call uses its result
			hadData := lookout.HasData(inventory)
			testkit.WriteFile(t, filepath.Join(root, name), "first", 0o600)
			if hasData := lookout.HasData(inventory); hadData || !hasData {
				t.Errorf("%s in folders of age %v: has data = %v, and then %v; want false, and then true", name, age, hadData, hasData)
			}
		}
	}
}

func BenchmarkLookout(b *testing.B) {
	store := Open(b.TempDir())
	testkit.Check(b, errors.Join(os.Mkdir(store.Data(), 0o700), os.Chtimes(store.Data(), time.Time{}, time.Now().Add(-time.Hour))))
	inventory := func() Inventory { return store.Inventory(Scope{}) }

	var lookout Lookout
	for b.Loop() {
		lookout.HasData(inventory)
	}
}
