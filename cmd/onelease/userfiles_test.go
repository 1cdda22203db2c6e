package main

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p/simnet"
	"github.com/onelease/onelease/test/embedded"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestSettingsExitCode checks that invalid or missing service settings and missing plugins exit
// with the usage code, which keeps a service manager from restarting the process.
func TestSettingsExitCode(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	network := embedded.Start(embedded.Config{Members: 1, Profile: simnet.I2PD245})
	defer network.Close()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() { _ = network.Router("member-1").ServeI2CP(ln) }() // returns when the listener closes
	for args, want := range map[string]string{
		"--plugin site=" + sitePlugin(t, "1") + " --set site.rooot=\"/srv\"":             `did you mean "root"`,
		"--plugin site=" + sitePlugin(t, "1") + " --settings site=nowhere.toml":          "nowhere.toml",
		"--plugin " + filepath.Join(t.TempDir(), "none"):                                 "none",
		"--builtin site --settings site=" + secretFile(t, "# my site\nrooot = \"/srv\""): `line 2: unknown key "rooot"`,
		"--builtin echo --set echo.max-streems=1":                                        `service echo: unknown key "max-streems"`,
		"--builtin proxy --set proxy.max-body=\"1M\"":                                    `service proxy: max-body: "1M" is not a size`,
	} {
		r := try(t, "", append([]string{"up", "--dir", filepath.Join(testkit.SocketDir(t), "site"), "--router", "a=" + ln.Addr().String()}, strings.Fields(args)...)...)
		if lines := strings.Split(strings.TrimSpace(r.stderr), "\n"); r.code != exitUsage || !strings.Contains(lines[len(lines)-1], want) {
			t.Errorf("%s: exit code %d, want %d; last line of stderr: %s", args, r.code, exitUsage, lines[len(lines)-1])
		}
	}
}

// TestBadFiles checks that a role that cannot use a file names it and exits with the usage code,
// which keeps a service manager from restarting the process.
func TestBadFiles(t *testing.T) {
	switches.SkipUnlessLong(t)
	t.Parallel()
	dir, work := filepath.Join(t.TempDir(), "b1"), t.TempDir()
	secret := secretFile(t, "battery staple")
	if out := do(t, "cluster", "init", "--dir", dir, "--name", "b1", "--address", "127.0.0.1:1", "--keys", keyFile(t), "--passphrase-file", secret); !strings.Contains(out, "onelease balancer --dir "+dir+" --passphrase-file "+secret+"\n") {
		t.Errorf("cluster init suggested a balancer command without the passphrase file:\n%s", out)
	}
	files := map[string]string{"a missing file": filepath.Join(work, "none"), "an empty file": secretFile(t, ""), "other content": secretFile(t, "hello\n"), "a directory": work, "a large file": secretFile(t, strings.Repeat("a", 2<<20))}
	open := secretFile(t, "hello\n")
	if err := os.Chmod(open, 0o644); err != nil {
		t.Fatal(err)
	}
	files["a file that others may read"] = open
	const (
		sam   = "sam --router a=127.0.0.1:1 --udp none --listen 127.0.0.1:0 "
		admin = sam + "--admin 127.0.0.1:0 "
	)
	for _, test := range []struct{ args, accepts string }{
		{"up --router a=127.0.0.1:1 --echo --dir NEW --keys FILE", ""},
		{"backend --frontend a=127.0.0.1:1 --builtin echo --keys FILE", ""},
		{"balancer --dir B1 --passphrase-file FILE", ""},
		{"balancer --dir B1 --identity-file FILE", ""},
		{sam + "--users FILE", "a missing file, an empty file"},
		{sam + "--tls-cert FILE --tls-key FILE", ""},
		{admin + "--admin-token-file FILE", ""},
		{admin + "--admin-tls-cert FILE --admin-tls-key FILE", ""},
		{"frontend --dir FILE", ""},
	} {
		for kind, path := range files {
			if strings.Contains(test.accepts, kind) {
				continue
			}
			args := strings.NewReplacer("FILE", path, "B1", dir, "NEW", filepath.Join(work, "new")).Replace(test.args)
			if r := try(t, "", strings.Fields(args)...); r.code != exitUsage || !strings.Contains(r.stderr, path) {
				t.Errorf("%s with %s: exit code %d, want %d and the path: %s", test.args, kind, r.code, exitUsage, r.stderr)
			}
		}
	}
}

// TestConfigCheckNamesFile checks that an error in a referenced file is reported with that file's
// name and line.
func TestConfigCheckNamesFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	testkit.WriteFile(t, filepath.Join(dir, "up.toml"), "dir = \"d\"\n[[router]]\nname = \"a\"\naddress = \"127.0.0.1:7654\"\n[[service]]\nbuiltin = \"site\"\nsettings-file = \"site.toml\"\n", 0o644)
	testkit.WriteFile(t, filepath.Join(dir, "site.toml"), "\ufeff# my site\r\nrooot = \"/srv/www\"\r\n", 0o644)
	r := try(t, "", "config", "check", filepath.Join(dir, "up.toml"))
	if r.code != exitUsage || !strings.Contains(r.stdout, "up.toml: line 7: ") || !strings.Contains(r.stdout, `site.toml: line 2: unknown key "rooot": did you mean "root"?`) {
		t.Errorf("config check: exit code %d, want a usage error that names both files and lines; stdout: %s", r.code, r.stdout)
	}
}

// TestPrintedCommands checks that suggested commands can be pasted into a shell even if a path
// contains a space, and that a token file saved by a Windows editor is accepted.
func TestPrintedCommands(t *testing.T) {
	t.Parallel()
	dir, s := filepath.Join(testkit.SocketDir(t), "my balancer"), newSite(t)
	initOutput := do(t, "cluster", "init", "--dir", dir, "--name", "b1", "--address", testkit.ReserveAddr(t), "--keys", keyFile(t), "--no-stored-keys")
	_, command, _ := strings.Cut(initOutput, "  onelease balancer ")
	command, _, _ = strings.Cut(command, "\n")
	if out, err := exec.CommandContext(t.Context(), "sh", "-c", `set -- `+command+`; printf %s "$2"`).Output(); string(out) != dir || err != nil {
		t.Errorf("shell parses --dir in %s as %q, %v; want %q", command, out, err, dir)
	}
	empty := secretFile(t, "\r\n")
	fails(t, exitFailed, []string{empty + " is empty", "onelease cluster invite"}, "", "cluster", "join", "--dir", dir+" 2", "--token-file", empty)
	token := secretFile(t, "\ufeff"+strings.TrimSpace(s.cluster("invite", "--role", "operator", "--name", "alice"))+"\r\n")
	if got := do(t, "cluster", "join", "--dir", dir+" 2", "--token-file", token); !strings.Contains(got, "--dir '"+dir+" 2'") {
		t.Errorf("cluster join output has no quoted --dir:\n%s", got)
	}
}

// TestHomeFlag checks that the ~ in --dir=~/b1, which a shell does not expand, means the home
// directory.
func TestHomeFlag(t *testing.T) {
	t.Parallel()
	home, work := t.TempDir(), t.TempDir()
	generate := func(args ...string) string {
		cmd := program(t, append([]string{"cluster", "init", "--name", "b1", "--address", "127.0.0.1:1", "--no-stored-keys"}, args...)...)
		cmd.Dir, cmd.Env = work, append(cmd.Env, "HOME="+home)
		out, err := combinedOutput(cmd)
		if err != nil {
			t.Errorf("cluster init: %v: %s", err, out)
		}
		return string(out)
	}
	keys := keyFile(t)
	generate("--dir=~/b1", "--keys="+keys)
	if _, err := os.Stat(filepath.Join(home, "b1", "node.json")); err != nil {
		t.Error(err)
	}
	if err := os.MkdirAll(filepath.Join(work, "~"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(keys, filepath.Join(work, "~", "site.dat")); err != nil {
		t.Fatal(err)
	}
	if out := generate("--dir=b2", "--keys=~/site.dat"); !strings.Contains(out, "warning: --keys") || !strings.Contains(out, "mv -n ") {
		t.Errorf("keys in a directory named ~ were used without a warning: %s", out)
	}
}
