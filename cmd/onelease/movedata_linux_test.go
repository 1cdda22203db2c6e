package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/testkit"
	"github.com/onelease/onelease/internal/testkit/edgetest"
)

// recipeStep matches a command of docs/plugin-data.md, and the machine that runs it.
var recipeStep = regexp.MustCompile(`(?m)^    (.*?) +# on (\w+)$`)

// TestMoveData follows the recipe of docs/plugin-data.md, while a visitor keeps writing.
func TestMoveData(t *testing.T) {
	w := newEdgeWorld(t)
	blog := page(t, "blog")
	machines := map[string]*upMachine{}
	start := func(name string, args ...string) {
		m := machines[name]
		m.follow(siteTable("blog", blog), append(args, "--cluster", m.address, "--name", name)...)
	}
	for _, name := range []string{"east", "west", "north"} {
		machines[name] = newUpMachine(t, edgeTable("edge", edgetest.Start(t, w.network.Network, "edge-"+name)), "")
	}
	east, west := machines["east"], machines["west"]
	start("east")
	token := east.invite(2)
	start("west", "--join", token)
	start("north", "--join", token)
	awaitStatus(t, east.dir, "3 of 3 up")

	program := guestbookPlugin(t, "good", false)
	deploy := func(keys string) {
		t.Helper()
		const site = "[[site]]\nname = 'app'\n%s\nservice = [{ path = %q }]\n"
		out := do(t, east.applying(siteTable("blog", blog)+fmt.Sprintf(site, keys, program))...)
		wantInOutput(t, out, "Done: ")
		for _, m := range machines {
			awaitStatus(t, m.dir, "up is ready", "1 more failure")
		}
	}
	const serviceDir = "sites/app/services/notes"
	deploy(`one-at-a-time = ["east"]`)
	awaitWrites := w.keepJournal(destinationIn(east.dir, "sites", "app"))
	awaitWrites()

	deploy(fromDataPage(t, `'(one-at-a-time = .*?)' and`) + "\n" + fromDataPage(t, `and '(failover-delay = .*?)'`))
	for _, step := range recipeStep.FindAllStringSubmatch(string(testkit.Must(os.ReadFile("../../docs/plugin-data.md"))), -1) {
		command, name := step[1], step[2]
		switch m := machines[name]; {
		case command == "cd /var/lib/onelease/site/"+serviceDir:
		case command == "systemctl stop onelease-up@site":
			m.process.stop()
		case command == "systemctl start onelease-up@site":
			start(name)
		case strings.HasPrefix(command, "onelease "):
			awaitStatus(t, m.dir, "waiting for east, which has the live copy")
			awaitCommand(t, 0, nil, append(strings.Fields(command)[1:], "--dir", m.dir)...)
		default:
			ssh := fmt.Sprintf(`ssh() { bash -c "${2//'%s'/%s}"; }; `, east.dir, west.dir)
			shell := exec.Command("bash", "-o", "pipefail", "-c", ssh+command)
			shell.Dir = filepath.Join(m.dir, serviceDir)
			if out, err := shell.CombinedOutput(); err != nil {
				t.Fatalf("%s on %s: %v\n%s", command, name, err, out)
			}
		}
	}
	awaitStatus(t, east.dir, "up is ready", "3 of 3 voters are up")
	awaitWrites()

	deploy(fromDataPage(t, `Finally apply '(.*?)'`))
	testkit.Check(t, os.RemoveAll(filepath.Join(east.dir, serviceDir, "data")))
	testkit.Check(t, os.RemoveAll(filepath.Join(west.dir, serviceDir, "old")))
	awaitWrites()
}

// TestRestoreLiveCopies follows the recipe of release 0.8, which has no choice, after the loss of two machines that had a live copy each.
func TestRestoreLiveCopies(t *testing.T) {
	w := newEdgeWorld(t)
	east, west := newUpMachine(t, edgeTable("edge", w.a), ""), newUpMachine(t, edgeTable("edge", w.b), "")
	east.follow(siteTable("blog", page(t, "blog")), "--cluster", east.address, "--name", "east")
	west.follow("", "--cluster", west.address, "--name", "west", "--join", east.invite(1))
	awaitStatus(t, east.dir, "2 of 2 up")

	program := scriptPlugin(t, "notes", "[ -e index.html ] || printf empty >index.html")
	const site = "[[site]]\nname = %q\none-at-a-time = [%q]\nservice = [{ path = %q, settings = { root = '/proc/self/cwd' } }]\n"
	definition := do(t, "apply", "--show", "--dir", east.dir) + fmt.Sprintf(site, "shop", "west", program) + fmt.Sprintf(site, "wiki", "east", program)
	do(t, east.applying(definition)...)
	shop, wiki := destinationIn(east.dir, "sites", "shop"), destinationIn(east.dir, "sites", "wiki")
	backup, passphrase := filepath.Join(t.TempDir(), "backup"), secretFile(t, "a passphrase for the backup")
	do(t, "backup", backup, "--dir", east.dir, "--passphrase-file", passphrase)
	east.lose()
	west.lose()

	restored := newUpMachine(t, edgeTable("edge", w.a), "")
	out := do(t, "restore", backup, "--dir", restored.dir, "--passphrase-file", passphrase, "--address", restored.address, "--name", "west")
	wantInOutput(t, out, "The restored machine is named west.")
	for _, name := range []string{"shop", "wiki"} {
		data := filepath.Join(restored.dir, "sites", name, "services/notes/data")
		testkit.Check(t, os.MkdirAll(data, 0o755))
		testkit.WriteFile(t, filepath.Join(data, "index.html"), "saved "+name, 0o644)
	}
	restored.follow("", "--cluster", restored.address)
	w.awaitPages(shop, "saved shop")

	definition = do(t, "apply", "--show", "--dir", restored.dir)
	do(t, restored.applying(regexp.MustCompile(`\[.east.\]`).ReplaceAllString(definition, `["east", "west"]`))...)
	awaitStatus(t, restored.dir, "up is ready")
	w.awaitPages(wiki, "saved wiki")
}
