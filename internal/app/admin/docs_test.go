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

const page = "../../../docs/metrics.md"

// block is the generated part of the page.
var block = regexp.MustCompile(`(?s)(<!-- generated: metrics; see make generate -->\n).*?(<!-- end -->)`)

// TestDocs compares the page with Groups; -update rewrites it.
func TestDocs(t *testing.T) {
	old, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	if !block.Match(old) {
		t.Fatalf("%s has no block for the tables", page)
	}
	made := block.ReplaceAllFunc(old, func(b []byte) []byte {
		parts := block.FindSubmatch(b)
		return fmt.Appendf(nil, "%s%s\n%s", parts[1], docsTables(), parts[2])
	})
	switch {
	case bytes.Equal(old, made):
	case !*update:
		t.Errorf("%s is out of date: run make generate", page)
	default:
		if err := os.WriteFile(page, made, 0o644); err != nil {
			t.Error(err)
		}
	}
}

// docsTables lists each role's metrics. Those of RoleUp that other roles have too are left out.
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

// named are what looks like one of our metrics.
var named = regexp.MustCompile(`onelease_[a-z0-9_]+`)

// Rules and the dashboard ask for metrics that there are.
func TestExamples(t *testing.T) {
	for _, path := range []string{"../../../docs/alerts.yml", "../../../docs/grafana.json"} {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		names := named.FindAllString(string(text), -1)
		if len(names) < 10 {
			t.Errorf("%s names %d metrics only", path, len(names))
		}
		for _, name := range names {
			if !known(name) {
				t.Errorf("%s asks for %s, and there is no such metric", path, name)
			}
		}
		if strings.HasSuffix(path, ".json") && !json.Valid(text) {
			t.Errorf("%s is no JSON", path)
		}
	}
}

// known reports whether a role has a metric of the name.
func known(name string) bool {
	for f := range descriptions {
		if f.name == name {
			return true
		}
	}
	return false
}

// The table keeps to Prometheus' rules for names, and names nothing twice.
func TestTable(t *testing.T) {
	seen := map[string]bool{}
	for _, g := range Groups {
		if g.Role == RoleUp {
			continue // made of the others
		}
		for _, m := range g.Metrics {
			switch {
			case seen[m.Name]:
				t.Errorf("%s is there twice", m.Name)
			case !named.MatchString(m.Name):
				t.Errorf("%s is no name", m.Name)
			case m.Counter != strings.HasSuffix(m.Name, "_total"):
				t.Errorf("%s: the name of a counter ends in _total, and no other's does", m.Name)
			case !strings.HasSuffix(m.Help, ".") || strings.Contains(m.Help, "|"):
				t.Errorf("%s: help %q is no sentence, or breaks the page's table", m.Name, m.Help)
			}
			seen[m.Name] = true
		}
	}
}
