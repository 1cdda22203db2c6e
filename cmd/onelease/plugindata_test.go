package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

// TestAddedPluginKeepsItsData renames a site whose first plugin was added by a reload, and then removes it.
func TestAddedPluginKeepsItsData(t *testing.T) {
	routers := edgeTable("a", newEdgeWorld(t).a)
	keys, root := keyFile(t), page(t, "blog")
	config := func(site, service string) string {
		const format = "[[site]]\nname = %q\nkeys = %q\n[[site.service]]\n%s\nsettings = { root = %q }\n"
		return routers + fmt.Sprintf(format, site, keys, service, root)
	}
	plugin := fmt.Sprintf("name = \"app\"\npath = %q", sitePlugin(t, "1.0"))
	m := newUpMachine(t, config("blog", `builtin = "site"`), "home")
	notesOf := func(site string) string {
		return filepath.Join(m.dir, "sites", site, "services", "app", "data", "notes")
	}

	m.run()
	m.mustReload(config("blog", plugin))
	testkit.WriteFile(t, notesOf("blog"), "saved", 0o600)
	m.process.stop()

	testkit.WriteFile(t, m.file, config("diary", plugin), 0o644)
	m.run()
	if got, err := os.ReadFile(notesOf("diary")); string(got) != "saved" {
		t.Errorf("data after the rename = %q, %v; want \"saved\"", got, err)
	}
	const warning = "no site uses the data in "
	if status := try(t, "", "status", "--dir", m.dir).stdout; strings.Contains(status, warning) {
		t.Errorf("status after the rename warns of unused data:\n%s", status)
	}
	m.process.stop()

	testkit.WriteFile(t, m.file, routers, 0o644)
	m.run()
	awaitStatus(t, m.dir, "[!] data site diary: "+warning+filepath.Dir(notesOf("diary")))
	testkit.Check(t, os.Remove(notesOf("diary")))
	if status := try(t, "", "status", "--dir", m.dir).stdout; strings.Contains(status, warning) {
		t.Errorf("status still warns after the data was removed:\n%s", status)
	}
}
