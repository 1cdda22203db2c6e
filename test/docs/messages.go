package docs

import (
	"go/scanner"
	"go/token"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
)

// shownFiles matches the files other than Go's whose text an installation can show.
var shownFiles = []string{
	"docs/alerts.yml", "docs/grafana.json", "packaging/systemd/*.service", "packaging/debian/p*", "packaging/checkgo.sh",
	"monitor/admin/page/*.js", "monitor/admin/page/*.html",
}

// Messages returns the texts that an installation can show, of the repository at root: errors, log lines, help,
// alerts, units and the admin page. The Text of a Go file has only its string literals.
func Messages(root string) ([]Page, error) {
	var paths []string
	for _, pattern := range shownFiles {
		matches, err := filepath.Glob(filepath.Join(root, pattern))
		if err != nil {
			return nil, err
		}
		paths = append(paths, matches...)
	}

	err := filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case path == filepath.Join(root, "test"), path == filepath.Join(root, "tools"):
			return filepath.SkipDir
		case strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go"):
			paths = append(paths, path)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	files, err := read(root, paths)
	for i, file := range files {
		if strings.HasSuffix(file.Path, ".go") {
			files[i].Text = stringLiterals(file.Text)
		}
	}
	return files, err
}

// stringLiterals returns the values of a Go file's string literals, with a blank line after each.
func stringLiterals(source string) string {
	var tokens scanner.Scanner
	tokens.Init(token.NewFileSet().AddFile("", -1, len(source)), []byte(source), nil, 0)

	var text strings.Builder
	for {
		switch _, kind, literal := tokens.Scan(); kind {
		case token.STRING:
			value, _ := strconv.Unquote(literal) // the compiler has accepted it
			text.WriteString(value + "\n\n")
		case token.EOF:
			return text.String()
		}
	}
}
