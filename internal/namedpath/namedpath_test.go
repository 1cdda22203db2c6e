package namedpath

import (
	"strings"
	"testing"
)

func TestPathsIn(t *testing.T) {
	for setting, want := range map[string]string{
		"/a/db":                       "/a/db",
		"/a/db?_journal=WAL":          "/a/db",
		"file:/a/my%20db?mode=rwc":    "/a/my db",
		"file:///a/db":                "/a/db",
		"file://localhost/a/db":       "/a/db",
		"sqlite:////a/db":             "/a/db",
		"jdbc:sqlite:/a/db":           "/a/db",
		"file::memory:":               "",
		"file:db":                     "",
		"a/db":                        "",
		"/usr/bin:/bin":               "",
		"http://example.i2p/a/db":     "",
		"postgres://localhost/sqlite": "",
	} {
		if got := strings.Join(In(map[string]any{"table": []any{1, setting}}), " "); got != want {
			t.Errorf("In(%q) = %q, want %q", setting, got, want)
		}
	}
}
