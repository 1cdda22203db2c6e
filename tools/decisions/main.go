// Command decisions reports two habits that hide a decision from the reader of Go code.
//
//	decisions FILE...
//
// An assignment to a field in the header of an if or switch statement hides a change of state in a
// condition. A mix of && and || without parentheses makes the reader apply their precedence.
// Generated files are skipped. The exit status is 1 if anything was reported.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"log"
	"os"
	"slices"
)

const (
	fieldInHeader = "field assigned in the header of if or switch: assign it on a line of its own"
	mixedLogic    = "&& mixed with ||: name the conditions, or add parentheses"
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
