package setup

import (
	"os"
	"strings"
	"testing"

	"github.com/onelease/onelease/machine/rollout"
	"github.com/onelease/onelease/test/testkit"
)

const pluginSite = "[[site]]\nname = 'notes'\n[[site.service]]\npath = 'notes'\n"

// define writes a definition beside a program, and returns the options that start from it.
func (m *machine) define(text string) Options {
	m.write("/home/notes", "#!/bin/sh\n", 0o755)
	m.write("/home/sites.toml", text, 0o644)
	return Options{Definition: m.path("/home/sites.toml")}
}

func TestDefinitionBecomesFirstRevision(t *testing.T) {
	for _, cluster := range []string{"", "10.0.0.1:7660"} {
		onMachine(t, func(m *machine) {
			o := m.define(pluginSite)
			o.Cluster = cluster
			testkit.Check(t, m.setUp(o))

			m.wantIn(configFile, "follow-revisions = true")
			m.wantIn(tunnelsConf, blogTunnel)
			stored := testkit.Must(rollout.Stored(m.path(stateDir)))
			if stored == nil || len(stored.Parts) != 1 || !strings.Contains(stored.Definition, "notes") {
				t.Fatalf("stored revision = %+v, want the definition and its program", stored)
			}

			before := m.state()
			testkit.Check(t, m.setUp(o))
			m.wantState(before, "after a second run")

			other := m.define(strings.Replace(pluginSite, "name = 'notes'", "name = 'other'", 1))
			wantError(t, m.setUp(other), "onelease apply")
		})
	}
}

func TestBadDefinitionChangesNothing(t *testing.T) {
	for text, want := range map[string]string{
		"[[site": "--definition",
		strings.Replace(pluginSite, "path =", "plugin =", 1):    "the key path",
		strings.Replace(pluginSite, "path = '", "path = 'x", 1): "xnotes",
	} {
		onMachine(t, func(m *machine) {
			o := m.define(text)
			before := m.state()
			wantError(t, m.setUp(o), want)
			m.wantState(before, "after the refusal of "+text)
		})
	}
}

func TestFailedStartRemovesFirstRevision(t *testing.T) {
	onMachine(t, func(m *machine) {
		o := m.define(pluginSite)
		m.failing = "restart " + siteUnit
		wantError(t, m.setUp(o), "planted failure")
		if _, err := os.Stat(m.path(stateDir)); err == nil {
			t.Error("the state directory remains after a failed setup")
		}
		testkit.Check(t, m.setUp(o))
	})
}

func TestSetupDoesNotAwaitSAMProgram(t *testing.T) {
	onMachine(t, func(m *machine) {
		o := m.define("[[site]]\nname = 'chat'\n[[site.service]]\nbuiltin = 'sam'\n")
		var out strings.Builder
		plan := testkit.Must(m.Plan(t.Context(), o))
		testkit.Check(t, plan.Apply(t.Context(), &out))
		if !strings.Contains(out.String(), "once its program has connected") {
			t.Errorf("output = %q, want it to say that the site awaits its program", &out)
		}
	})
}
