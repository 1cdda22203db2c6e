package main

import (
	"go/ast"
	"slices"
)

// skipNames are the names in the packages testing and switches with which a test does less than it could.
var skipNames = []string{"Skip", "Skipf", "SkipNow", "Long", "SkipUnlessLong"}

// slowMark is the function of package switches that marks a slow test. It is not among skipNames, since the stage
// quick runs those tests.
const slowMark = "SkipUnlessSlow"

// A useGraph records which declarations of a package's tests mention a name. It ignores scopes and types, so
// it finds too many uses rather than too few.
type useGraph map[string][]string

// add records the declarations of a file.
func (g useGraph) add(file *ast.File) {
	for _, decl := range file.Decls {
		switch decl := decl.(type) {
		case *ast.FuncDecl:
			g.addUses(decl.Name, decl)
		case *ast.GenDecl:
			for _, spec := range decl.Specs {
				if value, ok := spec.(*ast.ValueSpec); ok {
					for _, name := range value.Names {
						g.addUses(name, value)
					}
				}
			}
		}
	}
}

func (g useGraph) addUses(user *ast.Ident, definition ast.Node) {
	for node := range ast.Preorder(definition) {
		if used, ok := node.(*ast.Ident); ok {
			g[used.Name] = append(g[used.Name], user.Name)
		}
	}
}

// reaching returns the declarations that reach one of the names.
func (g useGraph) reaching(names ...string) map[string]bool {
	found := map[string]bool{}
	for queue := slices.Clone(names); len(queue) > 0; queue = queue[1:] {
		if name := queue[0]; !found[name] {
			found[name] = true
			queue = append(queue, g[name]...)
		}
	}
	return found
}
