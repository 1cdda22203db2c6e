package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/retry"
	"github.com/onelease/onelease/test/testkit"
)

// These tests follow docs/plugin-data.md and the commands' advice, while a visitor keeps writing to a plugin that saves
// only at its stop.

func mustMatch(t *testing.T, pattern, text string) []string {
	t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if match == nil {
		t.Fatalf("no match of %q in:\n%s", pattern, text)
	}
	return match
}

// fromDataPage returns the first group of a pattern in docs/plugin-data.md. An apostrophe stands for a backquote.
func fromDataPage(t *testing.T, pattern string) string {
	t.Helper()
	return mustMatch(t, strings.ReplaceAll(pattern, "'", "`"), string(testkit.Must(os.ReadFile("../../docs/plugin-data.md"))))[1]
}

// guestbookPlugin returns a release of serveGuestbook. The release "bad" adds the entry "damage" to the data.
func guestbookPlugin(t *testing.T, release string, isSilent bool) string {
	const script = "#!/bin/sh\nexport RELEASE=%s SILENT=%s\n[ $RELEASE != bad ] || echo damage >>\"$STATE_DIRECTORY/entries\"\nexec %s\n"
	return testkit.TempFile(t, "notes", fmt.Sprintf(script, release, either(isSilent, "1", ""), sitePlugin(t, guestbookVersion)), 0o755)
}

// A guestbook is the site app with the plugin notes, its operator and its visitor.
type guestbook struct {
	*sitesWorld
	isSilent bool
	program  string
	printed  string // the output of all commands

	mu                   sync.Mutex
	acknowledged, served []string
	release              string // of the last response
}

// startGuestbook serves the release "good" from the machine's own file.
func startGuestbook(t *testing.T, isSilent bool) *guestbook {
	skipDeployments(t)
	g := &guestbook{sitesWorld: sitesOnStockRouters(t), isSilent: isSilent, program: guestbookPlugin(t, "good", isSilent)}
	g.follow(g.definition(""))
	awaitStatus(t, g.dir, "up is ready")
	address := "http://" + g.site("app").Destination
	var writer sync.WaitGroup
	writer.Go(func() {
		for n := 1; retry.Sleep(t.Context(), 200*time.Millisecond); n++ {
			g.post(t.Context(), address, fmt.Sprint(n))
		}
	})
	t.Cleanup(writer.Wait)
	g.expect("good", false)
	return g
}

func (g *guestbook) post(ctx context.Context, address, entry string) {
	client := http.Client{Timeout: 20 * time.Second, Transport: &http.Transport{DialContext: g.dial, DisableKeepAlives: true}}
	response, err := client.Do(testkit.Must(http.NewRequestWithContext(ctx, http.MethodPost, address+"/?"+entry, nil)))
	if err != nil {
		return
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.acknowledged = append(g.acknowledged, entry)
	g.served, g.release = strings.Fields(string(body)), response.Header.Get("Release")
	if !g.isSilent && !slices.Contains(g.served, g.acknowledged[0]) {
		g.t.Errorf("the visitor got an empty application, with the entries %q", g.served)
	}
}

func (g *guestbook) count() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.acknowledged)
}

// expect waits for further writes. It checks that the first entry is served, and that each other one is served or lies in
// a copy that a command has named.
func (g *guestbook) expect(release string, isDamaged bool) {
	g.t.Helper()
	enough := g.count() + 3
	testkit.Until(g.t, "the visitor to write", func() bool { return g.count() >= enough })
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.release != release || slices.Contains(g.served, "damage") != isDamaged || !slices.Contains(g.served, g.acknowledged[0]) {
		g.t.Fatalf("release %s serves %q; want %s, the first entry, and damage = %v:\n%s", g.release, g.served, release, isDamaged, g.printed)
	}
	found := slices.Clone(g.served)
	for _, dir := range regexp.MustCompile(`/\S*/data\.[^\s,;]+`).FindAllString(g.printed, -1) {
		entries, _ := os.ReadFile(dir + "/entries")
		found = append(found, strings.Fields(string(entries))...)
	}
	for _, entry := range g.acknowledged {
		if !slices.Contains(found, entry) {
			g.t.Fatalf("entry %s is neither served nor in a copy that a command has named:\n%s", entry, g.printed)
		}
	}
}

func (g *guestbook) definition(keys string) string {
	return fmt.Sprintf("[[site]]\nname = 'app'\n[[site.service]]\npath = %q\n%s\n", g.program, keys)
}

// build overwrites the program, and returns a function that puts the previous one back.
func (g *guestbook) build(release string) (putBack func()) {
	previous := filepath.Join(g.t.TempDir(), "previous")
	testkit.Check(g.t, os.Rename(g.program, previous))
	testkit.Check(g.t, os.Rename(guestbookPlugin(g.t, release, g.isSilent), g.program))
	return func() { testkit.Check(g.t, os.Rename(previous, g.program)) }
}

// run runs a command line of onelease, and returns its output.
func (g *guestbook) run(wantCode int, line string) string {
	g.t.Helper()
	args := append(strings.Fields(strings.Replace(line, "NAME", "notes", 1))[1:], "--dir", g.dir)
	if args[0] == "apply" {
		args = append(args, "--yes")
	}
	got := try(g.t, "", args...)
	g.printed += "$ " + line + "\n" + got.stdout + got.stderr
	if got.code != wantCode {
		g.t.Fatalf("exit code = %d, want %d:\n%s", got.code, wantCode, g.printed)
	}
	return got.stdout + got.stderr
}

func (g *guestbook) applyLine(definition string) string {
	return "onelease apply " + testkit.TempFile(g.t, "sites.toml", definition, 0o644)
}

func (g *guestbook) apply(keys string) string {
	g.t.Helper()
	return g.run(0, g.applyLine(g.definition(keys)))
}

// keep runs the page's shell commands for the newest copy that a release has named. It returns the command after them,
// without its flag --rollback.
func (g *guestbook) keep(output string) (restore string) {
	g.t.Helper()
	name := mustMatch(g.t, `(?s).*/(data\.\S+Z)`, output)[1]
	testkit.Until(g.t, "the copy to exist", func() bool {
		_, err := os.Stat(filepath.Join(g.dir, "sites/app/services/notes", name))
		return err == nil
	})
	script, restore, _ := strings.Cut(fromDataPage(g.t, `(?s)## Return to a copy.*?\n\n(    .*?)\n\n`), "    onelease")
	script = strings.NewReplacer("/var/lib/onelease/site", g.dir, "data.before-release-20270104T091500.000Z", name).Replace(script)
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		g.t.Fatalf("%s: %v: %s", script, err, out)
	}
	return "onelease" + strings.TrimSuffix(restore, " --rollback")
}

// advisedRevision matches the advice of a refused rollback.
const advisedRevision = `onelease apply --revision \d+`

func TestDataRecipesWithRevisions(t *testing.T) {
	skipDeployments(t)
	for name, recipe := range map[string]func(g *guestbook, released string){
		"rollback": func(g *guestbook, released string) { g.run(0, g.keep(released)+" --rollback") },
		"later": func(g *guestbook, released string) {
			g.apply("[[site.service]]\nbuiltin = 'echo'")
			restore := g.keep(released)
			refusal := g.run(exitFailed, restore+" --rollback")
			g.run(exitFailed, restore+" --revision 3")
			g.run(0, restore+mustMatch(g.t, ` --revision \d+`, refusal)[0])
		},
		"afterwards": func(g *guestbook, released string) {
			g.run(0, "onelease apply --rollback")
			g.expect("good", true)
			g.run(0, g.keep(released))
		},
	} {
		t.Run(name, func(t *testing.T) {
			g := startGuestbook(t, false)
			g.apply("")
			g.build("bad")
			released := g.apply("")
			g.expect("bad", true)
			recipe(g, released)
			g.expect("good", false)
			wantInOutput(t, g.run(0, fromDataPage(t, `'(onelease status --site .*?)'`)), "data.before-good")
		})
	}
}

func TestDataRecipesWithReloads(t *testing.T) {
	t.Run("rollback", func(t *testing.T) {
		g := startGuestbook(t, false)
		g.build("bad")
		g.run(0, g.keep(g.run(0, "onelease reload"))+" --rollback")
		g.expect("good", false)
	})
	t.Run("afterwards", func(t *testing.T) {
		g := startGuestbook(t, false)
		g.build("bad")
		released := g.run(0, "onelease reload")
		g.run(0, "onelease plugin rollback notes")
		g.expect("good", true)

		restore := g.keep(released)
		wantInOutput(t, g.run(exitFailed, restore+" --rollback"), "without --rollback")
		g.run(0, restore) // the bad program is still configured
		g.expect("good", false)
	})
}

// TestDataRecipesWithoutACopy begins while the plugin's directory is still empty.
func TestDataRecipesWithoutACopy(t *testing.T) {
	g := startGuestbook(t, false)
	renaming, drop := g.applyLine(g.definition("name = 'other'")), fromDataPage(t, `unless you add '(.*?)'`)
	wantInOutput(t, g.run(exitUsage, renaming), drop)
	successor := try(t, "", "up", "--config", g.file, "--dir", filepath.Join(t.TempDir(), "new"), "--replaces", g.dir)
	wantInOutput(t, successor.stderr, "may save data in")

	g.build("next")
	g.apply("unmanaged-data = true")
	g.apply("")
	g.expect("next", false)
	if strings.Contains(g.printed, "data.before-") {
		t.Errorf("a command has named a copy, want none:\n%s", g.printed)
	}
}

func TestFullDiskDeletesACopy(t *testing.T) {
	skipDeployments(t)
	w := sitesOnStockRouters(t)
	w.follow(siteTable("blog", page(t, "blog")))
	disk := filepath.Join(w.dir, "sites/blog/services/notes")
	testkit.Check(t, os.MkdirAll(disk, 0o700))
	if err := syscall.Mount("test", disk, "tmpfs", 0, "size=66m"); err != nil {
		t.Skip("needs root:", err)
	}
	defer syscall.Unmount(disk, syscall.MNT_DETACH)

	kept := disk + "/data.before-release-20270104T091500.000Z"
	testkit.WriteFile(t, kept+"/db", strings.Repeat("x", 1<<20), 0o600)
	awaitStatus(t, w.dir, "up is ready", "the disk is filling up", kept)
	testkit.WriteFile(t, disk+"/data/db", strings.Repeat("x", 3<<20), 0o600)
	w.process.awaitLog("deleted because the disk is nearly full")
	if _, err := os.Stat(kept); err == nil {
		t.Errorf("%s exists, want it deleted", kept)
	}
}

func TestFirstRollback(t *testing.T) {
	skipDeployments(t)
	for name, keys := range map[string]string{"program": "", "setting too": "env = { A = '1' }"} {
		t.Run(name, func(t *testing.T) {
			g := startGuestbook(t, false)
			putBack := g.build("next")
			g.apply(keys)
			wantInOutput(t, g.run(exitFailed, "onelease apply --rollback"), g.program, "Put the earlier files back")
			putBack()
			g.run(0, "onelease apply --rollback")
			g.expect("good", false)
		})
	}
	t.Run("lost program", func(t *testing.T) {
		g := startGuestbook(t, false)
		g.build("next")
		g.apply("")
		refusal := g.run(exitFailed, "onelease apply --rollback")
		g.run(0, mustMatch(t, advisedRevision, refusal)[0])
		g.run(0, mustMatch(t, `onelease plugin \w+ NAME`, refusal)[0])
		g.expect("good", false)
	})
	t.Run("pages", func(t *testing.T) {
		g, root := &guestbook{sitesWorld: sitesOnStockRouters(t)}, page(t, "bad")
		g.follow(siteTable("blog", root))
		g.awaitPage("blog", "", "bad")
		g.run(0, g.applyLine(siteTable("blog", root)))
		refusal := g.run(exitFailed, "onelease apply --rollback")
		g.run(0, mustMatch(t, advisedRevision, refusal)[0])

		g.run(0, g.applyLine(siteTable("blog", root)))
		testkit.WriteFile(t, root+"/index.html", "good", 0o644)
		g.run(0, "onelease apply --rollback")
		g.awaitPage("blog", "", "good")
	})
}

func TestFirstReleaseOfASilentPlugin(t *testing.T) {
	g := startGuestbook(t, true)
	g.build("next")
	wantInOutput(t, g.apply(""), "its visitors wait while it restarts", "data.before-release-")
	g.expect("next", false)
}

// TestCommandsNameTheExitCopy releases a plugin that has begun to save without asking for its directory, in each way
// that there is.
func TestCommandsNameTheExitCopy(t *testing.T) {
	skipDeployments(t)
	t.Run("apply", func(t *testing.T) {
		g := startGuestbook(t, true)
		markStoppedEmpty(t, g.dir+"/sites/app", "notes")
		g.build("next")
		output := g.apply("")
		awaitStatus(t, g.dir, "[!] app/data notes: files from the exit", "remove them if the site lacks no data", "drops newer writes")
		g.run(0, g.keep(output))
		g.expect("next", false)

		status := awaitStatus(t, g.dir, "[!] app/data notes: data that a restore or a move has replaced", "then remove it")
		testkit.Check(t, os.RemoveAll(mustMatch(t, `(/\S+/data\.before-restore-[0-9T.]+Z)`, status)[1]))
		awaitStatus(t, g.dir, "[+] app/data notes")
	})
	for _, command := range []string{"reload", "plugin reload notes --json"} {
		t.Run(command[:6], func(t *testing.T) {
			g := startGuestbook(t, true)
			markStoppedEmpty(t, g.dir+"/sites/app", "notes")
			g.build("next")
			g.run(0, g.keep(g.run(0, "onelease "+command)))
			g.expect("next", false)
		})
	}
	t.Run("cluster", func(t *testing.T) {
		w := newEdgeWorld(t)
		m := newUpMachine(t, edgeTable("edge", w.a), "")
		m.follow("[[service]]\nname = 'notes'\npath = '"+guestbookPlugin(t, "good", true)+"'\n", "--cluster", m.address)
		awaitStatus(t, m.dir, "up is ready")
		markStoppedEmpty(t, m.dir, "notes")
		wantInOutput(t, do(t, "plugin", "reload", "notes", "--cluster", "--dir", m.dir), "/data.at-exit-")
	})
	t.Run("simnet", func(t *testing.T) {
		savesElsewhere := fmt.Sprintf("#!/bin/sh\nSTATE_DIRECTORY=%s SILENT=1 exec %s\n", t.TempDir(), sitePlugin(t, guestbookVersion))
		app, proxy := testkit.TempFile(t, "notes", savesElsewhere, 0o755), testkit.ReserveAddr(t)
		cmd, simnet := program(t, "simnet", "--plugin", app, "--http-proxy", proxy), &process{t: t}
		cmd.Stdout = simnet
		simnet.cmd = startCommand(t, cmd).cmd
		simnet.awaitLog("http://plugin.i2p/")
		for i, release := range []string{"good", "next"} {
			testkit.Check(t, os.Rename(guestbookPlugin(t, release, true), app))
			testkit.Until(t, "the reload", func() bool { return strings.Count(simnet.log(), "Reloaded.") > i })
		}
		wantInOutput(t, simnet.log(), "/data.at-exit-")
		simnet.stop()
	})
}
