// Package command describes a server that is no plugin, so that a plugin's supervisor can run it as one: its
// arguments with their variables, and the files that make up one of its versions. Package runner is the plugin that
// starts it.
//
//	v, err := source.Version()
//	err = v.Install(dir)
//	server, err := v.Server(dir, variables, env)
package command

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/onelease/onelease/internal/namedpath"
)

// DefaultPath is the $PATH of a plugin that sets none.
const DefaultPath = "/usr/local/bin:/usr/bin:/bin"

// A Source is a service's command, with the files where the operator or a revision keeps them.
type Source struct {
	// Args begin with the program's name, and may have variables.
	Args []string
	// Program is the file that a copied program comes from, or "" for an installed one.
	Program string
	// Files is a directory, or "".
	Files string
	// SecretKind is as for Walk.
	SecretKind func(io.ReaderAt, fs.FileInfo) string
}

// IsCopied reports whether a program's name is a relative path. Any other program is installed on each machine.
func IsCopied(name string) bool { return strings.Contains(name, "/") && !filepath.IsAbs(name) }

// CheckArgs returns an error for a command that cannot be run. It quotes no argument but the program.
func CheckArgs(args []string, hasFiles bool) error {
	switch {
	case len(args) == 0 || strings.TrimSpace(args[0]) == "":
		return errors.New(`no program is named: want one with its arguments, such as ["gunicorn", "--bind", "unix:${SOCKET}", "app"]`)
	case strings.Contains(args[0], "${"):
		return errors.New(`the program's name must have no variable: write "./NAME" to copy a program, or ["sh", "${FILES}/NAME"] for a script`)
	case !strings.Contains(args[0], "/") && strings.ContainsAny(args[0], " \t"):
		return errors.New(`no shell splits the command: write each argument as a string of its own, such as ["gitea", "web"]`)
	}

	for n, arg := range args {
		if strings.ContainsRune(arg, 0) {
			return fmt.Errorf("string %d has a zero byte", n+1)
		}
		if err := CheckText(arg, hasFiles); err != nil {
			return fmt.Errorf("string %d: %w", n+1, err)
		}
	}
	return nil
}

// NamedPaths is like namedpath.In, but also finds the paths among the arguments, including the value of --flag=value.
// It omits those with a variable, which lead into the service's own directories.
func NamedPaths(args []string, values ...any) []string {
	for _, arg := range args[1:] {
		if flag, value, hasValue := strings.Cut(arg, "="); hasValue && strings.HasPrefix(flag, "-") {
			arg = value
		}
		values = append(values, arg)
	}
	return slices.DeleteFunc(namedpath.In(values...), func(path string) bool { return strings.Contains(path, "${") })
}

// ErrNotInstalled means that a machine lacks a program.
var ErrNotInstalled = errors.New("is not installed")

// Find returns the path of an installed program, for a process with the given variables.
func Find(name string, env []string) (string, error) {
	if filepath.IsAbs(name) {
		_, err := exec.LookPath(name)
		if errors.Is(err, os.ErrNotExist) {
			return "", fmt.Errorf("the program %s %w", name, ErrNotInstalled)
		}
		return name, err
	}

	searched := searchPath(env)
	for _, dir := range filepath.SplitList(searched) {
		path := filepath.Join(dir, name)
		if _, err := exec.LookPath(path); err == nil && filepath.IsAbs(dir) {
			return path, nil
		}
	}
	return "", fmt.Errorf("the program %s %w in the service's PATH, which is %s by default: install it, or write its absolute path", name, ErrNotInstalled, DefaultPath)
}

// searchPath returns the last $PATH among the variables.
func searchPath(env []string) string {
	for _, variable := range slices.Backward(env) {
		if path, ok := strings.CutPrefix(variable, "PATH="); ok {
			return path
		}
	}
	return DefaultPath
}
