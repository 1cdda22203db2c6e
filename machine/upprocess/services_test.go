package upprocess

import (
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/machine/serviceset"
	"github.com/onelease/onelease/test/testkit"
)

func TestPluginDataFollowsTheDestination(t *testing.T) {
	dir := t.TempDir()
	start := func(name, address string) (data string, err error) {
		s := &Site{name: name, dir: SiteDir(dir, name), b32: address, cfg: SiteConfig{Services: []serviceset.Service{{Path: "app"}}}}
		testkit.Check(t, makeDir(s.dir))
		return filepath.Join(plugindata.ServicesDir(s.dir), "app"), s.continueServices(dir, s.Services())
	}
	testkit.WriteFile(t, testkit.Must(start("blog", "one")), "notes", 0o600)
	for _, name := range []string{"blog", "diary", "", "blog"} {
		if !userfile.Exists(testkit.Must(start(name, "one"))) {
			t.Errorf("the data is missing after a start as %q", name)
		}
	}
	if _, err := start("blog", "two"); err == nil {
		t.Error("another Destination was given the data")
	}
}

func TestTakeoverNeedsThePluginData(t *testing.T) {
	old, s := t.TempDir(), &Site{dir: t.TempDir(), cfg: SiteConfig{Services: []serviceset.Service{{Name: "app", Path: "app"}}}}
	testkit.Check(t, makeDir(filepath.Join(plugindata.ServicesDir(old), "app", "data", "db")))
	if s.checkDataCopied(old) == nil {
		t.Error("a takeover without the plugin's data was accepted")
	}
	testkit.Check(t, makeDir(filepath.Join(plugindata.ServicesDir(s.dir), "app", "data")))
	testkit.Check(t, s.checkDataCopied(old))
}
