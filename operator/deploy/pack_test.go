package deploy

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/machine/upprocess"
	"github.com/onelease/onelease/test/testkit"
)

const static = "[[service]]\nbuiltin = 'site'\n"

func TestPackRefuses(t *testing.T) {
	for definition, want := range map[string]string{
		"":                                 "nothing to serve",
		"hopps = 3\n" + static:             `did you mean "hops"`,
		"dir = 'a'\nname = 'b'\n" + static: "dir, name: each machine",
		"[[site]]\nname = 'a'":             "has no service",
		"share = ['b']\n" + static:         `no site is named "b"`,
		"local = ['/srv']\n" + static:      "no setting names",

		static + "settings = { root = 'gone' }": "no such file",
		static + "settings = { root = '.' }":    "only files that are never served",
		"[[service]]\npath = 'sites.toml'":      "cannot be executed",
	} {
		_, err := Machine{}.Pack(t.Context(), testkit.TempFile(t, "sites.toml", definition, 0o644))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Pack(%q) returned %v, want an error with %q", definition, err, want)
		}
	}
}

func TestPackWithoutSourcesKeepsTheRevision(t *testing.T) {
	const definition = "local = ['/srv/mirror']\n" + static + "settings-file = 'web.toml'\n" + static + "name = 'mirror'\nsettings = { root = '/srv/mirror' }"
	path := testkit.TempFile(t, "sites.toml", definition, 0o644)
	dir := filepath.Dir(path)
	testkit.Check(t, os.Mkdir(filepath.Join(dir, "public"), 0o755))
	testkit.WriteFile(t, filepath.Join(dir, "public", "index.html"), "home", 0o644)
	testkit.WriteFile(t, filepath.Join(dir, "web.toml"), "root = 'public'", 0o644)

	var m Machine
	first := testkit.Must(m.Pack(t.Context(), path))
	if len(first.Parts) != 3 || first.Parts[1].Digest.IsZero() || first.Parts[2].Kind != revision.Local {
		t.Fatalf("parts = %+v, want the settings, their directory and a local one", first.Parts)
	}

	m.Manifest = &first.Manifest
	second := testkit.Must(m.Pack(t.Context(), testkit.TempFile(t, "sites.toml", definition, 0o644)))
	if !second.ServesAs(&first.Manifest) || len(second.Notes) != 2 {
		t.Errorf("without the sources: %+v, with notes %q; want %+v and two notes", second.Manifest, second.Notes, first.Manifest)
	}
}

func FuzzDefinition(f *testing.F) {
	f.Add("dir = 'a'\n" + static + "[[site]]\nname = 'b'\nweight = 2\nservice = [{ builtin = 'echo' }]")
	f.Fuzz(func(t *testing.T, ownFile string) {
		_, _ = upprocess.ParseDefinition(ownFile)
		text, _, _ := upprocess.DefinitionOf(ownFile)
		if _, omitted, _ := upprocess.DefinitionOf(text); len(omitted) > 0 {
			t.Errorf("the definition %q still has the keys %q", text, omitted)
		}
	})
}
