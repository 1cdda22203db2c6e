package command

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/onelease/onelease/internal/statemark"
)

// A Visitor gets each entry of a walk. The function open is valid until it returns, and fails with fs.ErrNotExist for
// a secret.
type Visitor = func(name string, info fs.FileInfo, open func() (*os.File, error)) error

// Walk calls visit for each file and directory of s.Files that the server gets, in lexical order, and stops at the first
// error. It follows links within that directory. It leaves out Git's repositories, Onelease's directories, and each file
// for which s.SecretKind returns a kind.
func (s *Source) Walk(visit Visitor) error {
	root, err := os.OpenRoot(s.Files)
	if err != nil {
		return err
	}
	defer root.Close()

	top, err := root.Stat(".")
	if err != nil {
		return err
	}
	if statemark.IsStateDir(s.Files) {
		return fmt.Errorf("%s is a directory of Onelease: name one with the server's own files", s.Files)
	}
	return walker{root, s.SecretKind, visit}.walk(".", []fs.FileInfo{top})
}

type walker struct {
	root       *os.Root
	secretKind func(io.ReaderAt, fs.FileInfo) string
	visit      Visitor
}

// walk visits the content of dir, which is the last of ancestors.
func (w walker) walk(dir string, ancestors []fs.FileInfo) error {
	entries, err := fs.ReadDir(w.root.FS(), dir)
	if err != nil {
		return err
	}

	for _, entry := range entries {
		name := path.Join(dir, entry.Name())
		full := filepath.Join(w.root.Name(), name)
		if entry.Name() == ".git" {
			continue
		}

		info, err := w.root.Stat(name)
		if err != nil && entry.Type() == fs.ModeSymlink {
			return fmt.Errorf("the link %s is absolute, or leads nowhere within %s: replace it with a copy, or remove it", full, w.root.Name())
		}
		if err != nil {
			return err
		}

		isLoop := slices.ContainsFunc(ancestors, func(ancestor fs.FileInfo) bool { return os.SameFile(ancestor, info) })
		isContent := info.Mode().IsRegular() || (info.IsDir() && !statemark.IsStateDir(full))
		if isLoop || !isContent {
			continue
		}

		err = w.visit(name, info, func() (*os.File, error) { return w.open(name, info) })
		if err == nil && info.IsDir() {
			err = w.walk(name, append(ancestors, info))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

var errSecret = errors.Join(errors.New("the file is a secret of Onelease"), fs.ErrNotExist)

func (w walker) open(name string, info fs.FileInfo) (*os.File, error) {
	f, err := w.root.Open(name)
	if err != nil {
		return nil, err
	}
	if w.secretKind(f, info) != "" {
		f.Close()
		return nil, errSecret
	}
	return f, nil
}
