package plugin

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// get returns the body of a page, or else the error.
func (r *rig) get(path string) string {
	conn, err := r.node.dial(r.t.Context(), webPort)
	if err != nil {
		return err.Error()
	}
	defer conn.Close()
	fmt.Fprintf(conn, "GET %s HTTP/1.0\r\n\r\n", path)
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return err.Error()
	}
	body, _ := io.ReadAll(response.Body)
	return string(body)
}

// A notebook is a running notesApp in the format v1, with the note "a".
type notebook struct {
	*rig
	program  *installed
	database string
	config   Config
}

func startNotebook(t *testing.T, database string) *notebook {
	n := &notebook{program: install(t, "notes-"+database+".v1"), database: database}
	n.config = Config{Path: n.program.path, Dir: t.TempDir(), StartLimit: 5 * time.Minute}
	n.rig = startWeb(t, n.config)
	n.get("/add/a")
	n.expectPage("at first", "v1:a")
	return n
}

// forEachDatabase runs a test with bbolt, and unless it is short with SQLite, which needs its command.
func forEachDatabase(t *testing.T, test func(*testing.T, *notebook)) {
	t.Parallel()
	databases := []string{"bbolt", "sqlite"}
	if !switches.On(switches.Long) {
		databases = databases[:1]
	}
	for _, database := range databases {
		t.Run(database, func(t *testing.T) {
			t.Parallel()
			test(t, startNotebook(t, database))
		})
	}
}

// beginRelease starts a reload, and returns once the release has migrated. finish lets it continue.
func (n *notebook) beginRelease(version string) (finish func() error) {
	gate := testkit.WriteFile(n.t, filepath.Join(n.config.Dir, "gate"), "", 0o600)
	n.program.put("notes-" + n.database + "." + version)
	result := make(chan error, 1)
	go func() { result <- n.sup.Reload(n.t.Context()) }()
	n.untilLogged("migrated to " + n.database + "." + version)
	return func() error {
		testkit.Check(n.t, os.Remove(gate))
		return <-result
	}
}

func TestMigrationRunsAlone(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, n *notebook) {
		finish := n.beginRelease("v2")
		if running := len(n.sup.Stats().Instances); running != 1 {
			t.Errorf("processes during the migration = %d, want 1", running)
		}
		if err := n.sup.Health(); !errors.Is(err, healthcheck.ErrBusy) {
			t.Errorf("Health during the migration = %v, want a failure that moves no live copy", err)
		}
		page := make(chan string)
		go func() { page <- n.page() }()
		testkit.Until(t, "the visitor waits", func() bool { return n.sup.Stats().Waiting == 1 })

		testkit.Check(t, finish())
		if got := <-page; got != "v2:a" {
			t.Errorf("page of a visitor that came during the migration = %q, want v2:a", got)
		}
	})
}

func TestMigrationOfTwoMinutes(t *testing.T) {
	switches.SkipUnlessLong(t) // takes two minutes
	forEachDatabase(t, func(t *testing.T, n *notebook) {
		finish := n.beginRelease("v2")
		time.Sleep(2 * time.Minute)
		testkit.Check(t, finish())
		n.expectPage("after the migration", "v2:a")
	})
}

func TestRefusedReleaseLeavesTheData(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, n *notebook) {
		for _, version := range []string{"v2.broken", "v2.exits"} {
			if err := n.beginRelease(version)(); err == nil || !strings.Contains(err.Error(), "data.displaced-") {
				t.Errorf("release of %s = %v, want an error that names the displaced files", version, err)
			}
			n.node.await(t, webPort).Close()
			n.expectPage("after the refusal of "+version, "v1:a")
		}
		if copies, _ := filepath.Glob(n.config.Dir + "/data.*"); len(copies) != 2 || strings.Count(n.logs.String(), "data restored") != 2 {
			t.Errorf("directories after two refusals = %q, want two displaced ones, and the log to name them", copies)
		}
	})
}

// TestFailedCopyAdvisesNoOlderData uses a path that is too long, since root could copy an unreadable folder.
func TestFailedCopyAdvisesNoOlderData(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	n := startNotebook(t, "bbolt")
	testkit.Check(t, n.beginRelease("v2")())
	data := testkit.Must(os.OpenRoot(plugindata.Open(n.config.Dir).Data()))
	defer data.Close()
	testkit.Check(t, data.MkdirAll(strings.Repeat(strings.Repeat("x", 250)+"/", 20), 0o700))

	text := fmt.Sprint(n.sup.Reload(t.Context()))
	if !strings.Contains(text, "copy the data") || strings.Contains(text, "plugin restore") {
		t.Errorf("release = %s, want the copy's error without advice on plugin restore", text)
	}
	n.node.await(t, webPort).Close()
	n.expectPage("after the refusal", "v2:a")
}

func TestCrashDuringReleaseLeavesTheData(t *testing.T) {
	switches.SkipUnlessSlow(t)
	forEachDatabase(t, func(t *testing.T, n *notebook) {
		finish := n.beginRelease("v2.broken")
		crashed := t.TempDir()
		testkit.Check(t, dircopy.New(t.Context(), nil).Copy(crashed, n.config.Dir))
		testkit.Check(t, os.Remove(filepath.Join(crashed, "gate")))
		_ = finish()

		for version, want := range map[string]string{"v1": "v1:a", "v2.broken": "v1:a", "v2": "v2:a"} {
			c := n.config
			c.Dir = t.TempDir()
			testkit.Check(t, dircopy.New(t.Context(), nil).Copy(c.Dir, crashed))
			n.program.put("notes-" + n.database + "." + version)
			startWeb(t, c).expectPage("after a crash and a start with "+version, want)
		}
	})
}

// TestFirstVisitorComesLast has a visitor wait for a release that exits on probation.
func TestFirstVisitorComesLast(t *testing.T) {
	t.Parallel()
	n := startNotebook(t, "bbolt")
	n.stop()
	n.config.Probation = time.Hour
	n.rig = start(t, n.config)
	n.node.await(t, webPort).Close()

	finish := n.beginRelease("v2")
	page, result := make(chan string), make(chan error)
	go func() { page <- n.get("/add/b") }()
	go func() { result <- finish() }()
	n.untilLogged("the new version is on trial")
	testkit.Until(t, "the visitor waits", func() bool { return n.sup.Stats().Waiting > 0 })
	n.sup.killAll()

	if err := <-result; err == nil {
		t.Error("Reload succeeded despite the exit")
	}
	if got := <-page; got != "v1:a" {
		t.Errorf("page of the waiting visitor = %q, want the old version's", got)
	}
	n.expectPage("after the refusal", "v1:ab")
}

// TestStopDuringRelease checks that a shutdown does not start the old version again, and leaves its data.
func TestStopDuringRelease(t *testing.T) {
	t.Parallel()
	n := startNotebook(t, "bbolt")
	finish := n.beginRelease("v2")
	n.stop()
	if err := finish(); err == nil {
		t.Error("Reload succeeded despite the shutdown")
	}
	if starts := strings.Count(n.logs.String(), "migrated to bbolt.v1"); starts != 1 {
		t.Errorf("starts of the old version = %d, want 1", starts)
	}

	n.program.put("notes-bbolt.v1")
	startWeb(t, n.config).expectPage("after the next start", "v1:a")
}

// TestCommittedReleaseStays checks that neither crashes nor a restart bring the old version back, or remove the copy.
func TestCommittedReleaseStays(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	n := startNotebook(t, "bbolt")
	testkit.Check(t, n.beginRelease("v2")())
	n.get("/add/b")
	for range 2 {
		n.restart()
		n.expectPage("after a crash", "v2:ab")
	}
	n.stop()

	n.program.put("garbage")
	startWeb(t, n.config).expectPage("after a start with a broken program", "v2:ab")
	kept := plugindata.Open(n.config.Dir).Kept()
	if len(kept) != 1 {
		t.Fatalf("copies = %q, want one", kept)
	}
	c := Config{Path: program(t, "notes-bbolt.v1"), Dir: t.TempDir()}
	testkit.Check(t, os.Rename(kept[0], filepath.Join(c.Dir, "data")))
	startWeb(t, c).expectPage("from the copy", "v1:a")
}

// TestReleaseWithoutACopyRunsAlone follows the advice for a disk that has no room for a copy.
func TestReleaseWithoutACopyRunsAlone(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	dir := t.TempDir()
	r := startWeb(t, Config{Path: program(t, "web-1"), Dir: dir})
	testkit.WriteFile(t, filepath.Join(dir, "data", "file"), "", 0o600)
	testkit.Check(t, r.sup.ReloadFrom(t.Context(), Config{Name: "site", Path: program(t, "web-2"), UnmanagedData: true}))
	if kept := plugindata.Open(dir).Kept(); len(kept) > 0 || !strings.Contains(r.logs.String(), "stopping it before") {
		t.Errorf("copies = %q; want none, and the old process to stop first", kept)
	}
}

func TestOnlyPluginsWithDataPause(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for _, c := range []struct{ hasFile, unmanaged, wantPause bool }{{false, false, false}, {true, true, false}, {true, false, true}} {
		dir := t.TempDir()
		config := Config{Path: program(t, "web-1"), Dir: dir, UnmanagedData: c.unmanaged}
		startWeb(t, config).stop() // any plugin pauses until a stop has left its directory empty
		r := startWeb(t, config)
		if c.hasFile {
			testkit.WriteFile(t, filepath.Join(dir, "data", "file"), "", 0o600)
		}
		testkit.Check(t, r.reloadUnderTraffic())
		if paused := strings.Contains(r.logs.String(), "stopping it before"); paused != c.wantPause {
			t.Errorf("%+v: the old process stopped first = %v", c, paused)
		}
	}
}
