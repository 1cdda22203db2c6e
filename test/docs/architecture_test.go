package docs

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	codeWords  = regexp.MustCompile("`([^`]+)`")
	sourceFile = regexp.MustCompile(`^[\w/-]+\.go$`)
	declared   = regexp.MustCompile(`^\w+(\.\w+)?$`)
)

// TestArchitecture checks that each file named in the tables of ARCHITECTURE.md exists and declares
// the identifiers listed after it, and that the table of proposal 140 is complete.
func TestArchitecture(t *testing.T) {
	text, err := os.ReadFile("../../ARCHITECTURE.md")
	if err != nil {
		t.Fatal(err)
	}
	checked := 0
	for line := range strings.Lines(string(text)) {
		if !strings.HasPrefix(line, "|") {
			continue
		}
		var names map[string]bool // declarations of the most recently named file
		for _, found := range codeWords.FindAllStringSubmatch(line, -1) {
			switch word := found[1]; {
			case sourceFile.MatchString(word):
				if names, err = declarations(filepath.Join("../..", word)); err != nil {
					t.Error(err)
				}
			case names != nil && declared.MatchString(word):
				checked++
				if !names[word] {
					t.Errorf("ARCHITECTURE.md: %s is not declared in the preceding file: %s", word, line)
				}
			}
		}
	}
	if checked < 40 {
		t.Errorf("found %d names, want at least 40; has the page's format changed?", checked)
	}

	checkProposalTable(t, string(text))
}

// proposalTerms are the parts and the messages of proposal 140.
var proposalTerms = []string{
	"balancer", "frontend", "backend", "router",
	"Create Session", "Session Status",
	"Get Fast Tier", "Peer List",
	"Create Tunnel", "Tunnel Status",
	"Get Tunnel Pool", "Tunnel List",
	"Publish LeaseSet",
	"Send Packet", "Send Status",
	"Packet Received",
}

// checkProposalTable checks that each term has a row whose code begins with a file. TestArchitecture
// would skip a name that follows no file.
func checkProposalTable(t *testing.T, page string) {
	t.Helper()
	_, section, _ := strings.Cut(page, "\n## Proposal 140\n")
	section, _, _ = strings.Cut(section, "\n#")
	section = strings.ReplaceAll(section, "**", "")

	for _, term := range proposalTerms {
		_, row, _ := strings.Cut(section, "\n| "+term+" |")
		row, _, _ = strings.Cut(row, "\n")

		words := codeWords.FindAllStringSubmatch(row, -1)
		if len(words) < 2 || !sourceFile.MatchString(words[0][1]) {
			t.Errorf("ARCHITECTURE.md: the row of %s is %q, want a file and its functions", term, row)
		}
	}
}

// declarations returns the names of the functions and types in a file. Methods have the form
// Type.Method.
func declarations(path string) (map[string]bool, error) {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	names := map[string]bool{}
	for _, d := range file.Decls {
		switch d := d.(type) {
		case *ast.FuncDecl:
			name := d.Name.Name
			if d.Recv != nil {
				name = receiverTypeName(d.Recv.List[0].Type) + "." + name
			}
			names[name] = true
		case *ast.GenDecl:
			for _, spec := range d.Specs {
				if typed, ok := spec.(*ast.TypeSpec); ok {
					names[typed.Name.Name] = true
				}
			}
		}
	}
	return names, nil
}

func receiverTypeName(expr ast.Expr) string {
	switch expr := expr.(type) {
	case *ast.StarExpr:
		return receiverTypeName(expr.X)
	case *ast.IndexExpr:
		return receiverTypeName(expr.X)
	case *ast.Ident:
		return expr.Name
	}
	return ""
}
