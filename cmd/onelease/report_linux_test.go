package main

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/testkit"
)

// TestReportNamesCrashAndService crashes a site whose proxy has no target.
func TestReportNamesCrashAndService(t *testing.T) {
	w := newEdgeWorld(t)
	config := filepath.Join(t.TempDir(), "up.toml")
	dir := filepath.Join(testkit.SocketDir(t), "site")
	service := "[[service]]\nname = \"diary\"\nbuiltin = \"proxy\"\nsettings = { target = \"http://" + testkit.ReserveAddr(t) + "\" }\n"
	testkit.WriteFile(t, config, edgeTable("edge", w.a)+service, 0o644)
	run := func() *process {
		p := start(t, "up", "--config", config, "--dir", dir)
		awaitCommand(t, 0, []string{`"failing_services"`}, "report", "--dir", dir)
		testkit.Until(t, "the crash log", func() bool {
			info, err := os.Stat(filepath.Join(dir, "crashes", "output"))
			return err == nil && info.Size() > 0
		})
		return p
	}
	check := func(running bool) admin.BugReport {
		t.Helper()
		text := do(t, "report", "--dir", dir)
		r := decode[admin.BugReport](t, text)
		if r.Running != running || len(r.Crashes) != 1 || r.Crashes[0].Kind != "SIGSEGV" || len(r.Crashes[0].Stack) == 0 {
			t.Errorf("want running = %v, and one SIGSEGV with its stack:\n%s", running, text)
		}
		for _, private := range []string{"diary", "/", `"at"`} {
			if strings.Contains(text, private) {
				t.Errorf("the report contains %s:\n%s", private, text)
			}
		}
		return r
	}

	first := run()
	testkit.Check(t, first.cmd.Process.Signal(syscall.SIGSEGV))
	_ = waitOrKill(first.cmd) // the report shows how it exited
	check(false)
	run()
	if r := check(true); !slices.Equal(r.FailingServices, []string{"proxy"}) {
		t.Errorf("failing services = %q, want the proxy", r.FailingServices)
	}
}

func TestReportSaysWhyNothingStarts(t *testing.T) {
	t.Parallel()
	dir := testkit.SocketDir(t)
	busy := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	defer busy.Close()
	for settings, want := range map[string]string{
		"hops = 99":                            "the configuration is refused",
		"keys = 'diary.dat'":                   "a file is missing",
		fmt.Sprintf("admin = %q", busy.Addr()): "an address is in use",
	} {
		config := testkit.TempFile(t, "up.toml", fmt.Sprintf("dir = %q\n%s\n", dir, settings), 0o644)
		try(t, "", "up", "--config", config, "--echo", "--router", "a="+testkit.ReserveAddr(t)+",member,publisher")
		text := do(t, "report", "--dir", dir)
		if f := decode[admin.BugReport](t, text).Failure; f == nil || f.Event != "cannot start" || f.Reason != want {
			t.Errorf("report with %s = %s, want that it cannot start since %s", settings, text, want)
		}
		if strings.Contains(text, "/") || strings.Contains(text, "diary") {
			t.Errorf("the report has a path or a name: %s", text)
		}
	}
}
