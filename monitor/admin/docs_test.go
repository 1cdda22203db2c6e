package admin

import (
	"bytes"
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "write the generated tables of docs/metrics.md")

const page = "../../docs/metrics.md"

// TestDocs compares the page with Groups and checkGroups; -update rewrites it.
func TestDocs(t *testing.T) {
	old, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	generated := replaceBlock(t, old, "metrics", docsTables())
	generated = replaceBlock(t, generated, "checks", checkTables())
	switch {
	case bytes.Equal(old, generated):
	case !*update:
		t.Errorf("%s is out of date: run make generate", page)
	default:
		if err := os.WriteFile(page, generated, 0o644); err != nil {
			t.Error(err)
		}
	}
}

// replaceBlock replaces the content of a generated part of the page.
func replaceBlock(t *testing.T, text []byte, name, content string) []byte {
	t.Helper()
	block := regexp.MustCompile(`(?s)<!-- generated: ` + name + `; see make generate -->\n(.*?)<!-- end -->`)
	at := block.FindSubmatchIndex(text)
	if at == nil {
		t.Fatalf("%s has no block for the %s", page, name)
	}
	return fmt.Appendf(nil, "%s%s\n%s", text[:at[2]], content, text[at[3]:])
}

// checkTables returns a Markdown table of each group of checks.
func checkTables() string {
	var b strings.Builder
	for _, group := range checkGroups {
		fmt.Fprintf(&b, "\n### %s\n\n| check | fails when |\n|---|---|\n", group.title)
		for _, k := range group.kinds {
			sentences := append([]string{cmp.Or(k.clause, "never") + "."}, k.notes...)
			fmt.Fprintf(&b, "| `%s` | %s |\n", k.name, strings.Join(sentences, " "))
		}
	}
	return b.String()
}

// docsTables returns a Markdown table of each role's metrics. It omits the RoleUp metrics that
// another role also has.
func docsTables() string {
	var b strings.Builder
	elsewhere := map[string]bool{}
	for _, g := range Groups {
		for _, m := range g.Metrics {
			elsewhere[m.Name] = elsewhere[m.Name] || g.Role != RoleUp
		}
	}
	for _, g := range Groups {
		title := cmp.Or(g.Role, "All roles")
		for _, m := range g.Metrics {
			if g.Role == RoleUp && elsewhere[m.Name] {
				continue
			}
			if m.Name == leaderMetrics[0].Name {
				title = "Leading balancer"
			}
			if title != "" {
				fmt.Fprintf(&b, "\n### %s\n\n| metric | meaning |\n|---|---|\n", title)
				title = ""
			}
			name := m.Name
			if len(m.Labels) > 0 {
				name += "{" + strings.Join(m.Labels, ",") + "}"
			}
			fmt.Fprintf(&b, "| `%s` | %s |\n", name, m.Help)
		}
	}
	return b.String()
}

// metricName matches the name of an Onelease metric.
var metricName = regexp.MustCompile(`onelease_[a-z0-9_]+`)

// TestExamples checks that the alert rules and the dashboard use only existing metrics.
func TestExamples(t *testing.T) {
	for _, path := range []string{"../../docs/alerts.yml", "../../docs/grafana.json"} {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		names := metricName.FindAllString(string(text), -1)
		if len(names) < 10 {
			t.Errorf("%s uses %d metrics, want at least 10", path, len(names))
		}
		for _, name := range names {
			if !known(name) {
				t.Errorf("%s uses unknown metric %s", path, name)
			}
		}
		if strings.HasSuffix(path, ".json") && !json.Valid(text) {
			t.Errorf("%s is not valid JSON", path)
		}
	}
}

// known reports whether any role exports a metric with that name.
func known(name string) bool {
	for f := range families {
		if f.name == name {
			return true
		}
	}
	return false
}

// TestTable checks that metric names are unique and follow the Prometheus conventions.
func TestTable(t *testing.T) {
	seen := map[string]bool{}
	for _, g := range Groups {
		if g.Role == RoleUp {
			continue // combines the other roles' metrics
		}
		for _, m := range g.Metrics {
			switch {
			case seen[m.Name]:
				t.Errorf("%s is defined twice", m.Name)
			case !metricName.MatchString(m.Name):
				t.Errorf("%s is not a valid metric name", m.Name)
			case m.Counter != strings.HasSuffix(m.Name, "_total"):
				t.Errorf("%s: a name must end in _total if and only if the metric is a counter", m.Name)
			case !strings.HasSuffix(m.Help, ".") || strings.Contains(m.Help, "|"):
				t.Errorf("%s: help %q must end with a full stop and contain no |", m.Name, m.Help)
			}
			seen[m.Name] = true
		}
	}
}
