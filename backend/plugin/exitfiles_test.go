package plugin

import (
	"context"
	"io"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// saverApp returns a plugin that appends each query to its page, and saves that only when it stops. Only the version
// "asks" calls backend.StateDirectory. The version "notified" handles SIGTERM itself.
func saverApp(version string) backend.Service {
	return backend.ServiceFunc(func(ctx context.Context, node backend.Node) error {
		dir := os.Getenv("STATE_DIRECTORY")
		if version == "asks" {
			dir = testkit.Must(backend.StateDirectory(ctx))
		}
		if version == "notified" {
			var stop func()
			ctx, stop = signal.NotifyContext(ctx, syscall.SIGTERM)
			defer stop()
		}
		var mu sync.Mutex
		notes, _ := os.ReadFile(dir + "/notes")
		defer func() {
			mu.Lock()
			defer mu.Unlock()
			os.WriteFile(dir+"/notes", notes, 0o600)
		}()
		return backend.HTTP(webPort, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			notes = append(notes, r.URL.RawQuery...)
			w.Write(notes)
			mu.Unlock()
			if r.URL.Path == "/download" {
				w.(http.Flusher).Flush()
				<-r.Context().Done()
			}
		})).Serve(ctx, node)
	})
}

func notesIn(copies []string) (notes []string) {
	for _, dir := range copies {
		content, _ := os.ReadFile(filepath.Join(dir, "notes"))
		notes = append(notes, string(content))
	}
	return notes
}

func TestAskingForTheDirectoryMeansData(t *testing.T) {
	t.Parallel()
	dir := plugindata.Open(t.TempDir())
	r := startWeb(t, Config{Path: install(t, "saver-asks").path, Dir: dir.Dir()})
	r.get("/?a")
	inventory := dir.Inventory(plugindata.Scope{})
	if !inventory.HasData() || inventory.FirstFile() != "" {
		t.Errorf("HasData = %v, FirstFile = %q; want data in an empty directory", inventory.HasData(), inventory.FirstFile())
	}
	testkit.Check(t, r.sup.Reload(t.Context()))
	r.expectPage("after the first release", "a")
	if got := notesIn(dir.Kept()); !slices.Equal(got, []string{"a"}) {
		t.Errorf("notes in the copies = %q, want a", got)
	}

	r.stop()
	testkit.Check(t, os.Remove(dir.Data()+"/notes"))
	testkit.Check(t, dir.ForgetData())
	if inventory.HasData() {
		t.Error("HasData = true without a process or a file")
	}
}

func TestFirstReleaseKeepsWhatIsSavedAtTheStop(t *testing.T) {
	t.Parallel()
	r := startWeb(t, Config{Path: install(t, "saver-silent").path, Dir: t.TempDir()})
	r.get("/?a")
	r.restart() // a crash leaves the directory empty, and shows nothing
	r.node.await(t, webPort).Close()

	r.get("/?b")
	testkit.Check(t, r.sup.Reload(t.Context()))
	r.expectPage("after the first release", "b")
}

func TestSuccessorAwaitsWhatIsSavedAtTheStop(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	c := Config{Path: install(t, "saver-silent").path, Dir: t.TempDir()}
	removed := startWeb(t, c)
	download := removed.node.await(t, webPort)
	defer download.Close()
	io.WriteString(download, "GET /download?a HTTP/1.0\r\n\r\n")
	testkit.Must(download.Read(make([]byte, 100)))

	removed.cancel()
	startWeb(t, c).expectPage("of the service that was added again", "a")
}

// TestFilesLeftAtExitAreKept releases a plugin that has begun to save since a stop left its directory empty. Its old
// process exits only after Reload has returned.
func TestFilesLeftAtExitAreKept(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	dir := plugindata.Open(t.TempDir())
	startWeb(t, Config{Path: install(t, "web-1").path, Dir: dir.Dir()}).stop()
	r := startWeb(t, Config{Path: install(t, "saver-silent").path, Dir: dir.Dir()})
	download := r.node.await(t, webPort)
	defer download.Close()
	io.WriteString(download, "GET /download?a HTTP/1.0\r\n\r\n")
	testkit.Must(download.Read(make([]byte, 100)))

	testkit.Check(t, r.sup.Reload(t.Context()))
	announced := dir.ExpectedCopies()
	r.get("/?b")
	download.Close()
	r.untilLogged("files of a replaced process kept")
	if got := notesIn(announced); !slices.Equal(got, []string{"a"}) {
		t.Fatalf("notes in the announced copies = %q, want a", got)
	}

	for range 3 {
		testkit.Check(t, r.sup.Reload(t.Context()))
	}
	defer testkit.Must(dir.ReturnToCopy(announced[0])).Close()
	testkit.Check(t, r.sup.Reload(t.Context()))
	r.expectPage("after the return to the copy", "a")
}

func TestNoPauseAndNoCopyWithoutData(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for name, c := range map[string]struct {
		kind                      string
		unmanaged, named, restart bool
		pauses                    int
	}{
		"stateless":            {kind: "web-1", pauses: 1},
		"stateless, restarted": {kind: "web-1", restart: true},
		"unmanaged, asks":      {kind: "saver-asks", unmanaged: true},
		"unmanaged, silent":    {kind: "saver-silent", unmanaged: true},
		"unmanaged, named":     {kind: "web-1", unmanaged: true, named: true},
	} {
		config := Config{Path: install(t, c.kind).path, Dir: t.TempDir(), UnmanagedData: c.unmanaged, Env: []string{"FEED=/home/news"}}
		if c.named {
			config.Env = []string{"DATABASE=" + testkit.TempFile(t, "db", "content", 0o600)}
		}
		if c.restart {
			startWeb(t, config).stop()
		}

		r := startWeb(t, config)
		for range 2 {
			testkit.Check(t, r.sup.Reload(t.Context()))
		}
		r.stop()
		copies, _ := filepath.Glob(config.Dir + "/data.*")
		if pauses := strings.Count(r.logs.String(), "stopping it before"); pauses != c.pauses || len(copies) > 0 {
			t.Errorf("%s: pauses in two releases = %d, copies = %q; want %d, and none", name, pauses, copies, c.pauses)
		}
	}
}
