package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/programs"
	"github.com/onelease/onelease/test/testkit"
)

// TestCommandMistakesHaveTheirLine needs no machine, since a definition is checked first.
func TestCommandMistakesHaveTheirLine(t *testing.T) {
	for keys, want := range map[string]string{
		"\ncommand = []":                                                     "no program is named",
		"\ncommand = ['app', '${SOCKT}']":                                    "unknown variable ${SOCKT}",
		"\ncommand = ['app', '${FILES}']":                                    "needs the key files",
		"\ncommand = 'app --flag'":                                           "list",
		"path = 'app'\ncommand = ['app']":                                    "keep one of them",
		"path = 'app'\nfiles = 'app'":                                        "only to a service with a command",
		"command = ['app']\nenv = { KEY = 'secret${secret}' }":               "KEY: unknown variable",
		"command = ['app']\nenv = { SOCKET = '/run/app' }":                   "Onelease sets SOCKET itself",
		"command = ['app']\nsettings = { target = 'unix:${SOCK}' }":          "unknown variable ${SOCK}",
		"command = ['app']\nsettings = { target = 'http://127.0.0.1:8090' }": "add allow-network = true",
		"command = ['app']\nsettings = { target = 'tcp://localhost:6667' }":  "add allow-network = true",
	} {
		text := "[[service]]\nname = 'app'\n" + keys
		_, err := upprocess.ParseDefinition(text)
		if got := fmt.Sprint(err); !strings.Contains(got, want) || !strings.Contains(got, "line 4") || strings.Contains(got, "secret") {
			t.Errorf("%q: error = %v, want %q with line 4, and no value", keys, err, want)
		}
	}
}

// TestCommandInACluster takes an ordinary server through a release, a rollback and a move, under writes.
func TestCommandInACluster(t *testing.T) {
	c := newDataCluster(t, "east", "west", "north")
	east := c.machines["east"]
	server := programs.Build(t, "test/notesserver")
	files := t.TempDir()
	deploying := func(program, page string) []string {
		testkit.WriteFile(t, filepath.Join(files, "index.html"), page+"\n", 0o600)
		return east.applying(fmt.Sprintf("[[service]]\nname = 'notes'\ncommand = [%q]\nfiles = %q\n", program, files))
	}
	onelease := programs.Build(t, "cmd/onelease")
	run := func(machine, script string) (string, int) {
		cmd := exec.Command(onelease, "plugin", "exec", "notes", "--dir", c.machines[machine].dir, "--", "sh", "-c", script, "sh", "${FILES}/index.html")
		cmd.Stdin = strings.NewReader("input\n")
		output, _ := cmd.CombinedOutput()
		return string(output), cmd.ProcessState.ExitCode()
	}

	expectNoPlan(t, "the program no-such-server is not installed", deploying("no-such-server", "one"))
	do(t, deploying(server, "one")...)

	// Every machine has started the server, and only one may take a write.
	var writers []string
	for name := range c.machines {
		if output, code := run(name, "echo admin >>journal"); code == 0 {
			writers = append(writers, name)
		} else if !strings.Contains(output, "has the live copy") {
			t.Errorf("exec on %s: output = %q, want the machine with the data", name, output)
		}
	}
	if holder := c.holder("east"); !slices.Equal(writers, []string{holder}) {
		t.Errorf("exec has run on %q, want only %s", writers, holder)
	}

	c.beginWriting()
	do(t, deploying(server, "two")...)
	c.awaitWrites()
	do(t, "apply", "--rollback", "--yes", "--dir", east.dir)
	c.awaitWrites()

	first := c.holder("east")
	do(t, "drain", first, "--dir", east.dir)
	holder := c.holder("east")
	c.awaitWrites()

	if output, code := run(holder, `cat - "$1"; test -s journal && exit 9`); output != "input\none\n" || code != 9 {
		t.Errorf("exec on %s: output = %q, code = %d; want the input, the first page and 9", holder, output, code)
	}
	if output, code := run(first, "echo ran"); !strings.Contains(output, "machine "+holder+" has the live copy") || code != exitFailed {
		t.Errorf("exec on %s: output = %q, code = %d; want a refusal that names %s", first, output, code, holder)
	}

	testkit.Check(t, os.Remove(server))
	awaitStatus(t, c.machines[first].dir, "the program "+server+" is not installed")
}
