package main

import (
	"fmt"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/internal/tomlkeys"
	"github.com/onelease/onelease/machine/balancerprocess"
	"github.com/onelease/onelease/machine/frontendprocess"
	"github.com/onelease/onelease/test/testkit"
)

const (
	goodRouter   = "[[router]]\nname = \"a\"\naddress = \"127.0.0.1:7654\"\n"
	goodFrontend = "[[frontend]]\nname = \"a\"\naddress = \"127.0.0.1:7670\"\n"
	goodService  = "[[service]]\nbuiltin = \"echo\"\n"
	goodSite     = "[[site]]\nname = \"s\"\n[[site.service]]\nbuiltin = \"echo\"\n"
	goodBackend  = "dir = \"d\"\n" + goodFrontend + goodService
)

// brokenFiles lists invalid configuration files, with the line, key and hint that each error must
// contain.
var brokenFiles = []struct {
	role, text string
	line       int
	key, hint  string
}{
	{"sam", "lisen = [\"127.0.0.1:1\"]\n", 1, "lisen", `did you mean "listen"?`},
	{"sam", "\n\nfrobnicate = 1\n", 3, "frobnicate", "the keys are listen"},
	{"sam", "listen = \"127.0.0.1:1\"\n", 1, "listen", `["a", "b"]`},
	{"sam", "max-sessions = \"10\"\n", 1, "max-sessions", "without quotes"},
	{"sam", "auth = yes\n", 1, "auth", "true and false"},
	{"sam", "auth = \"yes\"\n", 1, "auth", "true or false, without quotes"},
	{"sam", "udp = none\n", 1, "udp", "in quotes"},
	{"sam", "users =\n", 1, "users", "key = value"},
	{"sam", "users = \"sam.users\n", 1, "users", "on the same line"},
	{"sam", "listen = [\"127.0.0.1:1\"\n", 1, "listen", "]"},
	{"sam", "[router]\nname = \"a\"\n", 1, "router", "[[router]]"},
	{"sam", "[[router]\nname = \"a\"\n", 1, "router", "[[name]]"},
	{"sam", goodRouter + "addres = \"x\"\n", 4, "router.addres", `did you mean "address"?`},
	{"sam", goodRouter + "password = \"hunter2\"\n", 4, "router.password", `"password-file"`},
	{"sam", goodRouter + "address = \"127.0.0.1:7655\"\n", 4, "address", "leave out one"},
	{"sam", goodRouter + "[[router]]\nname = \"b\"\naddress = \"7664\"\n", 6, "router.address", "127.0.0.1:7654"},
	{"sam", goodRouter + "[[router]]\naddress = \"127.0.0.1:7664\"\n", 4, "router.name", "give the router a name"},
	{"sam", "[[router]]\nname = \"a\"\naddress = \"192.0.2.1:7654\"\n", 3, "router.address", "onelease frontend"},
	{"sam", goodRouter + "roles = [\"king\"]\n", 4, "router.roles", "want member, publisher or refuge"},
	{"sam", goodRouter + "roles = [\"refuge\"]\n", 1, "router", "add the role to one"},
	{"sam", goodRouter + "dont-publish = \"maybe\"\n", 4, "router.dont-publish", "want normal, inverted"},
	{"sam", goodRouter + "password-file = \"p\"\n", 4, "router.password-file", "give both"},
	{"sam", "listen = [\"0.0.0.0:7656\"]\n" + goodRouter, 1, "listen", "listen on 127.0.0.1"},
	{"sam", "tls-key = \"k\"\n" + goodRouter, 1, "tls-key", "give both"},
	{"sam", "auth = true\n" + goodRouter, 1, "auth", "give --users"},
	{"sam", "udp = \"0.0.0.0:7655\"\n" + goodRouter, 1, "udp", "must be on the loopback"},
	{"sam", "max-streams = -1\n" + goodRouter, 1, "max-streams", "1 or more"},
	{"sam", "", 0, "router", "[[router]]"},
	{"sam", "[[router]]\nname = \"Router-A\"\naddress = \"127.0.0.1:7654\"\n", 2, "router.name", "a-z"},
	{"sam", "dir = \"d\"\n[[frontend]]\nname = \"Router-A\"\naddress = \"10.0.0.5:7671\"\n", 3, "frontend.name", "a-z"},
	{"backend", "keys = \"k\"\nname = \"Backend-1\"\n" + goodFrontend + goodService, 2, "name", "a-z"},
	{"frontend", "dir = \"d\"\nguests = \"10.0.0.5:1\"\nguests-of = [\"Sam-1\"]\n", 3, "guests-of", "a-z"},
	{"backend", "drain_limit = \"5m\"\n", 1, "drain_limit", `did you mean "drain-limit"?`},
	{"backend", "drain-limit = 300\n", 1, "drain-limit", "such as 30s, 5m"},
	{"backend", "drain-limit = \"5 minutes\"\n", 1, "drain-limit", "such as 30s, 5m"},
	{"backend", "drain-limit = 5m\n", 1, "drain-limit", `write "..."`},
	{"backend", "keys = \"" + strings.Repeat("A", 1200) + "\"\n" + goodFrontend + goodService, 1, "keys", "want the path of a file"},
	{"backend", "passphrase = \"hunter2\"\n", 1, "passphrase", "only its owner may read"},
	{"backend", "keys = \"k\"\n" + goodBackend, 2, "dir", "either --dir"},
	{"backend", "name = \"x\"\n" + goodBackend, 1, "name", "certificate"},
	{"backend", "weight = 70000\n" + goodBackend, 1, "weight", "1 to 65535"},
	{"backend", "dir = \"d\"\n" + goodFrontend, 0, "service", "[[service]]"},
	{"backend", goodBackend + goodService, 7, "service.name", "another name"},
	{"backend", goodBackend + "path = \"x\"\n", 5, "service", "one of path, command and builtin"},
	{"backend", "dir = \"d\"\n" + goodFrontend + "[[service]]\nbuiltin = \"eco\"\n", 6, "service.builtin", "echo, proxy, sam, site"},
	{"backend", goodBackend + "settings = { prot = 7 }\n", 7, "service.settings.prot", `did you mean "port"?`},
	{"backend", goodBackend + "[service.settings]\nport = \"7\"\n", 8, "service.settings.port", "0 to 65535"},
	{"backend", goodBackend + "settings-file = \"nowhere.toml\"\n", 7, "service.settings-file", "nowhere.toml"},
	{"backend", "keys = \"k\"\n[[frontend]]\nname = \"a\"\naddress = \"192.0.2.1:1\"\n" + goodService, 4, "frontend.address", "join a cluster"},
	{"frontend", "router = \"127.0.0.1:7654\"\n", 0, "dir", "onelease cluster join"},
	{"frontend", "dir = \"d\"\nrouter = \"192.0.2.1:7654\"\n", 2, "router", "on the router's machine"},
	{"frontend", "dir = \"d\"\nrouter-user = \"u\"\n", 2, "router-user", "give both"},
	{"frontend", "dir = \"d\"\nrouter-password = \"hunter2\"\n", 2, "router-password", `"router-password-file"`},
	{"frontend", "dir = \"d\"\ndont-publish = \"no\"\n", 2, "dont-publish", "want normal, inverted or auto"},
	{"frontend", "dir = \"d\"\nmember = 1\n", 2, "member", "true or false"},
	{"frontend", "dir = \"d\"\nrefuge = true\nmember = true\n", 2, "refuge", "a router of its own"},
	{"frontend", "dir = \"d\"\nguests-of = [\"x\"]\n", 2, "guests-of", "give its host:port"},
	{"frontend", "dir = \"d\"\nguests = \"10.0.0.5:1\"\nguests-max = 0\n", 3, "guests-max", "want 1 or more"},
	{"frontend", "dir = \"d\"\nadmin = \"0.0.0.0:7680\"\n", 2, "admin", "or listen on 127.0.0.1"},
	{"sam", "admin-token-file = 3\n", 1, "admin-token-file", "a string in quotes"},
	{"backend", "dir = \"d\"\n\nadmin = \"7680\"\n" + goodFrontend + goodService, 3, "admin", "unix:PATH"},
	{"balancer", "dir = \"d\"\nadmin-token = \"hunter2\"\n", 2, "admin-token", `"admin-token-file"`},
	{"balancer", "dir = \"d\"\npreset = \"man\"\n", 2, "preset", "want lan or wan"},
	{"balancer", "dir = \"d\"\nmax-format = 4\n", 2, "max-format", "unknown"},
	{"balancer", "dir = \"d\"\nlisten = \"7660\"\n", 2, "listen", "want host:port"},
	{"balancer", "dir = \"d\"\nidentity-file = \"i\"\npassphrase-file = \"p\"\n", 2, "identity-file", "give one of them"},
	{"up", goodRouter + goodService, 0, "dir", "which is created"},
	{"up", "dir = \"d\"\n" + goodRouter, 0, "service", "[[service]]"},
	{"up", "dir = \"d\"\n" + goodService, 0, "router", "[[router]]"},
	{"up", "dir = \"d\"\nhops = 9\n" + goodRouter + goodService, 2, "hops", "1 to 7"},
	{"up", "dir = \"d\"\ntunels = 3\n" + goodRouter + goodService, 2, "tunels", `did you mean "tunnels"?`},
	{"up", "dir = \"d\"\n" + goodRouter + "roles = [\"member\"]\n" + goodService, 2, "router", "small, dedicated router"},
	{"up", "dir = \"d\"\n" + goodRouter + goodRouter + goodService, 6, "router.name", "another name"},
	{"up", "dir = \"d\"\n" + goodRouter + "roles = [\"refuge\", \"member\"]\n" + goodService, 5, "router.roles", "a router of its own"},
	{"up", "dir = \"d\"\n" + goodRouter + goodService + "settings = { prot = 7 }\n", 7, "service.settings.prot", `did you mean "port"?`},
	{"up", "dir = \"d\"\n" + goodRouter + goodSite + goodSite, 10, "site.name", "another name"},
	{"up", "dir = \"d\"\n" + goodRouter + "[[site]]\nname = \"..\"\n", 6, "site.name", "a dot"},
	{"up", "dir = \"d\"\n" + goodRouter + "[[site]]\nname = \"s\"\n", 5, "site", "[[site.service]]"},
	{"up", "dir = \"d\"\nkeys = \"k\"\n" + goodRouter + goodSite, 2, "keys", "into a [[site]]"},
	{"up", "dir = \"d\"\n" + goodRouter + goodSite + "settings = { prot = 7 }\n", 9, "site.service.settings.prot", `did you mean "port"?`},
	{"up", "dir = \"d\"\n" + goodRouter + strings.Replace(goodSite, "[[site.", "outbound-length = 8\n[[site.", 1), 7, "site.outbound-length", "1 to 7"},
	{"up", "dir = \"d\"\n" + goodRouter + strings.Replace(goodSite, "[[site.", "max-sessions = 8\n[[site.", 1), 7, "site.max-sessions", "Onelease routers"},
	{"up", "dir = \"d\"\nkey = \"site.dat\"\n" + goodRouter + goodService, 2, "key", `did you mean "keys"?`},
	{"balancer", "dir = \"d\"\npassphrase = \"hunter2\"\n", 2, "passphrase", `"passphrase-file"`},
}

// TestBrokenFiles checks that each error names the line and the key, suggests a fix, and reveals no
// secret.
func TestBrokenFiles(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	for _, test := range brokenFiles {
		testkit.WriteFile(t, path, test.text, 0o644)
		got, err := checkFile(path, test.role)
		if err != nil || got.OK || len(got.Problems) == 0 {
			t.Errorf("%s, %q: checkFile = %+v, %v; want problems", test.role, test.text, got, err)
			continue
		}
		p := got.Problems[0]
		line := fmt.Sprintf("line %d", test.line)
		if p.Line != test.line || p.Key != test.key || (test.line > 0 && !strings.HasPrefix(p.Error, line)) {
			t.Errorf("%s, %q: line %d, key %q, want %d and %q: %s", test.role, test.text, p.Line, p.Key, test.line, test.key, p.Error)
		}
		last := test.key[strings.LastIndexByte(test.key, '.')+1:]
		if !strings.Contains(p.Error, last) || !strings.Contains(p.Error, test.hint) {
			t.Errorf("%s, %q: error %q, want it to contain %q and %q", test.role, test.text, p.Error, last, test.hint)
		}
		if strings.Contains(p.Error, "hunter2") || strings.Contains(p.Error, "AAAA") {
			t.Errorf("%s, %q: error %q reveals a secret", test.role, test.text, p.Error)
		}
	}
}

// TestConfigCheck checks the output and exit code of config check.
func TestConfigCheck(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	good, bad := filepath.Join(dir, "sam.toml"), filepath.Join(dir, "backend-2.toml")
	testkit.WriteFile(t, good, goodRouter, 0o644)
	other := filepath.Join(dir, "x.toml")
	testkit.WriteFile(t, other, goodRouter, 0o644)
	testkit.WriteFile(t, bad, "drain_limit = \"5m\"\nweigth = 1\n", 0o644)
	if r := try(t, "", "config", "check", good); r.code != 0 || !strings.Contains(r.stdout, "sam.toml: ok, for onelease sam") {
		t.Errorf("config check of a valid file = %+v, want ok", r)
	}
	r := try(t, "", "config", "check", good, bad)
	if r.code != exitUsage || !strings.Contains(r.stdout, bad+`: line 2: unknown key "weigth": did you mean "weight"?`) || !strings.Contains(r.stderr, "1 file of 2") {
		t.Errorf("config check of an invalid file = %+v, want a usage error for line 2", r)
	}
	r = try(t, "", "config", "check", "--json", good, bad)
	files := decode[configView](t, r.stdout)
	want := []problemView{
		{1, "drain_limit", `line 1: unknown key "drain_limit": did you mean "drain-limit"?`},
		{2, "weigth", `line 2: unknown key "weigth": did you mean "weight"?`},
	}
	if r.code != exitUsage || len(files) != 2 || !files[0].OK || files[1].Role != "backend" || !reflect.DeepEqual(files[1].Problems, want) {
		t.Errorf("config check --json = %+v, want a usage error with problems %+v", r, want)
	}
	for args, words := range map[string][]string{
		"check":                           {"no file given"},
		"check " + other:                  {"does not begin with a role", "--role"},
		"check " + dir + "/none.toml":     {"none.toml", "no such file"},
		"check --role king " + good:       {`no role "king"`, "balancer, frontend, backend, sam, up"},
		"example":                         {"no role given"},
		"example king":                    {`no role "king"`},
		"check " + dir + "/sam-none.toml": {"no such file"},
	} {
		r := try(t, "", append([]string{"config"}, strings.Fields(args)...)...)
		for _, w := range words {
			if r.code != exitUsage || !strings.Contains(r.stderr+r.stdout, w) {
				t.Errorf("config %s = %+v, want a usage error containing %q", args, r, w)
			}
		}
	}
}

// TestExamples checks that each role's example is valid on a machine with an i2pd, and still decodes
// with all its keys uncommented.
func TestExamples(t *testing.T) {
	withEdge := strings.NewReplacer(`"/var/lib/i2pd"`, strconv.Quote(idleEdge(t, "XR")))
	for _, r := range roles {
		path := filepath.Join(t.TempDir(), "file")
		testkit.WriteFile(t, path, withEdge.Replace(r.example()), 0o644)
		if got, err := checkFile(path, r.name); err != nil || !got.OK {
			t.Errorf("%s: checkFile = %+v, %v; want OK", r.name, got, err)
		}
		if err := tomlconf.Decode([]byte(uncomment(r.example())), r.empty()); err != nil {
			t.Errorf("%s with all keys: %v in\n%s", r.name, err, uncomment(r.example()))
		}
		if again := r.example(); strings.Contains(again, "hunter") || strings.Count(again, "\n") < 20 {
			t.Errorf("example of %s is shorter than 20 lines or contains a password:\n%s", r.name, again)
		}
	}
}

// uncomment removes the # from commented-out keys.
func uncomment(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, "#") && !strings.HasPrefix(line, "# ") {
			line = line[1:]
		}
		b.WriteString(line)
	}
	return b.String()
}

// TestKeysAreDescribed checks that each key has the tags needed to generate the example, the
// reference and its flag, and that the flag exists.
func TestKeysAreDescribed(t *testing.T) {
	commands := root()
	for _, r := range roles {
		cmd, _, err := commands.Find([]string{r.name})
		if err != nil {
			t.Fatal(err)
		}
		for _, k := range tomlkeys.Keys(r.empty()) {
			checkDescribed(t, r.name, k)
			flag := cmd.Flags().Lookup(k.Flag)
			if k.Flag != "-" && (flag == nil || (k.Table == nil && !strings.Contains(flag.Usage, strings.Trim(strings.Fields(k.Comment)[0], ",")))) {
				t.Errorf("%s: no flag for the key %s", r.name, k.Name)
			}
			for _, inner := range k.Table {
				checkDescribed(t, r.name+"."+k.Name, inner)
			}
		}
	}
}

func checkDescribed(t *testing.T, prefix string, k tomlkeys.Key) {
	t.Helper()
	if k.Comment == "" || (k.Table == nil && k.Default == "" && k.Example == "") {
		t.Errorf("%s: the key %s has no comment, or neither a default nor an example", prefix, k.Name)
	}
	if k.Value != "" && k.Value != "duration" && !strings.Contains(k.Comment, k.Value) {
		t.Errorf("%s: comment of %s does not contain %q: %s", prefix, k.Name, k.Value, k.Comment)
	}
}

// TestDefaultsOfFiles checks that the default tags match the defaults in the code.
func TestDefaultsOfFiles(t *testing.T) {
	for _, newFile := range []func() any{func() any { return frontendprocess.Default() }, func() any { return balancerprocess.Default() }} {
		defaults := newFile()
		for _, k := range tomlkeys.Keys(defaults) {
			if k.Default == "" {
				if !tomlkeys.Field(reflect.ValueOf(defaults).Elem(), k.Name).IsZero() {
					t.Errorf("%T: %s has a default value but no default tag", defaults, k.Name)
				}
				continue
			}
			decoded := newFile()
			if err := tomlconf.Decode([]byte(k.Name+" = "+k.Default), decoded); err != nil || !reflect.DeepEqual(defaults, decoded) {
				t.Errorf("%T: %s = %s is not the default: %+v, %v", defaults, k.Name, k.Default, decoded, err)
			}
		}
	}
}

// TestFlagsOnTop checks that flags override the file, and that an error names a line only if the
// value came from the file.
func TestFlagsOnTop(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "frontend.toml")
	testkit.WriteFile(t, file, "dir = \"nowhere\"\ndont-publish = \"maybe\"\n", 0o644)
	fails(t, exitUsage, []string{file + ": line 2:", `--dont-publish "maybe"`}, "", "frontend", "--config", file)
	fails(t, exitUsage, []string{filepath.Join(filepath.Dir(file), "nowhere"), "not the directory of a node"}, "", "frontend", "--config", file, "--dont-publish", "auto")
	r := try(t, "", "frontend", "--config", file, "--dont-publish", "perhaps")
	if r.code != exitUsage || testkit.Mentions(r.stderr, "line") || !strings.Contains(r.stderr, "perhaps") {
		t.Errorf("frontend = %+v, want a usage error that names the flag's value and no line", r)
	}
	fails(t, exitUsage, []string{"line 1", `did you mean "dir"`}, "", "balancer", "--config", secretFile(t, "dirr = \"x\"\n"))
}

// TestChangedKeys checks that a reload names the changed keys that require a restart.
func TestChangedKeys(t *testing.T) {
	type table struct {
		Name string `toml:"name"`
		Free string `toml:"free" reload:"yes"`
	}
	type file struct {
		Weight int              `toml:"weight"`
		Limit  backend.Duration `toml:"limit"`
		Cert   string           `toml:"cert" reload:"yes"`
		Tables []table          `toml:"table"`
	}
	old := file{1, 2, "a", []table{{"x", "y"}}}
	for _, test := range []struct {
		updated file
		want    string
	}{
		{old, ""},
		{file{1, 2, "b", []table{{"x", "z"}}}, ""},
		{file{2, 3, "a", []table{{"x", "y"}}}, "weight, limit"},
		{file{1, 2, "a", []table{{"q", "y"}}}, "table.name"},
		{file{1, 2, "a", nil}, "table"},
	} {
		c := configFile{keyFlags: keyFlags{keys: tomlkeys.Keys(old)}, path: "f"}
		got := fmt.Sprint(c.changed(&old, &test.updated))
		if (test.want == "" && got != "<nil>") || !strings.Contains(got, test.want) || (test.want != "" && !strings.Contains(got, "restart")) {
			t.Errorf("changed(%+v) = %s, want %q", test.updated, got, test.want)
		}
	}
}
