package site

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
)

// Walk calls visit for each file and directory that visitors could get from Root, in lexical order, and
// stops at the first error. Names are slash-separated. Symbolic links are followed as for a request.
//
// Walk reads no file. The function open does, and fails with fs.ErrNotExist for a secret. It is valid until
// visit returns.
func (s *Service) Walk(visit func(name string, info fs.FileInfo, open func() (*os.File, error)) error) error {
	root, err := os.OpenRoot(s.Root)
	if err != nil {
		return fmt.Errorf("site: setting root: %w", err)
	}
	defer root.Close()

	return walker{Service: s, root: root, visit: visit}.walkRoot()
}

type walker struct {
	*Service
	root  *os.Root
	visit func(string, fs.FileInfo, func() (*os.File, error)) error
	// unlistable, if set, gets each directory that cannot be listed, and the walk continues.
	unlistable func(dir string, err error)
}

func (w walker) walkRoot() error {
	top, err := w.root.Stat(".")
	if err != nil || inStateDir(w.root.Name(), ".") {
		return err
	}
	return w.walk(".", []fs.FileInfo{top})
}

// walk visits the content of dir, which is the last of ancestors.
func (w walker) walk(dir string, ancestors []fs.FileInfo) error {
	names, err := w.names(dir)
	if err != nil && w.unlistable != nil {
		w.unlistable(dir, err)
		return nil
	}
	if err != nil {
		return err
	}

	for _, base := range names {
		name := path.Join(dir, base)
		info, served := w.stat(name)
		isLoop := func(ancestor fs.FileInfo) bool { return os.SameFile(ancestor, info) }
		if !served || slices.ContainsFunc(ancestors, isLoop) {
			continue
		}

		err := w.visit(name, info, func() (*os.File, error) { return w.open(name, info) })
		if err == nil && info.IsDir() {
			err = w.walk(name, append(ancestors, info))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (w walker) names(dir string) ([]string, error) {
	f, err := w.root.Open(dir)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	names, err := f.Readdirnames(0)
	slices.Sort(names)
	return names, err
}

// stat follows a link, and reports whether the name and the place of a file allow serving it.
func (w walker) stat(name string) (fs.FileInfo, bool) {
	if strings.Contains(name, `\`) || w.hides(name) {
		return nil, false
	}
	info, err := w.root.Lstat(name)
	if err != nil {
		return nil, false
	}
	if info.Mode().IsRegular() { // its directory has been examined
		return info, true
	}
	info, err = statPublic(w.root, name)
	return info, err == nil
}

// hides reports whether name is hidden, and no setting names it.
func (w walker) hides(name string) bool {
	if w.Hidden || !isHidden(name+"/") {
		return false
	}
	leadsToNotFound := strings.HasPrefix(path.Clean(w.NotFound)+"/", name+"/")
	return !leadsToNotFound && !slices.Contains(w.Index, path.Base(name))
}

// open is like openPublic, for a file whose place stat has examined.
func (w walker) open(name string, examined fs.FileInfo) (*os.File, error) {
	f, err := w.root.Open(name)
	if err != nil {
		return nil, err
	}

	info, err := f.Stat()
	switch {
	case err != nil:
	case !os.SameFile(info, examined):
		err = fmt.Errorf("%s was replaced while it was read", name)
	case contentKind(name, f, info) != "":
		err = errSecret
	default:
		return f, nil
	}
	f.Close()
	return nil, err
}
