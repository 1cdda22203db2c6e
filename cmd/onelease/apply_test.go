package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// follow starts a process that follows revisions.
func (w *sitesWorld) follow(sites string, args ...string) {
	w.file = testkit.TempFile(w.t, "up.toml", "follow-revisions = true\ndrain-limit = '2s'\n"+w.tables+sites, 0o644)
	w.process, _ = w.up(append([]string{"--config", w.file}, args...)...)
	process := w.process
	w.t.Cleanup(func() {
		if w.t.Failed() {
			w.t.Logf("log of up:\n%s", process.log())
		}
	})
}

// applying returns the arguments that deploy a definition.
func (w *sitesWorld) applying(definition string) []string {
	return []string{"apply", testkit.TempFile(w.t, "sites.toml", definition, 0o644), "--dir", w.dir, "--yes"}
}

func failsAfterPlan(t *testing.T, code int, text string, args []string) {
	t.Helper()
	if got := try(t, "", args...); got.code != code || !strings.Contains(got.stderr, text) || !strings.Contains(got.stdout, "Replace ") {
		t.Fatalf("apply = %+v, want a plan, exit code %d and the error %q", got, code, text)
	}
}

func skipDeployments(t *testing.T) {
	switches.SkipUnlessLong(t) // waits for probations
	t.Parallel()
}

func TestApplyReleasesPlugins(t *testing.T) {
	skipDeployments(t)
	w := sitesOnStockRouters(t)
	w.follow("")
	awaitStatus(t, w.dir, "no site to serve yet")
	root := page(t, "app")
	app := func(path string) string {
		return fmt.Sprintf("[[site]]\nname = 'app'\n[[site.service]]\nname = 'web'\npath = %q\nsettings = { root = %q }\n", path, root)
	}
	wantVersion := func(want string) {
		t.Helper()
		w.awaitPage("app", "", "app")
		if got := w.site("app").Backend.Services[0].Instances[0].Version; got != want {
			t.Fatalf("running version = %s, want %s", got, want)
		}
	}

	failsAfterPlan(t, exitFailed, "reverted to the local configuration", w.applying(app("/bin/false")))

	first := putProgram(t, sitePlugin(t, "1.0"), filepath.Join(t.TempDir(), "web"))
	do(t, w.applying(app(first))...)
	testkit.Check(t, os.Remove(first))
	fails(t, exitFailed, []string{"comes from a revision"}, "", "plugin", "rollback", "web", "--dir", w.dir)

	failing, arm := failingPlugin(t, "2.0")
	arm()
	failsAfterPlan(t, exitFailed, "reverted to revision 2", w.applying(app(failing)))
	wantVersion("1.0")
	if status := do(t, "status", "--dir", w.dir); strings.Contains(status, "[!] app/version") {
		t.Errorf("status after the revert = %s, want no warning", status)
	}

	do(t, w.applying(app(sitePlugin(t, "2.0")))...)
	wantVersion("2.0")
	do(t, "apply", "--rollback", "--dir", w.dir, "--yes")
	w.process.kill()
	w.follow("")
	w.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		return w.network.Remote().DialContext(ctx, network, address) // an earlier visitor may have the killed process's LeaseSet
	}
	wantVersion("1.0")
}

// TestOneFileRestoresEverything takes a site through a backup before the first revision, a conversion into a
// cluster, and a backup of that.
func TestOneFileRestoresEverything(t *testing.T) {
	skipDeployments(t)
	w, content, passphrase := sitesOnOneleaseRouters(t), page(t, "blog"), secretFile(t, "a passphrase for the backup")
	w.follow(siteTable("blog", content))
	awaitStatus(t, w.dir, "up is ready")
	blog := w.site("blog").Destination
	loseAndRestore := func(args ...string) {
		t.Helper()
		file := filepath.Join(t.TempDir(), "backup")
		do(t, "backup", file, "--dir", w.dir, "--passphrase-file", passphrase)
		w.process.kill()
		testkit.Check(t, os.RemoveAll(w.dir))
		testkit.Check(t, os.RemoveAll(content))

		whole := testkit.Must(os.ReadFile(file))
		if strings.Contains(string(whole), content) {
			t.Errorf("the setting %q is readable in the backup", content)
		}
		fails(t, exitFailed, []string{"truncated"}, "", "restore", secretFile(t, string(whole[:len(whole)-100])), "--dir", w.dir, "--passphrase-file", passphrase)
		fails(t, exitUsage, []string{"--passphrase-file"}, "", "restore", file, "--dir", w.dir)
		do(t, "restore", file, "--dir", w.dir, "--passphrase-file", passphrase)
		w.follow("", args...)
		awaitStatus(t, w.dir, "up is ready", blog)
	}

	loseAndRestore()
	w.awaitPage("blog", "", "blog")

	definition := do(t, "apply", "--show", "--dir", w.dir) + siteTable("club", page(t, "club"))
	failsAfterPlan(t, exitUsage, "--yes", w.applying(definition)[:4])
	do(t, w.applying(definition)...)
	public := w.site("club").Destination
	definition = do(t, "apply", "--show", "--dir", w.dir)
	out := do(t, w.applying(strings.Replace(definition, `name = "club"`, "name = 'club'\nprivate = 'address'", 1))...)
	private := w.site("club").Destination
	if private == public || !strings.Contains(out, private) {
		t.Fatalf("going private printed %q, and the address is %s; want a b33 address", out, private)
	}

	cluster := []string{"--cluster", testkit.ReserveAddr(t)}
	w.process.stop()
	w.follow("", cluster...)
	if out := do(t, "apply", "--rollback", "--dir", w.dir, "--yes"); !strings.Contains(out, "club stays private") {
		t.Errorf("rollback printed %q, want a note that the site stays private", out)
	}

	loseAndRestore(cluster...)
	awaitStatus(t, w.dir, "REVISION", private)
	w.awaitPage("club", "", "club")
}

// TestApplyNamesSilentProgram deploys an ordinary server as a new site, a new service and a new version, and follows the advice.
func TestApplyNamesSilentProgram(t *testing.T) {
	skipDeployments(t)
	const notice = "has not yet answered as a plugin"
	w := sitesOnStockRouters(t)
	w.follow("")
	awaitStatus(t, w.dir, "no site to serve yet")
	server := testkit.TempFile(t, "server", "#!/bin/sh\nexec sleep 600\n", 0o755)
	root := page(t, "app")
	service := func(name, path string) string {
		return fmt.Sprintf("[[site.service]]\nname = %q\npath = %q\nsettings = { root = %q }\n", name, path, root)
	}
	wantNotice := func(name, services string) {
		t.Helper()
		out := filepath.Join(t.TempDir(), "out")
		apply := program(t, w.applying("[[site]]\nname = 'app'\n"+services)...)
		file := testkit.Must(os.Create(out))
		defer file.Close()
		apply.Stdout = file
		apply.Stderr = file
		testkit.Check(t, apply.Start())

		testkit.Until(t, "apply names the silent program", func() bool {
			return strings.Contains(string(testkit.Must(os.ReadFile(out))), "site app: service "+name+": the program "+notice)
		})
		do(t, "apply", "--rollback", "--dir", w.dir, "--yes")
		if got := code(t, waitOrKill(apply)); got != exitFailed {
			t.Errorf("exit code of the reverted apply = %d, want %d", got, exitFailed)
		}
	}

	wantNotice("web", service("web", server))

	working := service("web", sitePlugin(t, "1.0"))
	do(t, w.applying("[[site]]\nname = 'app'\n"+working)...)
	wantNotice("other", working+service("other", server))
	wantNotice("web", service("web", server))
}
