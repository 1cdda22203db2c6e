package admin

import (
	"cmp"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/onelease/onelease/i2p/router"
)

func allKinds() (all []checkKind) {
	for _, group := range checkGroups {
		all = append(all, group.kinds...)
	}
	return all
}

// A checkUse is a place in the source that names a check.
type checkUse struct {
	source string // the file's name and the expression
	name   string // the expression's value, with "?" for the parts that are not constant
	adds   bool   // otherwise it only refers to a check
}

// A useFinder collects the checkUses of one file.
type useFinder struct {
	file   string
	pkg    string
	values map[string]string // the latest value of each identifier
	uses   []checkUse
}

// findUses parses the file at path, or src unless that is nil.
func findUses(t *testing.T, path string, src any) []checkUse {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), path, src, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}

	f := useFinder{file: filepath.Base(path), pkg: file.Name.Name, values: map[string]string{}}
	for node := range ast.Preorder(file) {
		f.visit(node)
	}
	return f.uses
}

func (f *useFinder) visit(node ast.Node) {
	switch n := node.(type) {
	case *ast.Field:
		for _, name := range n.Names {
			delete(f.values, name.Name)
		}
	case *ast.AssignStmt:
		for i, value := range n.Rhs {
			f.values[types.ExprString(n.Lhs[i])] = f.evaluate(value)
		}
	case *ast.ValueSpec:
		for i, value := range n.Values {
			f.visitDeclaration(n.Names[i].Name, value)
		}
	case *ast.CallExpr:
		f.visitCall(n)
	case *ast.CompositeLit:
		f.visitLiteral(n, n.Type)
	}
}

// visitDeclaration also finds selections of checks, such as roleChecks.
func (f *useFinder) visitDeclaration(name string, value ast.Expr) {
	f.values[name] = f.evaluate(value)

	list, ok := value.(*ast.CompositeLit)
	if ok && strings.HasSuffix(name, "Checks") && types.ExprString(list.Type) == "[]string" {
		f.note(false, list.Elts...)
	}
}

func (f *useFinder) visitCall(call *ast.CallExpr) {
	method, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || len(call.Args) == 0 {
		return
	}
	switch method.Sel.Name {
	case "Need", "Advise":
		f.note(true, call.Args[0])
	case "MarkPaused":
		f.note(false, call.Args[1:]...)
	}
}

func (f *useFinder) visitLiteral(literal *ast.CompositeLit, typ ast.Expr) {
	for _, element := range literal.Elts {
		switch e := element.(type) {
		case *ast.CompositeLit:
			if slice, ok := typ.(*ast.ArrayType); ok && e.Type == nil {
				f.visitLiteral(e, slice.Elt)
			}
		case *ast.KeyValueExpr:
			if f.isCheckType(typ) && types.ExprString(e.Key) == "Name" {
				f.note(true, e.Value)
			}
		}
	}
}

func (f *useFinder) isCheckType(typ ast.Expr) bool {
	name := ""
	switch typ := typ.(type) {
	case *ast.Ident:
		name = f.pkg + "." + typ.Name
	case *ast.SelectorExpr:
		name = types.ExprString(typ)
	}
	return name == "admin.Check" || name == "rolestatus.CheckResult"
}

func (f *useFinder) note(adds bool, names ...ast.Expr) {
	for _, name := range names {
		source := f.pkg + "/" + f.file + ": " + types.ExprString(name)
		f.uses = append(f.uses, checkUse{source, f.evaluate(name), adds})
	}
}

func (f *useFinder) evaluate(expr ast.Expr) string {
	switch e := expr.(type) {
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value) // a number has no text
		return text
	case *ast.BinaryExpr:
		return f.evaluate(e.X) + f.evaluate(e.Y)
	case *ast.Ident:
		return cmp.Or(f.values[e.Name], "?")
	}
	return "?"
}

// usesInSource returns the checkUses of the layer that can import this package.
func usesInSource(t *testing.T) (all []checkUse) {
	t.Helper()
	for _, dir := range []string{"cmd", "operator", "machine", "monitor"} {
		err := filepath.WalkDir(filepath.Join("../..", dir), func(path string, _ fs.DirEntry, err error) error {
			if strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go") {
				all = append(all, findUses(t, path, nil)...)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return all
}

// exemptUses introduce no kind of their own.
var exemptUses = []string{
	// These pass on another check's name.
	`admin/snapshot.go: name`,
	`admin/watcher.go: name`,
	`manage/status.go: c.Name`,
	`rolestatus/facts.go: c.Name`,
	`routerprocess/embedded.go: c.Name + " " + name`,
	// These are among router.ProblemKinds.
	`routerprocess/health.go: string(p.Kind)`,
	`routerprocess/health.go: string(router.ProblemEdge)`,
	// This is only a part of setup's message.
	`setup/apply.go: "the status"`,
}

// TestEveryCheckHasAKind reads the source, because many checks appear only during a rare fault.
func TestEveryCheckHasAKind(t *testing.T) {
	uses := usesInSource(t)
	for _, problem := range router.ProblemKinds() {
		uses = append(uses, checkUse{"routerprocess/health.go: router.ProblemKinds()", string(problem), true})
	}

	added := map[string]bool{}
	for _, use := range uses {
		name := kindOf(use.name)
		switch {
		case slices.Contains(exemptUses, use.source):
		case name == "other":
			t.Errorf("%s: check %q has an unknown kind: begin it with a constant, and add that to tablechecks.go", use.source, use.name)
		case strings.HasPrefix(use.source, "routerprocess/") && !IsRouterKind(name):
			t.Errorf("%s: kind %s is not among routerKinds", use.source, name)
		case use.adds:
			added[name] = true
		}
	}

	for _, k := range allKinds() {
		if !added[k.name] {
			t.Errorf("kind %s is in the table twice, or no check has it", k.name)
		}
		delete(added, k.name)
	}
}

func TestFindUses(t *testing.T) {
	const src = `package p
		const prefix = "a "
		var someChecks = []string{"b"}
		func f(s *admin.Snapshot, subject string) {
			name := prefix + subject
			s.Need(name, true, "", "")
			s.Advise(subject+"/c", true, "", "")
			s.MarkPaused(cause, "d")
			s.Checks = append([]admin.Check{{Name: "e"}}, admin.Check{Name: "f"}, Check{Name: "unrelated"})
		}
		func g(s *admin.Snapshot, name string) { s.Need(name, true, "", "") }`

	var got []string
	for _, use := range findUses(t, "p.go", src) {
		got = append(got, use.name)
	}
	if want := []string{"b", "a ?", "?/c", "d", "e", "f", "?"}; !slices.Equal(got, want) {
		t.Errorf("names = %q, want %q", got, want)
	}
}

func TestReportNamesEveryKind(t *testing.T) {
	var s Snapshot
	for _, k := range allKinds() {
		s.Advise(k.name, true, "", "")
		s.Advise("secret/"+k.name+" secret", false, "", "secret")
	}
	s.Advise("secret", false, "", "")

	var report BugReport
	report.addSnapshot(&s)
	for _, k := range allKinds() {
		if got, want := report.Checks[k.name], (CheckCount{Passed: 1, Failed: 1}); got != want {
			t.Errorf("checks of kind %s = %+v, want %+v", k.name, got, want)
		}
	}
	if encoded, _ := json.Marshal(report); strings.Contains(string(encoded), "secret") {
		t.Errorf("report has a name or a text that is not in the table: %s", encoded)
	}
}

func TestPageServesItsImports(t *testing.T) {
	handler := newTestWatcher(t, func() *Snapshot { return testSnapshot(true) }).Handler()
	imported := regexp.MustCompile(`from "\.(/\w+\.js)"`)
	for path := range pages {
		_, text := get(handler, path)
		for _, match := range imported.FindAllStringSubmatch(text, -1) {
			if code, _ := get(handler, match[1]); code != http.StatusOK {
				t.Errorf("%s imports %s, whose status is %d, want 200", path, match[1], code)
			}
		}
	}
}
