package catalog

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

func newCatalog(t *testing.T) *Catalog {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "plugins")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	c, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func program(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "program")
	if err := os.WriteFile(path, []byte(content), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

func add(t *testing.T, c *Catalog, e Entry, content string) Entry {
	t.Helper()
	e, err := c.Add(e, program(t, content))
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func programs(t *testing.T, c *Catalog) (names []string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(c.dir, "*.plugin"))
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// verify checks a plugin as a supervisor of the current user would.
func verify(c *Catalog, name string) error {
	if _, err := Open(c.dir); err != nil {
		return err
	}
	_, err := Inspect(c.dir, name)
	return err
}

func TestAddAndInfo(t *testing.T) {
	c := newCatalog(t)
	site := add(t, c, Entry{Name: "site", Version: "1", NoTLS: true, Limits: Limits{MemoryMiB: 64}}, "one")
	add(t, c, Entry{Name: "echo"}, "two")
	again, err := Open(c.dir)
	if err != nil {
		t.Fatal(err)
	}

	if got, err := again.Info("site"); got != site || err != nil {
		t.Errorf("Info = %+v, %v; want %+v", got, err, site)
	}
	if b, err := os.ReadFile(c.Path(site)); err != nil || string(b) != "one" {
		t.Errorf("program = %q, %v; want one", b, err)
	}
	if _, err := c.Info("other"); !errors.Is(err, ErrNotFound) {
		t.Errorf("Info of another name = %v, want ErrNotFound", err)
	}
}

// TestInspectAnotherUsersCatalog checks what "sudo onelease config check" needs under the packaged units.
func TestInspectAnotherUsersCatalog(t *testing.T) {
	c := newCatalog(t)
	overwrite(t, c.file("site.toml"), "a = 1", 0o600)
	e := add(t, c, Entry{Name: "site", Settings: "site.toml"}, "good")
	for _, path := range []string{c.dir, c.file(fileName), c.file(e.Settings), c.Path(e)} {
		if err := os.Chown(path, 4711, -1); err != nil {
			t.Skip("needs root")
		}
	}

	got, err := Inspect(c.dir, "site")
	if got.File != c.Path(e) || got.Settings != c.file("site.toml") || err != nil {
		t.Errorf("Inspect = %+v, %v; want the absolute paths of the program and its settings", got, err)
	}
}

func TestAReplacedProgramStaysWhileItRuns(t *testing.T) {
	c := newCatalog(t)
	old := add(t, c, Entry{Name: "site"}, "old")
	first, err := c.Acquire("site")
	if err != nil {
		t.Fatal(err)
	}
	second, err := c.Acquire("site")
	if err != nil {
		t.Fatal(err)
	}
	replaced := add(t, c, Entry{Name: "site"}, "new")
	add(t, c, Entry{Name: "other"}, "other") // triggers a sweep
	if b, err := os.ReadFile(first.Path()); err != nil || string(b) != "old" || first.Path() != c.Path(old) {
		t.Fatalf("old program = %q, %v; want it kept while in use", b, err)
	}
	first.Release()
	first.Release()
	if _, err := os.Stat(second.Path()); err != nil {
		t.Errorf("old program was deleted while still in use: %v", err)
	}
	second.Release()
	if _, err := os.Stat(second.Path()); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Stat of the released old program = %v, want ErrNotExist", err)
	}
	current, err := c.Acquire("site")
	if err != nil || current.SHA256 != replaced.SHA256 {
		t.Fatalf("Acquire = %+v, %v; want the new program", current, err)
	}
	current.Release()
	if err := verify(c, "site"); err != nil {
		t.Error(err)
	}
}

func TestAChangedProgramIsNamed(t *testing.T) {
	c := newCatalog(t)
	e := add(t, c, Entry{Name: "site"}, "good")
	overwrite(t, c.Path(e), "evil", 0o555)
	if err := verify(c, "site"); !errors.Is(err, ErrChecksum) || !strings.Contains(err.Error(), c.Path(e)) {
		t.Errorf("Verify = %v, want ErrChecksum naming the file", err)
	}
	add(t, c, e, "good")
	if err := verify(c, "site"); err != nil {
		t.Errorf("Verify after adding the program again = %v, want nil", err)
	}
	if _, err := c.Add(e, program(t, "another")); !errors.Is(err, ErrChecksum) {
		t.Errorf("Add with the wrong checksum = %v, want ErrChecksum", err)
	}
}

func overwrite(t *testing.T, path, content string, mode fs.FileMode) {
	t.Helper()
	os.Remove(path)
	if err := os.WriteFile(path, []byte(content), mode); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(path, mode); err != nil { // regardless of the umask
		t.Fatal(err)
	}
}

// setAccounts replaces the system's accounts. UID and GID stand for those of this process.
func setAccounts(t *testing.T, passwd, group string) {
	system := accountsDir
	t.Cleanup(func() { accountsDir = system })
	accountsDir = t.TempDir()
	ids := strings.NewReplacer("UID", strconv.Itoa(os.Geteuid()), "GID", strconv.Itoa(os.Getegid()))
	overwrite(t, accountsDir+"/passwd", ids.Replace(passwd), 0o600)
	overwrite(t, accountsDir+"/group", ids.Replace(group), 0o600)
}

func TestOnlyAPrivateGroupMayWrite(t *testing.T) {
	const ann = "ann:x:UID:GID::/home/ann:/bin/sh\n"
	for name, test := range map[string]struct {
		passwd, group string
		mode          os.FileMode
		want          error
	}{
		"private group":            {ann + "bob:x:4711:4711:::\n", "bob:x:4711:ann\nann:x:GID:\n", 0o775, nil},
		"owner is listed":          {ann, "ann:x:GID:ann", 0o775, nil},
		"writable by all":          {ann, "ann:x:GID:", 0o777, ErrUnsafe},
		"another member":           {ann, "ann:x:GID:ann,bob", 0o775, ErrUnsafe},
		"another user's group too": {ann + "bob:x:4711:GID:::", "ann:x:GID:", 0o775, ErrUnsafe},
		"another user's group":     {"bob:x:4711:GID:::", "bob:x:GID:", 0o775, ErrUnsafe},
		"a second name":            {ann, "ann:x:GID:\nstaff:x:GID:bob", 0o775, ErrUnsafe},
		"a common group":           {ann, "users:x:GID:", 0o775, ErrUnsafe},
		"unknown accounts":         {"", "", 0o775, ErrUnsafe},
		"after chmod go-w":         {"", "", 0o755, nil},
	} {
		setAccounts(t, test.passwd, test.group)
		path := program(t, "built")
		os.Chmod(path, test.mode)
		if err := CheckProgram(path); !errors.Is(err, test.want) {
			t.Errorf("%s: CheckProgram = %v, want %v", name, err, test.want)
		}
	}
}

func TestUnsafePlaces(t *testing.T) {
	setAccounts(t, "ann:x:UID:GID:::", "ann:x:GID:bob")
	for name, makeUnsafe := range map[string]func(t *testing.T, c *Catalog, e Entry){
		"directory writable by all":   func(t *testing.T, c *Catalog, _ Entry) { os.Chmod(c.dir, 0o777) },
		"directory writable by group": func(t *testing.T, c *Catalog, _ Entry) { os.Chmod(c.dir, 0o770) },
		"catalog writable by all":     func(t *testing.T, c *Catalog, _ Entry) { os.Chmod(c.file(fileName), 0o666) },
		"program writable by group":   func(t *testing.T, c *Catalog, e Entry) { os.Chmod(c.Path(e), 0o575) },
		"settings writable by all":    func(t *testing.T, c *Catalog, e Entry) { os.Chmod(c.file(e.Settings), 0o666) },
		"directory is a link": func(t *testing.T, c *Catalog, _ Entry) {
			link := filepath.Join(t.TempDir(), "link")
			if err := os.Symlink(c.dir, link); err != nil {
				t.Fatal(err)
			}
			c.dir = link
		},
		"program is a link": func(t *testing.T, c *Catalog, e Entry) {
			os.Remove(c.Path(e))
			if err := os.Symlink(program(t, "good"), c.Path(e)); err != nil {
				t.Fatal(err)
			}
		},
		"directory owned by another user": func(t *testing.T, c *Catalog, _ Entry) {
			if err := os.Chown(c.dir, 4711, -1); err != nil {
				t.Skip("needs root")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCatalog(t)
			overwrite(t, c.file("site.toml"), "a = 1", 0o600)
			e := add(t, c, Entry{Name: "site", Settings: "site.toml"}, "good")
			makeUnsafe(t, c, e)
			if err := verify(c, "site"); !errors.Is(err, ErrUnsafe) {
				t.Errorf("Verify = %v, want ErrUnsafe", err)
			}
		})
	}
}

func TestProgramsThatCannotBeAdded(t *testing.T) {
	c := newCatalog(t)
	text := program(t, "text")
	os.Chmod(text, 0o644)
	open := program(t, "open")
	os.Chmod(open, 0o777)
	for _, path := range []string{text, open, t.TempDir(), filepath.Join(t.TempDir(), "none")} {
		if _, err := c.Add(Entry{Name: "x"}, path); err == nil || !strings.Contains(err.Error(), path) {
			t.Errorf("Add(%s) = %v, want an error naming the path", path, err)
		}
	}
	for _, e := range []Entry{
		{Name: ""}, {Name: "../x"}, {Name: "Site"}, {Name: "a b"}, {Name: strings.Repeat("x", 65)},
		{Name: "x", Settings: "../x.toml"}, {Name: "x", Limits: Limits{MemoryMiB: 1}}, {Name: "x", Limits: Limits{Streams: -1}},
	} {
		if _, err := c.Add(e, program(t, "x")); !errors.Is(err, ErrInvalid) {
			t.Errorf("Add(%+v) = %v, want ErrInvalid", e, err)
		}
	}
	if _, err := c.Add(Entry{Name: "x", Settings: "none.toml"}, program(t, "x")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Add with missing settings = %v, want ErrNotExist", err)
	}
	if list, err := c.entries(); err != nil || len(list) != 0 || len(programs(t, c)) != 0 {
		t.Errorf("after failed Adds: List = %v, programs = %v, error %v; want an empty catalog", list, programs(t, c), err)
	}
}

func TestDamagedCatalogs(t *testing.T) {
	sum := strings.Repeat("0", 64)
	entry := "[[plugin]]\nname='x'\nfile='x-0123456789abcdef.plugin'\nsha256='" + sum + "'\n"
	for content, wantErr := range map[string]string{
		"format = 1\n=":                                             "line 2",
		"format = 2":                                                "this version reads 1",
		"format = 1\ncolour = 'red'":                                "colour",
		"format = 1\n" + entry + entry:                              "twice",
		"format = 1\n" + entry + "no_tls = 1":                       "line 6",
		"format = 1\n[[plugin]]\nname = 'x'":                        "file",
		strings.Replace("format = 1\n"+entry, "x-0", "/bin/x-0", 1): "file",
		"format = 1\n" + strings.Replace(entry, sum, "00", 1):       "sha256",
	} {
		c := newCatalog(t)
		overwrite(t, c.file(fileName), content, 0o644)
		_, err := Open(c.dir)
		if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), wantErr) || !strings.Contains(err.Error(), c.file(fileName)) {
			t.Errorf("Open with %q = %v, want ErrInvalid naming the file and containing %q", content, err, wantErr)
		}
	}
}

func TestChangesAtOnce(t *testing.T) {
	c := newCatalog(t)
	path := program(t, "same")
	var all sync.WaitGroup
	for _, name := range strings.Fields("a b c d e f g h") {
		all.Go(func() {
			if _, err := c.Add(Entry{Name: name}, path); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if list, err := c.entries(); err != nil || len(list) != 8 {
		t.Errorf("List after concurrent Adds = %d plugins, %v; want 8", len(list), err)
	}
}

func TestLargestProgramIsNotHeldInMemory(t *testing.T) {
	switches.SkipUnlessLong(t) // copies 1 GiB
	c := newCatalog(t)
	path := program(t, "largest")
	testkit.Check(t, os.Truncate(path, maxProgram))

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	testkit.Must(c.Add(Entry{Name: "site"}, path))
	testkit.Check(t, verify(c, "site"))
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 8<<20 {
		t.Errorf("Add and Inspect allocated %d MiB, want at most 8", allocated>>20)
	}

	testkit.Check(t, os.Truncate(path, maxProgram+1))
	if _, err := c.Add(Entry{Name: "site"}, path); err == nil || !strings.Contains(err.Error(), "over 1024 MiB") {
		t.Errorf("Add of a larger program = %v, want an error with the limit", err)
	}
}

func TestChangedProgramIsNotInstalled(t *testing.T) {
	c := newCatalog(t)
	e := Entry{Name: "site", File: "site-0123456789abcdef.plugin", SHA256: testkit.Must(Sum(program(t, "checked")))}
	if err := c.install(e, program(t, "changed")); !errors.Is(err, ErrChecksum) {
		t.Errorf("install = %v, want ErrChecksum", err)
	}
	if left := testkit.Must(os.ReadDir(c.dir)); len(left) > 0 {
		t.Errorf("files = %v, want none", left)
	}
}
