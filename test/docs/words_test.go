package docs

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	// headless matches "who" used as a noun after a preposition, and "what" or "who" used as the
	// subject at the start of a clause. Questions are allowed to start that way.
	headless = regexp.MustCompile(`(?i)\b(?:for|to|by|from|with|than) who\b[^.;]{0,30}|` +
		`(?:^|[.;:!] )(?:what|who|whom)(?:ever)? [^.;:!?]+(?:\?|$|.)`)
	goFile = regexp.MustCompile(`[\w/.-]*\w\.go\b`)
	// paragraph matches the end of a paragraph: an empty line, or a new Markdown item, row or cell.
	paragraph = regexp.MustCompile(`\n\s*\n|\n *- |\|`)
)

// TestWords checks that sentences in pages and comments name their subject with a noun, and that
// the Go files they mention exist.
func TestWords(t *testing.T) {
	const root = "../.."
	texts, files := comments(t, root), map[string]bool{}
	for path := range texts {
		files[filepath.Base(path)] = true
	}
	pages, err := AllPages(root)
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range pages {
		texts[page.Path] = page.Text
	}
	for path, text := range texts {
		for _, part := range paragraph.Split(text, -1) {
			for _, found := range headless.FindAllString(strings.Join(strings.Fields(part), " "), -1) {
				if !strings.HasSuffix(found, "?") {
					t.Errorf("%s: %q: name the subject with a noun", path, found)
				}
			}
		}
		for _, found := range goFile.FindAllString(text, -1) {
			if !files[filepath.Base(found)] {
				t.Errorf("%s names %s, which does not exist", path, found)
			}
		}
	}
}

// comments returns the comments of each hand-written Go file, keyed by its path relative to root.
// For non-test files it also includes messages, that is, strings of several words.
func comments(t *testing.T, root string) map[string]string {
	t.Helper()
	texts := map[string]string{}
	err := filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, ".pb.go") || strings.Contains(path, "/testdata/") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		var text strings.Builder
		for _, group := range file.Comments {
			text.WriteString(group.Text() + "\n")
		}
		if !strings.HasSuffix(path, "_test.go") {
			ast.Inspect(file, func(n ast.Node) bool {
				if l, ok := n.(*ast.BasicLit); ok && l.Kind == token.STRING && strings.Contains(l.Value, " ") {
					text.WriteString("\n" + strings.Trim(l.Value, "`\"") + "\n\n")
				}
				return true
			})
		}
		if path, err = filepath.Rel(root, path); err != nil {
			return err
		}
		texts[path] = text.String()
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return texts
}
