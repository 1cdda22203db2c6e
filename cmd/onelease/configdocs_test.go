package main

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/lib/tomlconf"
)

var updateConfigDocs = flag.Bool("update-config", false, "write the generated tables of docs/configuration.md")

const configDocs = "../../docs/configuration.md"

// configBlock is the generated part of the page.
var configBlock = regexp.MustCompile(`(?s)(<!-- generated: keys; see make generate -->\n).*?(<!-- end -->)`)

// TestConfigDocs compares the reference with the roles' keys; -update-config rewrites it.
func TestConfigDocs(t *testing.T) {
	old, err := os.ReadFile(configDocs)
	if err != nil {
		t.Fatal(err)
	}
	if !configBlock.Match(old) {
		t.Fatalf("%s has no block for the tables", configDocs)
	}
	generated := configBlock.ReplaceAllFunc(old, func(b []byte) []byte {
		parts := configBlock.FindSubmatch(b)
		return fmt.Appendf(nil, "%s%s\n%s", parts[1], docsTables(t), parts[2])
	})
	switch {
	case bytes.Equal(old, generated):
	case !*updateConfigDocs:
		t.Error("docs/configuration.md is out of date: run make generate")
	default:
		if err := os.WriteFile(configDocs, generated, 0o644); err != nil {
			t.Error(err)
		}
	}
}

// docsTables lists each key once, in a table headed by the roles that have it. The tables for
// single roles come first, then the shared tables.
func docsTables(t *testing.T) string {
	t.Helper()
	var rows []string
	roles := map[string][]string{} // by row
	for _, name := range roleNames() {
		r, err := roleByName(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, row := range docsRows("", tomlconf.Keys(r.empty()), nil) {
			if roles[row] == nil {
				rows = append(rows, row)
			}
			roles[row] = append(roles[row], name)
		}
	}
	var titles []string
	tables := map[string]string{}
	shared := map[string][]string{} // links to the tables that a role shares
	for _, row := range rows {
		title := strings.Join(roles[row], ", ")
		if tables[title] == "" {
			titles = append(titles, title)
			if len(roles[row]) > 1 {
				for _, role := range roles[row] {
					shared[role] = append(shared[role], fmt.Sprintf("[%s](#%s)", strings.ReplaceAll(title, ", ", "/"), strings.ReplaceAll(title, ", ", "-")))
				}
			}
		}
		tables[title] += row
	}
	slices.SortStableFunc(titles, func(a, b string) int { return cmp.Compare(strings.Count(a, ","), strings.Count(b, ",")) })
	var b strings.Builder
	for _, title := range titles {
		fmt.Fprintf(&b, "\n### %s\n\n| key | type | meaning |\n|---|---|---|\n%s", title, tables[title])
		if links := shared[title]; len(links) > 0 {
			fmt.Fprintf(&b, "\nShared keys: %s.\n", strings.Join(links, ", "))
		}
	}
	return b.String()
}

// docsRows returns a row for each key, including those of nested tables. A nested key that repeats
// a top-level key gets no row, and is only named in its table's row.
func docsRows(prefix string, keys, top []tomlconf.Key) (rows []string) {
	if prefix == "" {
		top = keys
	}
	for _, k := range keys {
		var inner []tomlconf.Key
		var repeated []string
		for _, in := range k.Table {
			if slices.ContainsFunc(top, func(t tomlconf.Key) bool {
				return t.Name == in.Name && t.Comment == in.Comment && t.Default == in.Default
			}) {
				repeated = append(repeated, "`"+in.Name+"`")
			} else {
				inner = append(inner, in)
			}
		}
		name, meaning := prefix+k.Name, k.Comment
		if k.Table != nil {
			name = "[[" + name + "]]"
		}
		if len(repeated) > 0 {
			meaning += "; also takes " + strings.Join(repeated, ", ")
		}
		if k.Default != "" && k.Default != "false" {
			meaning += "; default `" + k.Default + "`"
		}
		if k.Reload {
			meaning += "; reloadable"
		}
		switch {
		case prefix != "" || k.Flag == k.Name || (k.Flag == "-" && k.Table != nil):
		case k.Flag == "-":
			meaning += "; file only"
		default:
			meaning += "; flag `--" + k.Flag + "`"
		}
		rows = append(rows, fmt.Sprintf("| `%s` | %s | %s |\n", name, docsType(&k), meaning))
		rows = append(rows, docsRows(prefix+k.Name+".", inner, top)...)
	}
	return rows
}

func docsType(k *tomlconf.Key) string {
	switch kind := k.Kind(); {
	case kind == "true or false":
		return "boolean"
	case kind == "list":
		return strings.TrimSpace(k.Value + " list")
	default:
		return cmp.Or(k.Value, kind)
	}
}
