package main

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/clustertest"
)

// TestRefusedReloadIsVisible checks that each role reports a refused reload until a reload
// succeeds. The status page renders the same checks as "status --admin".
func TestRefusedReloadIsVisible(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	s, router := newSite(t), testkit.ReserveAddr(t)
	s.join("frontend", "frontend")
	s.join("backend", "backend")
	do(t, "cluster", "init", "--dir", s.nodeDir("balancer"), "--name", "b2", "--address", testkit.ReserveAddr(t), "--keys", s.keys, "--identity-file", s.identity)
	_, network := clustertest.NewLoopbackNetwork(t)
	routers := fmt.Sprintf("router = [{name = 'a', address = %q}]\n", router)
	const echo = "service = [{builtin = 'echo'}]"
	for role, text := range map[string]string{
		"balancer": fmt.Sprintf("identity-file = %q", s.identity),
		"frontend": fmt.Sprintf("router = %q\npublisher = true", router),
		"backend":  fmt.Sprintf("frontend = [{name = 'a', address = %q}]\n%s", router, echo),
		"router":   fmt.Sprintf("network = %q", network),
		"up":       routers + "site = [{name = 'blog', " + echo + "}]",
		"sam":      routers + "listen = ['127.0.0.1:0']\nudp = 'none'",
	} {
		t.Run(role, func(t *testing.T) {
			file, address := filepath.Join(s.dir, role+".toml"), "unix:"+filepath.Join(s.dir, role+".sock")
			views := [][]string{{"status", "--admin", address}}
			if role != "sam" {
				text = fmt.Sprintf("dir = %q\n%s", s.nodeDir(role), text)
				views = append(views, []string{"status", "--dir", s.nodeDir(role)})
			}
			if role == "up" {
				views = append(views, []string{"status", "--dir", s.nodeDir(role), "--site", "blog"})
			}
			testkit.WriteFile(t, file, text, 0o644)
			p := start(t, role, "--config", file, "--admin", address)
			await := func(refused bool) {
				t.Helper()
				for _, view := range views {
					testkit.Until(t, fmt.Sprintf("%v shows refused = %v", view, refused), func() bool {
						out := try(t, "", view...).stdout
						return out != "" && strings.Contains(out, "reload: the last reload was refused") == refused && strings.Contains(out, `"junk"`) == refused
					})
				}
			}
			await(false)
			for _, prefix := range []string{"junk = 1\n", ""} {
				testkit.WriteFile(t, file, prefix+text, 0o644)
				testkit.Check(t, p.cmd.Process.Signal(syscall.SIGHUP))
				await(prefix != "")
			}

			if role == "sam" || role == "router" { // they have a socket for it only under systemd
				return
			}
			moved := strings.Replace(text, s.nodeDir(role), s.nodeDir("moved"), 1)
			for content, want := range map[string]string{"junk = 1\n" + text: `"junk"`, moved: "restart", text: ""} {
				testkit.WriteFile(t, file, content, 0o644)
				got := try(t, "", "reload", "--dir", s.nodeDir(role))
				if (got.code == 0) != (want == "") || !strings.Contains(got.stderr, want) {
					t.Errorf("reload with %q = %+v, want the error %q", content, got, want)
				}
			}
		})
	}
}
