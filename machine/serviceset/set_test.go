package serviceset

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/test/testkit"
)

// TestChanged checks that two services that run the same plugin each detect changes to their own
// settings and to the program.
func TestChanged(t *testing.T) {
	dir, program := t.TempDir(), filepath.Join(t.TempDir(), "program")
	testkit.WriteFile(t, program, "#!/bin/sh\n", 0o755)
	file := testkit.WriteFile(t, filepath.Join(dir, "site.toml"), "port = 80\n", 0o600)
	own := filepath.Join(dir, "own.toml")
	testkit.WriteFile(t, own, "port = 8080\n", 0o600)
	var units []*unit
	for _, s := range []Service{
		{Name: "one", Path: program, SettingsFile: file, Settings: tomlconf.Table{"limit": int64(3)}},
		{Name: "two", Path: program, SettingsFile: own},
	} {
		u, err := new(Set).prepareUnit(s, dir, true)
		if err != nil {
			t.Fatal(err)
		}
		units = append(units, u)
	}
	check := func(what string, want ...bool) {
		t.Helper()
		for i, u := range units {
			if got, err := u.changed(&u.Service); got != want[i] || err != nil {
				t.Errorf("after changing %s: service %s: changed = %v, %v; want %v", what, u.Name, got, err, want[i])
			}
		}
	}
	check("nothing", false, false)
	testkit.WriteFile(t, file, "port = 81\n", 0o600)
	check("the first settings file", true, false)
	testkit.WriteFile(t, file, "port = 80\n", 0o600)
	testkit.WriteFile(t, own, "port = 8081\n", 0o600)
	check("the second settings file", false, true)
	testkit.WriteFile(t, own, "port = 8080\n", 0o600)
	for _, keys := range []ProcessKeys{{MemoryMiB: 64}, {OpenFiles: 64}, {Processes: 64}, {Streams: 64}, {NoTLS: true}} {
		units[0].ProcessKeys = keys
		check(keys.Given()[0].Key, true, false)
	}
	units[0].ProcessKeys = ProcessKeys{}
	testkit.WriteFile(t, program, "#!/bin/sh\n# new\n", 0o755)
	check("the program", true, true)
}

// TestEdit checks that inline settings override those in the file, and that the file's text is
// unchanged without them.
func TestEdit(t *testing.T) {
	s := Service{Name: "site"}
	if got, err := s.mergeSettings("# mine\nport = 1\n"); got != "# mine\nport = 1\n" || err != nil {
		t.Errorf("mergeSettings without overrides = %q, %v; want the text unchanged", got, err)
	}
	s.Settings = tomlconf.Table{"port": int64(2)}
	if got, err := s.mergeSettings("# mine\nport = 1\nroot = '/srv'\n"); !strings.Contains(got, "port = 2") || !strings.Contains(got, "root = '/srv'") || err != nil {
		t.Errorf("mergeSettings = %q, %v; want port overridden and root kept", got, err)
	}
	if _, err := s.mergeSettings("port = "); err == nil || !strings.Contains(err.Error(), "service site: line 1") {
		t.Errorf("mergeSettings of invalid TOML: error = %v, want the service and line", err)
	}
}
