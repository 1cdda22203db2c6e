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
