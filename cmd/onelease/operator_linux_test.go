package main

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/samtest"
)

// TestOperatorChecksACluster runs the commands with which an operator proves that a site works, and asks for
// help.
func TestOperatorChecksACluster(t *testing.T) {
	w := newEdgeWorld(t)
	machines, dest := w.threeMachines()
	dir := machines[1].dir
	awaitCommand(t, 0, nil, "status", "--dir", dir, "--check")

	user, terminal := openTerminal(t)
	status := program(t, "status", "--dir", dir)
	status.Stdout = terminal
	testkit.Check(t, status.Start())
	terminal.Close()
	brief, _ := io.ReadAll(user) // fails when the program has exited
	testkit.Check(t, status.Wait())
	if text := string(brief); strings.Count(text, "\n") > briefLines || !strings.Contains(text, dest.Base32()) || !testkit.Mentions(text, "m3") {
		t.Errorf("status on a terminal, want at most %d lines with the site and the machines:\n%s", briefLines, text)
	}

	awaitCommand(t, 0, []string{"LeaseSet2 of", "m1.edge", "m3.edge"}, "lookup", dest.Base32(), "--dir", dir)
	bridge := samtest.Bridge{Dial: servesOnly(t, dest.Base32())}.Start(t)
	answers := []string{"(m1.edge) answered", "(m2.edge) answered", "(m3.edge) answered", "through " + bridge + ": answered with status 200 (hello "}
	awaitCommand(t, 0, answers, "doctor", "--dir", dir, "--quick", "--visit", "--sam", bridge)

	machines[2].process.stop()
	awaitStatus(t, dir, "m3 is down")
	awaitCommand(t, exitFailed, []string{"Leader "}, "status", "--dir", machines[2].dir)
	if text := try(t, "", "status", "--dir", machines[2].dir).stdout; !strings.HasPrefix(text, "machine m3 is NOT RUNNING") {
		t.Errorf("status of a stopped machine, want that in the first line:\n%s", text)
	}
	awaitCommand(t, exitFailed, []string{`"running"`}, "status", "--dir", machines[2].dir, "--json")
	awaitCommand(t, 0, nil, "status", "--dir", machines[2].dir, "--destination", dest.Base32())
	text := do(t, "report", "--dir", dir)
	report := decode[admin.BugReport](t, text)
	if report.Checks["machines"].Failed != 1 || len(report.Counters) == 0 || len(report.Events) == 0 || len(report.Others) != 2 {
		t.Errorf("want the failed check, counters, events, and the versions of the edge and the machines:\n%s", text)
	}
	if _, unlisted := report.Checks["other"]; unlisted {
		t.Errorf("the report lacks the name of a check:\n%s", text)
	}
	for what, pattern := range map[string]string{
		"an address": `\d+\.\d+\.\d+\.\d+|\.i2p|::`, "a port or a date": `[1-9]\d*[1-9]\d\d|[1-9]\d\d+[1-9]|[1-9]\d+[1-9]\d`, "a hash": `[A-Za-z0-9~=]{20}`,
		"a name": `\bm[123]\b`, "a path": `/`, "a time of day": `\d:\d`,
	} {
		if found := regexp.MustCompile(pattern).FindString(text); found != "" {
			t.Errorf("the report has %s, %q:\n%s", what, found, text)
		}
	}
}

// servesOnly returns the Dial of a SAM port, which reaches a web server at one address.
func servesOnly(t *testing.T, address string) func(context.Context, string) (net.Conn, error) {
	web := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(web.Close)
	return func(_ context.Context, dialed string) (net.Conn, error) {
		if dialed != address {
			return nil, errors.New("unknown address")
		}
		return net.Dial("tcp", web.Listener.Addr().String())
	}
}

func TestVisitPrivateSite(t *testing.T) {
	w := newEdgeWorld(t)
	key := blind.NewKey().Base64()
	m := newUpMachine(t, edgeTable("edge", w.a), "home")
	m.run("--private", "psk", "--clients", secretFile(t, "alice "+key+"\n"))
	awaitStatus(t, m.dir, "up is ready")
	visit := []string{"doctor", "--dir", m.dir, "--quick", "--visit"}
	awaitCommand(t, exitFailed, []string{"give --client-key", "private sites are not visited"}, append(visit, "--sam", samtest.Bridge{}.Start(t))...)
	awaitCommand(t, 0, []string{"with status 200"}, append(visit, "--client-key", secretFile(t, key))...)
	awaitCommand(t, exitFailed, []string{"does not admit the key"}, append(visit, "--client-key", secretFile(t, blind.NewKey().Base64()))...)
}

// TestRootActsAsTheOwner runs the commands that write to a state directory of another user.
func TestRootActsAsTheOwner(t *testing.T) {
	switches.SkipUnlessSlow(t)
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	t.Parallel()
	const nobody = 65534
	parent := t.TempDir()
	dir := filepath.Join(parent, "b1")
	testkit.Check(t, os.Mkdir(dir, 0o700))
	if err := os.Chown(dir, nobody, nobody); err != nil {
		t.Skip(err)
	}
	testkit.Check(t, errors.Join(os.Chmod(parent, 0o755), os.Chmod(filepath.Dir(parent), 0o755)))

	address := testkit.ReserveAddr(t)
	for _, args := range [][]string{
		{"cluster", "init", "--name", "b1", "--address", address, "--keys", keyFile(t), "--passphrase-file", secretFile(t, "correct horse battery")},
		{"balancer"},
		{"cluster", "recover", "--member", "b1=" + address},
	} {
		if args[0] == "balancer" {
			running := start(t, "balancer", "--dir", dir)
			running.awaitLog("balancer started")
			running.stop()
		} else if out, err := combinedOutput(program(t, append(args, "--dir", dir)...)); err != nil {
			t.Fatalf("%s: %v: %s", args, err, out)
		}
		testkit.Check(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
			if err == nil && info.Sys().(*syscall.Stat_t).Uid != nobody {
				t.Errorf("after %s, %s does not belong to the directory's owner", args, path)
			}
			return err
		}))
	}
}
