package site

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/onelease/onelease/internal/statemark"
	"github.com/onelease/onelease/plugins/site/secretfile"
)

// errSecret is the error for a secret file. It wraps fs.ErrNotExist, so that visitors cannot
// distinguish a secret file from a missing file.
var errSecret = fmt.Errorf("the file is secret: %w", fs.ErrNotExist)

const stateDir = "state directory"

// openPublic opens a file or directory in root, unless it is secret. It examines the file after
// opening it, so a symbolic link that changes concurrently cannot expose a key.
func openPublic(root *os.Root, name string) (*os.File, fs.FileInfo, error) {
	f, err := root.Open(name)
	if err != nil {
		return nil, nil, err
	}
	info, err := f.Stat()
	if err == nil && secretKind(root, name, f, info) != "" {
		err = errSecret
	}
	if err != nil {
		f.Close()
		return nil, nil, err
	}
	return f, info, nil
}

// statPublic is like root.Stat, but fails for secrets and for anything other than regular files and
// directories. Opening a special file, such as a named pipe, could block forever.
func statPublic(root *os.Root, name string) (fs.FileInfo, error) {
	info, err := root.Stat(name)
	if err != nil {
		return nil, err
	}
	if !info.IsDir() && !info.Mode().IsRegular() {
		return nil, fs.ErrNotExist
	}
	f, _, err := openPublic(root, name)
	if err == nil {
		f.Close()
	} else if err == errSecret {
		return nil, err
	}
	return info, nil // the caller reports an unreadable file when it opens it
}

// secretKind returns the kind of secret that the open file f holds, or "" if it is not a secret.
func secretKind(root *os.Root, name string, f *os.File, info fs.FileInfo) string {
	switch {
	case inStateDir(root.Name(), name):
		return stateDir
	case info.IsDir():
		return ""
	}
	return contentKind(name, f, info)
}

// contentKind is like secretKind, for a regular file outside any state directory.
func contentKind(name string, f *os.File, info fs.FileInfo) string {
	if kind := secretfile.Kind(f, info); kind != "" {
		return kind
	}
	// The password heuristic relies on file permissions. Under a strict umask no file is
	// world-readable, so files of a known type and files in .well-known are exempt.
	if typeOf(name) == "" && !strings.HasPrefix(name, ".well-known/") && secretfile.LooksLikePassword(f, info) {
		return "password or token file"
	}
	return ""
}

// inStateDir reports whether name, after resolving symbolic links, is a state directory below root
// or lies inside such a directory.
func inStateDir(root, name string) bool {
	top, err := filepath.EvalSymlinks(root)
	if err != nil {
		return true
	}
	dir, err := filepath.EvalSymlinks(filepath.Join(top, filepath.FromSlash(name)))
	if err != nil {
		return true
	}
	for !statemark.IsStateDir(dir) {
		if dir == top || dir == filepath.Dir(dir) {
			return false
		}
		dir = filepath.Dir(dir)
	}
	return true
}

// A Secret is a file or directory in Root that should not be there.
type Secret struct {
	// Name is its slash-separated path in Root.
	Name string
	// Kind describes it, for example "key file" or "state directory".
	Kind string
	// Served is true for a Git repository that Service.Hidden exposes. All other secrets are never
	// served.
	Served bool
}

// maxExamined is the maximum number of files that Secrets examines.
const maxExamined = 100_000

// Secrets lists the keys, state, access files, tokens and configuration files that visitors could
// request from Root. It examines at most 100,000 files, and stops when ctx is canceled. Serve checks
// each request itself, so it also refuses secrets that are added later.
func (s *Service) Secrets(ctx context.Context) (found []Secret, err error) {
	root, err := os.OpenRoot(s.Root)
	if err != nil {
		return nil, fmt.Errorf("site: setting root: %w", err)
	}
	defer root.Close()
	examined := 0
	err = fs.WalkDir(root.FS(), ".", func(name string, entry fs.DirEntry, err error) error {
		if examined++; examined > maxExamined {
			return fs.SkipAll
		}
		if err != nil || (!entry.IsDir() && !entry.Type().IsRegular()) {
			return ctx.Err()
		}
		switch {
		case name != "." && !s.Hidden && isHidden(name+"/"):
		case path.Base(name) == ".git":
			found = append(found, Secret{name, "Git repository", true})
		default:
			kind := kindAt(root, name)
			if kind == "" {
				return ctx.Err()
			}
			found = append(found, Secret{Name: name, Kind: kind})
		}
		if entry.IsDir() {
			return fs.SkipDir
		}
		return nil
	})
	return found, err
}

// kindAt is like secretKind, for a file that is not open, is not a link, and whose directory has been examined.
func kindAt(root *os.Root, name string) string {
	f, err := root.Open(name)
	if err != nil {
		return ""
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return ""
	}
	if !info.IsDir() {
		return contentKind(name, f, info)
	}
	return secretKind(root, name, f, info)
}

// maxLogged is the maximum number of secrets that logSecrets logs.
const maxLogged = 20

// logSecrets warns of the secrets in Root.
func (h *handler) logSecrets(ctx context.Context) {
	found, _ := h.Secrets(ctx)
	for _, s := range found[:min(len(found), maxLogged)] {
		if s.Served {
			h.log.Warn("the setting hidden exposes a repository, which names its authors and remotes; move it out of root", "file", s.Name)
		} else {
			h.log.Warn("secret in root will not be served; move it out of root", "file", s.Name, "kind", s.Kind)
		}
	}
}
