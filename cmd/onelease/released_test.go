package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

// TestReleasedFiles checks that the configuration files of released versions are still accepted.
func TestReleasedFiles(t *testing.T) {
	switches.SkipUnlessConfines(t)
	t.Parallel()
	for _, release := range releases.All() {
		dir := goldenfiles.Unpack(t, release.String()+"/config")
		if release == "0.2" { // its router.toml names ../network
			dir = filepath.Join(goldenfiles.Unpack(t, "0.2"), "config")
		}
		files, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		if release == "0.1" {
			replaceCatalogPlugin(t, filepath.Join(dir, "backend.toml"))
		}
		for _, file := range files {
			path := filepath.Join(dir, file.Name())
			name, allKeys := strings.CutPrefix(file.Name(), "all-")
			r, err := roleOf(name)
			if err != nil {
				t.Fatal(err)
			}
			if allKeys { // the keys conflict with each other, so only decode the file
				removeMaxFormat(t, path)
				if _, err := tomlconf.ReadFile(path, r.empty()); err != nil {
					t.Errorf("%s: %v", path, err)
				}
			} else if checked, err := checkFile(path, ""); err != nil || !checked.OK {
				t.Errorf("checkFile(%s) = %+v, %v; want OK", path, checked, err)
			}
		}
	}
}

// removeMaxFormat takes the upgrade step for a file that has that key.
func removeMaxFormat(t *testing.T, path string) {
	line := regexp.MustCompile(`(?m)^max-format *=.*$`)
	testkit.WriteFile(t, path, line.ReplaceAllString(string(testkit.Must(os.ReadFile(path))), ""), 0o644)
}

// replaceCatalogPlugin takes the upgrade step for a file that names the golden catalog's plugin.
func replaceCatalogPlugin(t *testing.T, path string) {
	testkit.Check(t, os.Rename(goldenfiles.Unpack(t, "0.1/plugins"), filepath.Join(filepath.Dir(path), "plugins")))
	refusal := try(t, "", "config", "check", path).stdout
	testkit.WriteFile(t, path, paste(t, string(testkit.Must(os.ReadFile(path))), refusal), 0o644)
}
