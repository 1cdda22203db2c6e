// Command decisions reports three habits that hide a decision from the reader of Go code.
//
//	decisions FILE...
//
// An assignment to a field in the header of an if or switch statement hides a change of state in a
// condition. A mix of && and || without parentheses makes the reader apply their precedence. A call of
// cmp.Or looks as if it stopped at the first error, but all of its arguments run.
// Generated files are skipped. The exit status is 1 if anything was reported.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"log"
	"os"
	"slices"
	"strings"
)

const (
	fieldInHeader = "field assigned in the header of if or switch: assign it on a line of its own"
	mixedLogic    = "&& mixed with ||: name the conditions, or add parentheses"
	stepsInOr     = "cmp.Or runs every argument, even after an error: check each error before the next step"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) < 2 {
		log.Fatal("usage: decisions FILE...")
	}
	status := 0
	for _, name := range os.Args[1:] {
		source, err := os.ReadFile(name)
		if err != nil {
			log.Fatal(err)
		}
		findings, err := check(name, source)
		if err != nil {
			log.Fatal(err)
		}
		for _, finding := range findings {
			fmt.Println(finding)
			status = 1
		}
	}
	os.Exit(status)
}

// check returns the findings in a file, each as "name:line:column: message".
func check(name string, source []byte) ([]string, error) {
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, name, source, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	if ast.IsGenerated(file) {
		return nil, nil
	}
	var findings []string
	for node := range ast.Preorder(file) {
		if init := header(node); assignsField(init) {
			findings = append(findings, fmt.Sprintf("%v: %s", positions.Position(init.Pos()), fieldInHeader))
		}
		if mixesLogic(node) {
			findings = append(findings, fmt.Sprintf("%v: %s", positions.Position(node.Pos()), mixedLogic))
		}
	}

	ast.PreorderStack(file, nil, func(node ast.Node, parents []ast.Node) bool {
		if call, ok := node.(*ast.CallExpr); ok && sequencesSteps(call, parents) {
			findings = append(findings, fmt.Sprintf("%v: %s", positions.Position(call.Pos()), stepsInOr))
		}
		return true
	})
	return findings, nil
}

// header returns the statement that precedes the condition of an if or switch, or nil.
func header(node ast.Node) ast.Stmt {
	switch node := node.(type) {
	case *ast.IfStmt:
		return node.Init
	case *ast.SwitchStmt:
		return node.Init
	case *ast.TypeSwitchStmt:
		return node.Init
	}
	return nil
}

func assignsField(stmt ast.Stmt) bool {
	switch stmt := stmt.(type) {
	case *ast.AssignStmt:
		return slices.ContainsFunc(stmt.Lhs, isField)
	case *ast.IncDecStmt:
		return isField(stmt.X)
	}
	return false
}

// isField reports whether target is a field, an element of one, or what one points to.
func isField(target ast.Expr) bool {
	switch target := ast.Unparen(target).(type) {
	case *ast.SelectorExpr:
		return true
	case *ast.IndexExpr:
		return isField(target.X)
	case *ast.StarExpr:
		return isField(target.X)
	}
	return false
}

// mixesLogic reports whether node is an || with a bare && as an operand. The reverse cannot be
// written without parentheses.
func mixesLogic(node ast.Node) bool {
	or, ok := node.(*ast.BinaryExpr)
	return ok && or.Op == token.LOR && (isAnd(or.X) || isAnd(or.Y))
}

func isAnd(operand ast.Expr) bool {
	and, ok := operand.(*ast.BinaryExpr)
	return ok && and.Op == token.LAND
}

// sequencesSteps reports whether call is a cmp.Or of errors in which a step follows another argument.
// Without types, errors are recognized by a variable's name or by the enclosing function's result.
func sequencesSteps(call *ast.CallExpr, parents []ast.Node) bool {
	if types.ExprString(call.Fun) != "cmp.Or" || len(call.Args) < 2 || !slices.ContainsFunc(call.Args[1:], isStep) {
		return false
	}
	if slices.ContainsFunc(call.Args, isErrorName) {
		return true
	}

	switch parent := parents[len(parents)-1].(type) {
	case *ast.AssignStmt:
		return len(parent.Lhs) == 1 && isErrorName(parent.Lhs[0])
	case *ast.ReturnStmt:
		return parent.Results[len(parent.Results)-1] == call && returnsError(parents)
	}
	return false
}

// isStep reports whether an argument is a call that does more than create or read an error.
func isStep(arg ast.Expr) bool {
	call, ok := arg.(*ast.CallExpr)
	if !ok {
		return false
	}
	name := types.ExprString(call.Fun)
	onlyGetsError := slices.Contains([]string{"error", "errors.New", "fmt.Errorf", "context.Cause"}, name) || strings.HasSuffix(name, ".Err")
	return !onlyGetsError
}

func isErrorName(expr ast.Expr) bool {
	ident, ok := expr.(*ast.Ident)
	return ok && (ident.Name == "err" || strings.HasSuffix(ident.Name, "Err"))
}

// returnsError reports whether the last result of the innermost function among parents is an error.
func returnsError(parents []ast.Node) bool {
	var results *ast.FieldList
	for _, parent := range parents {
		switch parent := parent.(type) {
		case *ast.FuncDecl:
			results = parent.Type.Results
		case *ast.FuncLit:
			results = parent.Type.Results
		}
	}
	return results.NumFields() > 0 && types.ExprString(results.List[len(results.List)-1].Type) == "error"
}
