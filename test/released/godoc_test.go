package released_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/internal/testkit"
)

// TestRootTypesAreDeclared checks that no type of the root package is an alias, is defined as
// another named type, or embeds one. "go doc" shows fields and methods only in the package that
// declares them.
func TestRootTypesAreDeclared(t *testing.T) {
	t.Parallel()
	count := 0
	for _, file := range testkit.Must(filepath.Glob("../../*.go")) {
		ast.Inspect(testkit.Must(parser.ParseFile(token.NewFileSet(), file, nil, 0)), func(n ast.Node) bool {
			spec, ok := n.(*ast.TypeSpec)
			if !ok || !spec.Name.IsExported() {
				return true
			}
			count++
			var members *ast.FieldList
			switch literal := spec.Type.(type) {
			case *ast.StructType:
				members = literal.Fields
			case *ast.InterfaceType:
				members = literal.Methods
			}
			if members == nil || slices.ContainsFunc(members.List, func(f *ast.Field) bool { return f.Names == nil }) {
				t.Errorf("%s: go doc does not show all fields and methods of %s", filepath.Base(file), spec.Name)
			}
			return true
		})
	}
	if count < 19 {
		t.Errorf("found %d types, want at least 19", count)
	}
}

// TestInternalTypesAreDocumented checks that DESIGN.md explains each public name that refers
// to an internal type. Programs cannot name such a type, and its documentation is not published.
func TestInternalTypesAreDocumented(t *testing.T) {
	t.Parallel()
	internal := regexp.MustCompile(`[\w/]*\binternal/[\w/]+\.\w+`)
	found := map[string]string{}
	for _, pkg := range publicPackages(t) {
		for _, name := range pkg.Scope().Names() {
			object := pkg.Scope().Lookup(name)
			if !object.Exported() {
				continue
			}
			lines := describe(object)
			if _, isType := object.(*types.TypeName); isType {
				lines = append(lines, relativePath(pkg.Path())+"."+name+": "+typeString(object.Type())) // an alias's target
			}
			for _, line := range lines {
				if name, signature, _ := strings.Cut(line, ": "); internal.MatchString(signature) {
					found[name] = internal.FindString(signature)
				}
			}
		}
	}
	documented := map[string]bool{}
	_, page, _ := strings.Cut(string(testkit.Must(os.ReadFile("../../DESIGN.md"))), "## Names that lead to internal types")
	for _, row := range regexp.MustCompile("(?m)^\\| (`[^|]+)\\|").FindAllStringSubmatch(page, -1) {
		for name := range strings.FieldsFuncSeq(row[1], func(r rune) bool { return strings.ContainsRune("`, ", r) }) {
			if documented[name] = true; found[name] == "" {
				t.Errorf("DESIGN.md lists %s, which refers to no internal type", name)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(found)) {
		if !documented[name] {
			t.Errorf("%s refers to %s: use a public type, or explain it in DESIGN.md", name, found[name])
		}
	}
}

// TestPackagesAreSorted checks that the docs put each importable package into one group.
func TestPackagesAreSorted(t *testing.T) {
	t.Parallel()
	var groups string
	for _, page := range []string{"../../docs/go-api.md", "../../ARCHITECTURE.md"} {
		_, section, _ := strings.Cut(string(testkit.Must(os.ReadFile(page))), "\n## Packages\n")
		section, _, _ = strings.Cut(section, "\n## ")
		groups += section
	}
	listed := map[string]int{}
	for _, row := range regexp.MustCompile(`(?m)^\|.*`).FindAllString(groups, -1) {
		for _, name := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(row, -1) {
			listed[name[1]]++
		}
	}
	for _, pkg := range publicPackages(t) {
		name := strings.TrimPrefix(pkg.Path(), module+"/")
		if name == module {
			name = pkg.Name()
		}
		if listed[name] != 1 && len(pkg.Scope().Names()) > 0 {
			t.Errorf("the docs list package %s %d times, want once", name, listed[name])
		}
		delete(listed, name)
	}
	for name := range listed {
		t.Errorf("the docs list %s, which is not an importable package", name)
	}
}
