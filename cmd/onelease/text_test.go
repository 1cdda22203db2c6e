package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// forgery clears the screen, and begins a line that looks like a check.
const forgery = "seen\x1b[2J\u009b\n[-] disk: forged"

// carelessVersion makes sitePlugin return a carelessService.
const carelessVersion = "careless"

// A carelessService quotes the forgery wherever it can.
type carelessService struct {
	Refuse bool `toml:"refuse" comment:"seen\x1b[2J"`
}

func (s *carelessService) Check() error {
	if s.Refuse {
		return errors.New(forgery)
	}
	return nil
}

func (s *carelessService) Serve(ctx context.Context, node backend.Node) error {
	ctx, fail := context.WithCancel(ctx)
	defer fail()
	_ = backend.HTTP(0, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		node.Logger().Warn(forgery)
		switch r.URL.Path {
		case "/sick":
			backend.ReportHealth(node, errors.New("unwell: "+forgery))
		case "/fatal":
			if os.Mkdir(filepath.Join(os.Getenv("STATE_DIRECTORY"), "failed"), 0o700) == nil { // only once
				fail()
			}
		}
	})).Serve(ctx, node)
	return errors.New(forgery)
}

// checkShownAsText checks that output quotes the forgery without effect.
func checkShownAsText(t *testing.T, what, output string) {
	t.Helper()
	hasEffect := strings.ContainsAny(output, "\x1b\u009b") || strings.Contains(output, "\n[-] disk: forged")
	if hasEffect || !strings.Contains(output, "seen") {
		t.Errorf("%s = %q, want the plugin's text, escaped and on one line", what, output)
	}
}

func TestPluginsTextStaysText(t *testing.T) {
	switches.SkipUnlessSlow(t)
	w := newUpWorld(t)
	path, file := sitePlugin(t, carelessVersion), filepath.Join(t.TempDir(), "up.toml")
	configure := func(refuse bool) {
		testkit.WriteFile(t, file, fmt.Sprintf("service = [{ name = 'app', path = %q, settings = { refuse = %v } }]", path, refuse), 0o600)
	}
	output := func(args ...string) string {
		result, _ := combinedOutput(program(t, args...))
		return string(result)
	}
	check := func(args ...string) { t.Helper(); checkShownAsText(t, strings.Join(args, " "), output(args...)) }

	configure(false)
	p, v := w.up(append(w.routers, "--config", file)...)
	requestUntil := func(path, inStatus string) {
		testkit.Until(t, "the status to show "+inStatus, func() bool {
			_, _ = w.get(v.Destination, path) // it is refused while the plugin starts
			return strings.Contains(try(t, "", "status", "--dir", w.dir).stdout, inStatus)
		})
	}
	requestUntil("/fatal", "last exited")
	requestUntil("/sick", "unwell: seen")
	check("status", "--dir", w.dir, "--all")

	configure(true)
	check("reload", "--dir", w.dir)
	p.stop()
	checkShownAsText(t, "log", p.log())
}

// TestEveryCommandEscapesItsOutput replaces the work of each command.
func TestEveryCommandEscapesItsOutput(t *testing.T) {
	var visit func(path []string, parent *cobra.Command)
	visit = func(path []string, parent *cobra.Command) {
		for _, child := range parent.Commands() {
			visit(append(path[:len(path):len(path)], child.Name()), child)
		}

		var out strings.Builder
		top := root()
		cmd, _, err := top.Find(path)
		testkit.Check(t, err)
		cmd.Args = cobra.ArbitraryArgs
		cmd.PreRunE = nil
		cmd.RunE = func(cmd *cobra.Command, _ []string) error {
			io.WriteString(cmd.OutOrStdout(), "\x1b[2J\n")
			io.WriteString(cmd.ErrOrStderr(), "\xff\r")
			return (&jsonFlag{on: true}).show(cmd, rawView("\u009b"))
		}
		top.SetArgs(append([]string{}, path...))
		top.SetOut(&out)
		top.SetErr(&out)

		err = top.ExecuteContext(t.Context())
		want := `\x1b[2J` + "\n" + `\xff\r`
		if cmd.CommandPath() == "onelease plugin backup" { // it writes an archive
			want = "\x1b[2J\n\xff\r"
		}
		want += "\"\u009b\"\n"
		if out.String() != want || err != nil {
			t.Errorf("%s printed %q, %v; want %q", cmd.CommandPath(), &out, err, want)
		}
	}
	visit(nil, root())
}

type rawView string

func (v rawView) text(w io.Writer) { io.WriteString(w, string(v)) }

func TestErrorsAndTablesAreEscaped(t *testing.T) {
	output, _ := combinedOutput(program(t, "key", "show", filepath.Join(t.TempDir(), "seen\x1b[2J")))
	checkShownAsText(t, "error", string(output))

	var out strings.Builder
	table(&out, [][]string{{forgery, "a\tb"}})
	checkShownAsText(t, "table", out.String())
}

func TestNewNamesAreNoFlags(t *testing.T) {
	dir, keys := filepath.Join(testkit.SocketDir(t), "new"), keyFile(t)
	router, address := testkit.ReserveAddr(t), testkit.ReserveAddr(t)
	up := func(more ...string) []string {
		routers := []string{"--router", "a=" + router + ",member", "--router", "b=" + testkit.ReserveAddr(t) + ",publisher"}
		return slices.Concat([]string{"up", "--dir", dir}, routers, more)
	}
	sites := testkit.WriteFile(t, filepath.Join(t.TempDir(), "up.toml"), `site = [{ name = "-x", service = [{ builtin = "echo" }] }]`, 0o600)

	for _, args := range [][]string{
		up("--builtin", "echo", "--cluster", address, "--name=-x"),
		up("--builtin", "echo", "--router=-x="+testkit.ReserveAddr(t)+",member"),
		up("--config", sites),
		{"setup", "--cluster", address, "--name=-x"},
		{"cluster", "init", "--dir", dir, "--keys", keys, "--address", address, "--name=-x"},
		{"cluster", "invite", "--dir", dir, "--role", "backend", "--name=-x"},
		{"cluster", "destination", "add", "--dir", dir, "--keys", keys, "--", "-x"},
		{"client", "add", "--dir", dir, "--", "-x"},
		{"sam", "user", "add", "--users", filepath.Join(dir, "users"), "--", "-x"},
	} {
		fails(t, exitUsage, []string{`"-x" begins with "-"`}, "", args...)
	}
	if _, err := os.Stat(dir); err == nil {
		t.Error("a refused name has left a directory behind")
	}
}

// TestExistingNamesKeepWorking renames a site's directory, since no command makes such a name any more.
func TestExistingNamesKeepWorking(t *testing.T) {
	switches.SkipUnlessSlow(t)
	w := newUpWorld(t)
	file, public := filepath.Join(t.TempDir(), "up.toml"), page(t, "old")
	configure := func(names ...string) {
		text := ""
		for _, name := range names {
			text += fmt.Sprintf("[[site]]\nname = %q\nservice = [{ builtin = 'site', settings = { root = %q } }]\n", name, public)
		}
		testkit.WriteFile(t, file, text, 0o600)
	}
	configure("x")
	p, before := w.up(append(w.routers, "--config", file)...)
	w.wantPage(before.Destination, "old")
	p.stop()

	testkit.Check(t, os.Rename(filepath.Join(w.dir, "sites", "x"), filepath.Join(w.dir, "sites", "-x")))
	w.routers[0], w.routers[1] = "--router=-"+w.routers[1], "--log-level=info"
	for _, mode := range [][]string{nil, {"--cluster", testkit.ReserveAddr(t)}} {
		configure("-x")
		p, after := w.up(append(append(w.routers, "--config", file), mode...)...)
		if after.Destination != before.Destination {
			t.Errorf("address of site -x with %q = %s, want %s", mode, after.Destination, before.Destination)
		}

		configure("-x", "-y")
		if result := try(t, "", "reload", "--dir", w.dir); result.code == 0 || !strings.Contains(result.stderr, `"-y" begins with "-"`) {
			t.Errorf("reload with a new site -y and %q = %+v, want a refusal", mode, result)
		}
		p.stop()
	}
}
