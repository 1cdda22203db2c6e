package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// startPostgres runs a PostgreSQL with an empty database until the test ends, and returns its connection string.
func startPostgres(t *testing.T) string {
	versions, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	if len(versions) == 0 {
		t.Fatal("no PostgreSQL: run .ci/install release")
	}
	dir := testkit.Must(os.MkdirTemp("/tmp", "postgres"))
	t.Cleanup(func() { os.RemoveAll(dir) })

	var asUser []string
	if os.Geteuid() == 0 { // PostgreSQL refuses root
		const nobody = 65534
		testkit.Check(t, os.Chown(dir, nobody, nobody))
		asUser = strings.Fields(fmt.Sprintf("setpriv --reuid %d --regid %[1]d --clear-groups --pdeathsig KILL", nobody))
	}
	command := func(name string, args ...string) *exec.Cmd {
		line := slices.Concat(asUser, []string{filepath.Join(versions[0], name)}, args)
		cmd := exec.Command(line[0], line[1:]...)
		cmd.Dir = dir
		return cmd
	}

	if out, err := command("initdb", "--pgdata", dir, "--username", "board", "--auth", "trust", "--locale", "C", "--no-sync").CombinedOutput(); err != nil {
		t.Fatalf("initdb: %v\n%s", err, out)
	}
	host, port, _ := strings.Cut(testkit.ReserveAddr(t), ":")
	server := command("postgres", "-D", dir, "-k", dir, "-h", host, "-p", port, "-F")
	testkit.Check(t, server.Start())
	t.Cleanup(func() {
		server.Process.Signal(syscall.SIGQUIT)
		server.Wait()
	})

	source := fmt.Sprintf("host=%s port=%s user=board dbname=postgres sslmode=disable", host, port)
	testkit.Until(t, "PostgreSQL is ready", func() bool { return command("pg_isready", "--dbname", source).Run() == nil })
	return source
}

// buildBoard builds examples/board from the source beside a release's program.
func buildBoard(t *testing.T, old string) string {
	board := filepath.Join(t.TempDir(), "board")
	build := exec.Command("go", "-C", filepath.Join(filepath.Dir(old), "examples/board"), "build", "-ldflags=-w", "-o", board)
	build.Env = append(os.Environ(), programs.Env...)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the board: %v\n%s", err, out)
	}
	return board
}

var csrfField = regexp.MustCompile(`name="csrf" value="([^"]*)"`)

// submit sends a form, and returns the page to which that leads.
func (r *rollingUpgrade) submit(path string, form url.Values) (string, error) {
	response, err := r.client.PostForm("http://"+r.address+path, form)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: page = %q, %v", response.Status, page, err)
	}
	return string(page), nil
}

// post logs in to the board, and posts until stop is called. Every post must succeed.
func (r *rollingUpgrade) post() (stop func()) {
	r.client.Jar = testkit.Must(cookiejar.New(nil))
	r.awaitPage()
	page, err := r.submit("/login", url.Values{"name": {"ada"}, "password": {"a long password"}})
	csrf := csrfField.FindStringSubmatch(page)
	if csrf == nil {
		r.t.Fatalf("page after the login = %q, %v; want a form", page, err)
	}

	var stopped atomic.Bool
	var posting sync.WaitGroup
	posting.Go(func() {
		for n := 0; !stopped.Load(); n++ {
			text := fmt.Sprint("post-", n)
			if _, err := r.submit("/posts", url.Values{"csrf": {csrf[1]}, "key": {text}, "body": {text}}); err != nil {
				r.t.Errorf("%s at %s: %v", text, time.Now().Format(time.TimeOnly), err)
			} else {
				r.fetched.Add(1)
			}
			time.Sleep(300 * time.Millisecond)
		}
	})
	return sync.OnceFunc(func() {
		stopped.Store(true)
		posting.Wait()
	})
}

// testUpgradeBoard upgrades three machines whose deployed plugin reaches PostgreSQL by TCP. Each
// program deploys once while the cluster is mixed.
func testUpgradeBoard(t *testing.T, old string) {
	r, database := newMachineUpgrade(t, old), startPostgres(t)
	settings := testkit.TempFile(t, "board.toml", fmt.Sprintf("database = %q", database), 0o600)
	const site = "keys = %q\n[[service]]\npath = %q\nsettings-file = %q\nunmanaged-data = true\nallow-network = true\n"
	definition := fmt.Sprintf(site, r.path("site.dat"), buildBoard(t, old), settings)
	applying := func(text string) []string {
		return []string{"apply", testkit.TempFile(t, "sites.toml", text, 0o644), "--dir", r.path("m1"), "--yes"}
	}

	r.startMachines([]string{"m1", "m2", "m3"}, "--config", testkit.TempFile(t, "up.toml", "follow-revisions = true\n"+definition, 0o644))
	r.command("", applying(definition)...)
	awaitStatus(t, r.path("m1"), "1 more failure")
	stop := r.post()
	defer stop()
	upgrade := func(name string) {
		r.upgrade(name)
		awaitStatus(t, r.path(name), "1 more failure")
	}

	upgrade("m1")
	do(t, applying(definition+"start-limit = '3m'\n")...)
	edited := testkit.TempFile(t, "sites.toml", definition+"start-limit = '4m'\n", 0o644)
	r.command("", "apply", edited, "--dir", r.path("m2"), "--yes")
	upgrade("m2")
	upgrade("m3")

	do(t, applying(definition)...)
	r.awaitTenPages()
	stop()

	stored := testkit.Must(exec.Command("psql", "--no-psqlrc", "--tuples-only", "--command", "SELECT count(*) FROM posts", database).Output())
	if got, want := strings.TrimSpace(string(stored)), fmt.Sprint(r.fetched.Load()); got != want {
		t.Errorf("stored posts = %s, want the %s that were acknowledged", got, want)
	}
	t.Logf("%d posts were acknowledged", r.fetched.Load())
}
