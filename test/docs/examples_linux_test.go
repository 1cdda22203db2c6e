package docs

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

const (
	samVisit       = "samvisit zrtm...htq.b32.i2p"
	samBridge      = "onelease up --dir bridge --router own --network network.toml --builtin sam"
	privateNetwork = "onelease simnet --network network.toml"
	generatedKeys  = "site/destination.dat"
)

// An example is a program whose opening comment is run like a page.
type example struct {
	Plan
	keys  string   // see Runner.Keys
	needs string   // a command that fails if a prerequisite is missing
	then  []string // commands that follow the comment's, and visit the site with sam3
}

// visitPlugin returns the commands that visit a plugin with sam3, since "simnet --plugin" has no bridge.
func visitPlugin(service string) []string {
	return []string{
		privateNetwork, makeKey, "echo 'service = [{ " + service + " }]' > up.toml",
		"onelease up --dir state --keys site.dat --router own --network network.toml --config up.toml", samBridge, samVisit,
	}
}

var (
	samGetsPage = Note{Of: "samvisit", Again: true, Prints: "200 OK"}
	curlWaits   = Note{Of: "curl", Again: true}
)

var examples = map[string]example{
	"examples/hello/main.go":   {keys: generatedKeys, then: []string{samBridge, samVisit}, Plan: Plan{Notes: []Note{samGetsPage}}},
	"examples/minimal/main.go": {keys: generatedKeys, Plan: Plan{Notes: []Note{curlWaits}}},
	"examples/visit/main.go":   {keys: generatedKeys},
	"examples/echo/main.go": {
		keys: "echo-site/destination.dat", then: []string{samBridge, samVisit + " sam"},
		Plan: Plan{Notes: []Note{{Of: "samvisit", Again: true, Prints: "SAM"}}},
	},
	"examples/plugin-counter/main.go": {
		then: append(visitPlugin(`path = "counter"`), "find state -name count | grep ."),
		Plan: Plan{Notes: []Note{{Of: "curl", Again: true, Prints: "You are visitor number"}, samGetsPage}},
	},
	"examples/plugin-python/shout.py": {
		needs: "/usr/bin/python3 -c 'import grpc'",
		then:  visitPlugin(`name = "shout", path = "examples/plugin-python/shout.py", no-tls = true`),
		Plan:  Plan{Notes: []Note{{Of: "echo hello", Again: true}, {Of: "samvisit", Again: true, Prints: "GET /"}}},
	},
	"examples/sam-server/main.go": {then: []string{samVisit}, Plan: Plan{Notes: []Note{curlWaits, samGetsPage}}},
	"examples/site/main.go": {
		then: []string{"onelease sam --router a=127.0.0.1:7654", samVisit},
		Plan: Plan{Notes: []Note{curlWaits, samGetsPage}},
	},
	"examples/assembly/main.go": {
		then: []string{"onelease sam --router a=127.0.0.1:7664", samVisit},
		Plan: Plan{Notes: []Note{curlWaits, samGetsPage}},
	},
	"examples/board/main.go": {
		needs: "ls /usr/lib/postgresql/*/bin/initdb && go -C examples/board list -export", // also compiles it, which may outlast a step
		then:  visitPlugin(`path = "examples/board/board", settings-file = "board.toml", allow-network = true`),
		Plan: Plan{
			Given: []string{"bash test/docs/testdata/postgres.sh"},
			Notes: []Note{
				curlWaits, samGetsPage,
				{Of: "board -address", Each: true, Not: "TestBoard runs it behind i2pd"},
				{Of: "onelease cluster invite", Not: "TestBoard runs it"},
				{Of: "onelease status", Not: "TestBoard runs it"},
				{Of: "go mod", Each: true, Not: "TestBoard builds such a copy"},
			},
		},
	},
}

// testedElsewhere names the packages that run the other examples.
var testedElsewhere = map[string]string{"ha-cluster": "examples/ha-cluster", "backend-python": "cmd/onelease"}

// steps returns the commands in the comment that opens a Go or Python source, followed by e.then.
func (e example) steps(source string) []Step {
	comment, _, isGo := strings.Cut(source, "\npackage main")
	if !isGo {
		comment = strings.Split(source, `"""`)[1]
	}
	steps := Steps(strings.ReplaceAll(comment, "//\t", "    "))
	for _, command := range e.then {
		steps = append(steps, Step{Command: command})
	}
	return steps
}

func TestEveryExampleIsRun(t *testing.T) {
	run := map[string]bool{}
	for file := range examples {
		run[filepath.Base(filepath.Dir(file))] = true
	}
	for _, entry := range testkit.Must(os.ReadDir("../../examples")) {
		if name := entry.Name(); entry.IsDir() && !run[name] && testedElsewhere[name] == "" {
			t.Errorf("no test runs examples/%s", name)
		}
	}
}

// TestReadmeShowsMinimal checks that the README has the program and the commands that TestExamples runs.
func TestReadmeShowsMinimal(t *testing.T) {
	readme := string(testkit.Must(os.ReadFile("../../README.md")))
	source := string(testkit.Must(os.ReadFile("../../examples/minimal/main.go")))

	program := source[strings.Index(source, "package main"):]
	if !strings.Contains(readme, "```go\n"+program+"```") {
		t.Error("README.md does not show the program of examples/minimal")
	}
	for _, step := range (example{}).steps(source) {
		if step.Command != "" && !strings.Contains(readme, "    "+step.Command+"\n") {
			t.Errorf("README.md lacks the command %q", step.Command)
		}
	}
}

// TestExamples runs each example as its comment says, and then visits it with sam3.
func TestExamples(t *testing.T) {
	needNamespaces(t)
	path := filepath.Dir(programs.Build(t, "cmd/onelease")) + ":" + filepath.Dir(programs.Build(t, "test/docs/testdata/samvisit"))
	for file, e := range examples {
		t.Run(filepath.Base(filepath.Dir(file)), func(t *testing.T) {
			t.Parallel()
			check := exec.Command("sh", "-c", e.needs)
			check.Dir = "../.."
			check.Env = append(os.Environ(), programs.Env...)
			if out, err := check.CombinedOutput(); err != nil {
				if switches.On(switches.Tools) {
					t.Fatalf("%s: %v: %s", e.needs, err, out)
				}
				t.Skipf("%s: %v", e.needs, err)
			}
			runAndLog(t, file, path)
		})
	}
}
