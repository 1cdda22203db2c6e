package released_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

const module = "github.com/onelease/onelease"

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
	if count < 13 {
		t.Errorf("found %d types, want at least 13", count)
	}
}

// TestAPIHidesTheParts checks that no function or field of the root package or of package machine has a type
// of an unsupported package that connects or runs the parts.
func TestAPIHidesTheParts(t *testing.T) {
	t.Parallel()
	parts := regexp.MustCompile(`\b(assembly|clustermember|upprocess|controlpb)\.|\b(balancer\.Balancer|frontend\.Frontend)\b`)
	files := slices.Concat(testkit.Must(filepath.Glob("../../*.go")), testkit.Must(filepath.Glob("../../machine/*.go")))
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		syntax := testkit.Must(parser.ParseFile(token.NewFileSet(), file, nil, 0))
		ast.FileExports(syntax)
		ast.Inspect(syntax, func(n ast.Node) bool {
			if field, ok := n.(*ast.Field); ok && parts.MatchString(types.ExprString(field.Type)) {
				t.Errorf("%s exports the type %s, want it behind assembly/facade.go", filepath.Base(file), types.ExprString(field.Type))
			}
			_, isBody := n.(*ast.BlockStmt)
			return !isBody
		})
	}
}

// unsupported is the sentence in the comment of each importable package that has no documented name.
const unsupported = "This package is unsupported: any release may change, move or delete it."

// TestPackagesAreSorted checks that go-api.md lists the packages that have documented names,
// and that exactly the other importable ones call themselves unsupported.
func TestPackagesAreSorted(t *testing.T) {
	t.Parallel()
	list := string(testkit.Must(os.ReadFile("documented.txt")))

	var supported []string
	for _, importPath := range importablePackages(t) {
		dir := "." + strings.TrimPrefix(importPath, module)
		name := strings.TrimPrefix(importPath, module+"/")
		if importPath == module {
			name = "onelease"
		}

		isSupported := strings.Contains(list, "\ngo "+name+".")
		if isSupported {
			supported = append(supported, name)
		}
		if got := strings.Contains(packageComment(dir), unsupported); got == isSupported {
			t.Errorf("the comment of %s has the sentence %q: %v, want %v", name, unsupported, got, !got)
		}
	}

	slices.Sort(supported)
	if got := packagesListedIn("docs/go-api.md"); !slices.Equal(got, supported) {
		t.Errorf("go-api.md lists the packages\n%v, want\n%v", got, supported)
	}
}

// packageComment returns the comment of the package in a folder of the module.
func packageComment(dir string) (text string) {
	for _, file := range testkit.Must(filepath.Glob(filepath.Join("../..", dir, "*.go"))) {
		if !strings.HasSuffix(file, "_test.go") {
			syntax := testkit.Must(parser.ParseFile(token.NewFileSet(), file, nil, parser.PackageClauseOnly|parser.ParseComments))
			text += syntax.Doc.Text()
		}
	}
	return text
}

// packagesListedIn returns the names in the tables of a page's section "Packages", sorted.
func packagesListedIn(page string) (names []string) {
	_, section, _ := strings.Cut(string(testkit.Must(os.ReadFile("../../"+page))), "\n## Packages\n")
	section, _, _ = strings.Cut(section, "\n## ")

	for _, row := range regexp.MustCompile(`(?m)^\|.*`).FindAllString(section, -1) {
		for _, name := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(row, -1) {
			names = append(names, name[1])
		}
	}
	slices.Sort(names)
	return names
}

// importablePackages returns the import paths of the packages that programs can import, without the helpers in test/.
func importablePackages(t *testing.T) (paths []string) {
	t.Helper()
	const libraries = `{{if and .GoFiles (ne .Name "main")}}{{.ImportPath}}{{end}}`
	list := exec.CommandContext(t.Context(), "go", "list", "-buildvcs=false", "-f", libraries, "./...")
	list.Dir = "../.."
	list.Stderr = t.Output()
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}

	for importPath := range strings.FieldsSeq(string(out)) {
		dir := strings.TrimPrefix(importPath, module+"/")
		folders := strings.Split(dir, "/")
		isHelper := slices.Contains([]string{"cmd", "examples", "test"}, folders[0]) && dir != "test/embedded"
		if !isHelper && !slices.Contains(folders, "internal") {
			paths = append(paths, importPath)
		}
	}
	return paths
}
