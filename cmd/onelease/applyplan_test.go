package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/test/testkit"
)

// A project is a directory with a definition, whose static site has that directory as its root.
type project struct {
	*sitesWorld
	root, definition string
}

const projectSites = "[[site]]\nname = 'blog'\n[[site.service]]\nbuiltin = 'site'\nsettings = { root = '.', max-age = '5m' }\n"

func deployProject(t *testing.T) *project {
	skipDeployments(t)
	p := &project{sitesWorld: sitesOnStockRouters(t), root: t.TempDir()}
	p.follow("")
	p.definition = p.write("sites.toml", projectSites)
	p.write("index.html", "first")
	awaitStatus(t, p.dir, "no site to serve yet")
	p.apply(p.definition)
	p.awaitPage("blog", "", "first")
	return p
}

func (p *project) write(name, content string) string {
	return testkit.WriteFile(p.t, filepath.Join(p.root, name), content, 0o644)
}

func (p *project) command(args ...string) []string {
	return append([]string{"apply", "--dir", p.dir, "--yes"}, args...)
}

func (p *project) apply(args ...string) string {
	p.t.Helper()
	return do(p.t, p.command(args...)...)
}

func (p *project) expect(code int, text string, args ...string) {
	p.t.Helper()
	if got := try(p.t, "", p.command(args...)...); got.code != code || !strings.Contains(got.stdout+got.stderr, text) {
		p.t.Errorf("apply %q = %+v, want exit code %d and %q", args, got, code, text)
	}
}

func TestPrintedDefinitionChangesOnlyTheEdit(t *testing.T) {
	p := deployProject(t)
	printed := p.apply("--show")
	home := t.TempDir()
	testkit.WriteFile(t, filepath.Join(home, "letter.txt"), "private", 0o644)
	elsewhere := func(name, text string) string { return testkit.WriteFile(t, filepath.Join(home, name), text, 0o644) }

	p.expect(0, "Nothing to change", elsewhere("same.toml", printed))
	edited := strings.Replace(printed, "5m", "9m", 1) + "name = 'renamed'\n"
	p.expect(0, ". came from another place", elsewhere("mine.toml", edited))
	p.awaitPage("blog", "", "first")

	// The same file may be applied again, but another that was printed as early may not.
	p.expect(0, "Done", elsewhere("mine.toml", strings.Replace(edited, "9m", "8m", 1)))
	outdated := elsewhere("theirs.toml", strings.Replace(printed, "5m", "1m", 1))
	p.expect(exitUsage, "--drop revision", outdated)
	p.expect(0, "Done", outdated, "--drop", "revision")

	// Where the content came from, it is published as before.
	p.write("sites.toml", p.apply("--show"))
	for _, text := range []string{"second", "third"} {
		p.write("index.html", text)
		p.apply(p.definition)
		p.awaitPage("blog", "", text)
	}
	link := filepath.Join(home, "link")
	testkit.Check(t, os.Symlink(p.root, link))
	p.write("index.html", "fourth")
	p.apply(filepath.Join(link, "sites.toml"))
	p.awaitPage("blog", "", "fourth")
	p.expect(exitUsage, "damaged line", elsewhere("damaged.toml", strings.Replace(printed, "revision 1", "revision one", 1)))
}

// TestPrintedDefinitionSkipsNoChange follows each remedy of the refusal.
func TestPrintedDefinitionSkipsNoChange(t *testing.T) {
	p := deployProject(t)
	checkout := t.TempDir()
	printElsewhere := func(old, new string) string {
		return testkit.WriteFile(t, filepath.Join(checkout, "sites.toml"), strings.Replace(p.apply("--show"), old, new, 1), 0o644)
	}

	p.write("index.html", "second")
	p.expect(exitUsage, p.root+" differs from revision 1", printElsewhere("", ""))
	p.expect(exitFailed, "--drop files", printElsewhere("", ""), "--dry-run")
	p.expect(0, "Nothing to change", printElsewhere("", ""), "--drop", "files")
	p.expect(0, "Done", printElsewhere("5m", "9m"), "--drop", "files")
	p.awaitPage("blog", "", "first")
	p.apply(printElsewhere("root = '.'", "root = '"+p.root+"'"))
	p.awaitPage("blog", "", "second")

	p.apply(p.definition)
	testkit.WriteFile(t, filepath.Join(checkout, "index.html"), "second", 0o644)
	p.expect(0, "Nothing to change", printElsewhere("", ""))
	testkit.WriteFile(t, filepath.Join(checkout, "index.html"), "third", 0o644)
	p.expect(exitUsage, `remove the line of "."`, printElsewhere("", ""))
	p.apply(printElsewhere(originLine.FindString(p.apply("--show")), ""))
	p.awaitPage("blog", "", "third")
}

var originLine = regexp.MustCompile(`#: "\." from .*\n`)

// TestPrintedDefinitionWithoutOrigin has the stamp of a revision that release 0.6 has made.
func TestPrintedDefinitionWithoutOrigin(t *testing.T) {
	p := deployProject(t)
	print := func(dir string) string {
		text := originLine.ReplaceAllString(p.apply("--show"), `#: "." from machine "" at ""`+"\n")
		return testkit.WriteFile(t, filepath.Join(dir, "sites.toml"), text, 0o644)
	}
	other := t.TempDir()
	testkit.WriteFile(t, filepath.Join(other, "letter.txt"), "private", 0o644)
	p.expect(0, "Nothing to change", print(other))
	testkit.WriteFile(t, filepath.Join(other, "index.html"), "private", 0o644)
	p.expect(exitUsage, "--drop files", print(other))
	p.awaitPage("blog", "", "first")

	p.write("index.html", "second")
	p.apply(print(p.root))
	p.awaitPage("blog", "", "second")
}

func TestDryRunListAndReturn(t *testing.T) {
	p := deployProject(t)
	p.expect(0, "Nothing to change", p.definition, "--dry-run")
	for _, text := range []string{"second", "third"} {
		p.write("index.html", text)
		p.expect(exitChanges, `change "index.html"`, p.definition, "--dry-run")
		p.apply(p.definition)
	}
	p.expect(exitFailed, "own file has no site", "--revision", "0", "--dry-run")
	p.expect(exitFailed, "revision 9 is not stored", "--revision", "9")
	p.expect(exitUsage, "--list", "--list", "--dry-run")

	p.apply("--revision", "1")
	p.awaitPage("blog", "", "first")
	list := strings.Split(strings.TrimSpace(p.apply("--list")), "\n")
	if len(list) != 5 || !strings.Contains(list[2], "in force") || !strings.Contains(list[4], p.definition) {
		t.Errorf("list = %q, want a heading and revisions 0 to 3, with 1 in force", list)
	}
	p.apply("--revision", "3")
	p.awaitPage("blog", "", "third")
	p.apply("--rollback")
	p.awaitPage("blog", "", "second")
}

func TestWrongSettingIsNamed(t *testing.T) {
	skipDeployments(t)
	w := sitesOnStockRouters(t)
	w.follow("")
	awaitStatus(t, w.dir, "no site to serve yet")
	definition := fmt.Sprintf("[[site]]\nname = 'blog'\nservice = [{ builtin = 'site', settings = { root = %q, max-age = 60 } }]\n", page(t, "blog"))
	const want = "site blog: service site: settings: max-age: "
	if r := try(t, "", w.applying(definition)...); !strings.Contains(r.stderr, want) {
		t.Errorf("apply printed %q, want %q", r.stderr, want)
	}
}

func TestOmittedFilesAreNamed(t *testing.T) {
	p := deployProject(t)
	p.write(`back\slash.txt`, "x")
	p.write(".env", "x")
	for name, target := range map[string]string{"absolute": filepath.Join(p.root, "index.html"), "outside": "../other", "inside": "index.html"} {
		testkit.Check(t, os.Symlink(target, filepath.Join(p.root, name)))
	}
	out := p.apply(p.definition)
	for _, want := range []string{`add "inside"`, `not shipped: ".env"`, `not shipped: "absolute", "back\\slash.txt", "outside"`} {
		if !strings.Contains(out, want) {
			t.Errorf("apply printed %q, want %s", out, want)
		}
	}
}

func TestChangedClientsAreRefused(t *testing.T) {
	skipDeployments(t)
	p := &project{sitesWorld: sitesOnOneleaseRouters(t), root: t.TempDir()}
	p.follow("")
	awaitStatus(t, p.dir, "no site to serve yet")
	first := "first " + blind.NewKey().Base64() + "\n"
	clients := func(text string) { testkit.WriteFile(t, filepath.Join(p.root, "clients"), text, 0o600) }
	clients(first + "second " + blind.NewKey().Base64() + "\n")
	definition := p.write("sites.toml", "[[site]]\nname = 'club'\nprivate = 'psk'\nclients = 'clients'\nservice = [{ builtin = 'echo' }]\n")
	p.apply(definition)

	clients(first)
	p.expect(exitUsage, "onelease client add and revoke", definition)
	p.expect(exitFailed, "--drop clients", definition, "--dry-run")
	p.expect(0, "Done", definition, "--drop", "clients")
}
