package docs

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/sample"
)

// These tests run as an ordinary user, whose keys, configuration and programs share a directory: see test/asuser.sh.

var programFlag = flag.String("program", "", "a `file` named onelease to test instead of this checkout's, such as a release as a control")

const tutorial = "docs/tutorial.md"

func program(t *testing.T) string {
	if *programFlag != "" {
		return *programFlag
	}
	return programs.Build(t, "cmd/onelease")
}

func TestTutorial(t *testing.T) {
	needNamespaces(t)
	runAndLog(t, tutorial, program(t), envUser+"=../..")
}

// listedTutorial is the plan of the tutorials whose guest book has one-at-a-time.
var listedTutorial = Plan{Notes: []Note{
	{Of: "curl -x", Before: []string{"until curl --fail --silent -x http://127.0.0.1:4444 http://plugin.i2p/; do sleep 0.2; done"}},
	{Of: "curl -x", Again: true},
	{Of: "cat > greeter/main_test.go", Stop: []string{"onelease simnet --plugin"}},
	{Of: "onelease apply", Prints: "(3 of 3)", Before: []string{"until onelease status --dir greeter/west | grep -q '3 of 3 up'; do sleep 0.5; done"}},
	{Of: "curl --fail", Again: true},
	{Of: "onelease status", Prints: "1 more failure"},
	{Of: "curl --fail", Kill: "onelease up --name east", Again: true},
	{Of: "onelease apply", Code: 1, Prints: "Replace revision 1 with revision 2 on north, west"},
}}

// movedTutorial is the plan of the tutorials that move the guest book with its data.
var movedTutorial = Plan{Notes: []Note{
	{Of: "curl -x", Before: []string{"until curl --fail --silent -x http://127.0.0.1:4444 http://plugin.i2p/; do sleep 0.2; done"}},
	{Of: "curl -x", Again: true},
	{Of: "cat > greeter/main_test.go", Stop: []string{"onelease simnet --plugin"}},
	{Of: "onelease apply", Prints: "(3 of 3)", Before: []string{"until onelease status --dir greeter/west | grep -q '3 of 3 up'; do sleep 0.5; done"}},
	{Of: "curl --fail", Again: true},
	{Of: "onelease cluster choose", Prints: "has moved to north"},
	{Of: "onelease status", Prints: "site main depends on north"},
	{Of: "curl --fail", Kill: "onelease up --name east", Again: true},
	{Of: "onelease apply", Code: 1, Prints: "Replace revision 1 with revision 2 on west, north"},
}}

// releasedPlans are the plans of the pages that TestReleasedPages adds to the source of a release.
var releasedPlans = map[string]Plan{
	"tutorial-0.6.md": {Notes: []Note{
		{Of: "onelease apply", Prints: "(3 of 3)", Before: []string{"until onelease status --dir greeter/west | grep -q '3 of 3 up'; do sleep 0.5; done"}},
		{Of: "curl -x", Again: true},
		{Of: "onelease status", Prints: "1 more failure"},
		{Of: "curl --fail", Kill: "onelease up --name east", Again: true},
		{Of: "onelease apply", Code: 1, Prints: "Replace revision 1 with revision 2 on west, north"},
	}},
	"tutorial-0.7.md":  listedTutorial,
	"tutorial-0.8.md":  listedTutorial,
	"tutorial-0.9.md":  listedTutorial,
	"tutorial-0.10.md": listedTutorial,
	"tutorial-0.11.md": listedTutorial,
	"tutorial-0.12.md": listedTutorial,
	"tutorial-0.13.md": movedTutorial,
	"upgrade.md": {Web: "127.0.0.1:8080", Notes: []Note{
		{Of: "install today", Stop: []string{"onelease up"}},
		{Of: "onelease up --config", Stop: []string{"onelease up"}},
		{Of: "curl", Each: true, Again: true},
	}},
}

func planOf(page string) Plan {
	if plan, ok := releasedPlans[page]; ok {
		return plan
	}
	return plans[page]
}

// TestReleasedPages follows the tutorials and deployment pages of earlier releases with today's program, and with
// plugins that are built from those releases. It needs the git history.
func TestReleasedPages(t *testing.T) {
	needNamespaces(t)
	today := program(t)
	for _, release := range sample.Last(t, releases.Since("0.6")) {
		source := t.TempDir()
		// The user's builds cannot add to the cache, so they are prepared here.
		prepare := exec.Command("sh", "-ec", `git -C ../.. archive "$0" | tar -x -C "$1"
			go -C "$1" list -export ./cmd/onelease ./examples/plugin-counter ./plugins/... ./backend/servicetest`, release.Commit(), source)
		prepare.Env = append(os.Environ(), programs.Env...)
		if out, err := prepare.CombinedOutput(); err != nil {
			t.Fatalf("compile release %s: %v\n%s", release, err, out)
		}

		read := func(path ...string) string { return string(testkit.Must(os.ReadFile(filepath.Join(path...)))) }
		upgrade := read("testdata/upgrade.md")
		if release.Before("0.13") {
			upgrade = strings.Replace(upgrade, "allow-network = true, settings", "settings", 1)
		}
		for page, text := range map[string]string{
			"tutorial-" + release.String() + ".md": read(source, tutorial),
			"upgrade.md":                           strings.ReplaceAll(upgrade, "DEPLOY", deployCommands(t, read(source, "docs/deploying.md"))),
		} {
			testkit.WriteFile(t, filepath.Join(source, page), text, 0o644)
			t.Run(release.String()+" "+page, func(t *testing.T) {
				t.Parallel()
				runAndLog(t, page, today, envUser+"="+source)
			})
		}
	}
}

// deployCommands returns the commands of a deployment page as a block, with the flags that the page gives to a
// script on a machine without setup.
func deployCommands(t *testing.T, page string) (block string) {
	for _, step := range Steps(page) {
		if isComment := strings.HasPrefix(step.Start(), "#"); isComment {
			continue
		}
		command, ok := strings.CutPrefix(step.Command, "sudo onelease apply ")
		if !ok {
			t.Fatalf("line %d of the deployment page is no command that this test knows", step.Line)
		}
		if !strings.HasPrefix(command, "--show") {
			command += " --yes"
		}
		block += "    onelease apply --dir site " + command + "\n"
	}
	return block
}
