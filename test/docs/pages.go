package docs

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// A Page is a Markdown document, or another file with text for users.
type Page struct {
	// Path is relative to the root of the repository.
	Path string
	Text string
}

// Pages returns README.md and the pages in docs/ and its folders, of the repository at root.
func Pages(root string) ([]Page, error) {
	paths, err := findMarkdown(filepath.Join(root, "docs"))
	if err != nil {
		return nil, err
	}
	return read(root, append(paths, filepath.Join(root, "README.md")))
}

// AllPages returns every Markdown file under root, including those next to the packages' code.
func AllPages(root string) ([]Page, error) {
	paths, err := findMarkdown(root)
	if err != nil {
		return nil, err
	}
	return read(root, paths)
}

// findMarkdown returns the paths of the Markdown files under dir.
func findMarkdown(dir string) (paths []string, err error) {
	err = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (entry.Name() == "testdata" || entry.Name() == "node_modules" || entry.Name() == ".git"):
			return filepath.SkipDir
		case strings.HasSuffix(path, ".md"):
			paths = append(paths, path)
		}
		return nil
	})
	return paths, err
}

func read(root string, paths []string) (pages []Page, err error) {
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		if path, err = filepath.Rel(root, path); err != nil {
			return nil, err
		}
		pages = append(pages, Page{path, string(text)})
	}
	return pages, nil
}
