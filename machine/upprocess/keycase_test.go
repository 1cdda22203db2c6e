package upprocess

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/machine/revision"
	"github.com/onelease/onelease/test/testkit"
)

func definitionWith(builtin, settings string) string {
	return fmt.Sprintf("service = [{ builtin = %q, settings = { %s } }]", builtin, settings)
}

func siteWith(builtin, settings string) SiteConfig {
	return testkit.Must(ParseDefinition(definitionWith(builtin, settings))).sites()[0]
}

func TestCapitalsChangeNoPlan(t *testing.T) {
	var c Config
	plain := siteWith("proxy", `target = "tcp://127.0.0.1:22"`)
	capitals := siteWith("proxy", `Target = "tcp://127.0.0.1:22"`)
	if changes := c.describeChanges(plain, capitals); len(changes) > 0 || !capitals.IsLocal() {
		t.Errorf("changes = %q and local = %v, want none and true", changes, capitals.IsLocal())
	}

	secret := siteWith("proxy", `Target = "tcp://127.0.0.1:22", Headers = ["Authorization: made-up"]`)
	if changes := c.describeChanges(plain, secret); len(changes) != 1 || strings.Contains(changes[0], "made-up") {
		t.Errorf("changes = %q, want one without the value", changes)
	}
}

func TestCapitalsAreComparedInLowerCase(t *testing.T) {
	plain := newComparison(siteWith("proxy", `target = "http://127.0.0.1:1"`))
	capitals := newComparison(siteWith("proxy", `Target = "http://127.0.0.1:2"`))
	if !maps.Equal(plain.digests, capitals.digests) {
		t.Errorf("digests = %v and %v, want them equal", plain.digests, capitals.digests)
	}
}

func TestCapitalizedRootIsShipped(t *testing.T) {
	d := testkit.Must(ParseDefinition(definitionWith("site", `Root = "public"`)))
	sites := testkit.Must(d.Locate(func(part revision.Part, _ tomlconf.Table) (string, error) { return "/shipped/" + part.Source, nil }))
	if got := testkit.Must(sites[0].Services[0].ConfiguredSettings())["root"]; got != "/shipped/public" {
		t.Errorf("root = %v, want /shipped/public", got)
	}
}

// TestRevisionWithoutCapitalizedRoot opens a revision as release 0.10 has stored it.
func TestRevisionWithoutCapitalizedRoot(t *testing.T) {
	c := Default()
	c.Dir = t.TempDir()
	open := func(key string) ([]SiteConfig, error) {
		manifest := &revision.Manifest{Definition: definitionWith("site", key+` = "/srv/www"`)}
		_, sites, err := c.readRevision(&revision.Installed{Manifest: manifest})
		return sites, err
	}

	sites, err := open("Root")
	testkit.Check(t, err)
	if got := testkit.Must(sites[0].Services[0].ConfiguredSettings())["root"]; got != "/srv/www" {
		t.Errorf("root = %v, want the machine's own /srv/www", got)
	}
	if _, err := open("root"); !errors.Is(err, revision.ErrInvalid) {
		t.Errorf("revision that lacks its root: got %v, want %v", err, revision.ErrInvalid)
	}
}
