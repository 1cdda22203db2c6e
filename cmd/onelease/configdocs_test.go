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

	"github.com/spf13/pflag"

	"github.com/onelease/onelease/internal/tomlkeys"
	"github.com/onelease/onelease/test/testkit"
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

// docsTables returns a table for each role, and a last one for the keys that all roles share.
func docsTables(t *testing.T) string {
	t.Helper()
	rows := map[string][]string{} // by role
	uses := map[string]int{}      // by row
	for _, name := range roleNames() {
		r := testkit.Must(roleByName(name))
		cmd, _, err := root().Find([]string{name})
		if err != nil {
			t.Fatal(err)
		}
		rows[name] = docsRows("", tomlkeys.Keys(r.empty()), nil, cmd.Flags())
		for _, row := range rows[name] {
			uses[row]++
		}
	}
	const header = "\n### %s\n\n| key | type | meaning |\n|---|---|---|\n"
	var b strings.Builder
	var shared []string
	for _, name := range docsOrder() {
		fmt.Fprintf(&b, header, name)
		for _, row := range rows[name] {
			if uses[row] < len(rows) {
				b.WriteString(row)
			} else if !slices.Contains(shared, row) {
				shared = append(shared, row)
			}
		}
	}
	fmt.Fprintf(&b, header+"%s", "All roles", strings.Join(shared, ""))
	return b.String()
}

// docsOrder returns the roles' names, with the recommended one first.
func docsOrder() []string {
	const recommended = "up"
	others := slices.DeleteFunc(roleNames(), func(name string) bool { return name == recommended })
	return append([]string{recommended}, others...)
}

// docsRows returns a row for each key, including those of nested tables. A nested key that repeats
// a top-level key gets no row, and is only named in its table's row.
func docsRows(prefix string, keys, top []tomlkeys.Key, flags *pflag.FlagSet) (rows []string) {
	if prefix == "" {
		top = keys
	}
	for _, k := range keys {
		var inner []tomlkeys.Key
		var repeated []string
		for _, in := range k.Table {
			if slices.ContainsFunc(top, func(t tomlkeys.Key) bool {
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
		case k.Flag == "-" && flags.Lookup(k.Name) != nil: // the command adds the flag itself
		case k.Flag == "-":
			meaning += "; file only"
		default:
			meaning += "; flag `--" + k.Flag + "`"
		}
		rows = append(rows, fmt.Sprintf("| `%s` | %s | %s |\n", name, docsType(&k), meaning))
		rows = append(rows, docsRows(prefix+k.Name+".", inner, top, flags)...)
	}
	return rows
}

func docsType(k *tomlkeys.Key) string {
	switch kind := k.Kind(); {
	case kind == "true or false":
		return "boolean"
	case kind == "list":
		return strings.TrimSpace(k.Value + " list")
	default:
		return cmp.Or(k.Value, kind)
	}
}
