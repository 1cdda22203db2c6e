package pki

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/userfile"
)

// The names of the files in a directory.
const (
	caCertFile   = "ca.crt"
	caKeyFile    = "ca.key" // unsealed, written by earlier versions
	caSealedFile = "ca.key.sealed"
	nodeCertFile = "node.crt"
	nodeKeyFile  = "node.key"
)

// SecretFiles returns the names of the files that only their owner may read. The CA's key exists only on
// balancers, each of which has one of its two files.
func SecretFiles() []string { return []string{nodeKeyFile, caSealedFile, caKeyFile} }

const (
	publicMode fs.FileMode = 0o644
	secretMode fs.FileMode = 0o600

	// maxFile is an upper bound on the size of these files, in bytes.
	maxFile = 64 << 10
)

// ErrDamaged means that a file in a node's directory is damaged or missing.
var ErrDamaged = errors.New("the node's directory is damaged")

// Damaged makes err an ErrDamaged, and adds the one remedy that fits all files of a node. A backup does not: beside
// running members it would begin a second cluster. The node's name may be empty.
func Damaged(err error, name string) error {
	return userfile.Mark(fmt.Errorf(`%w; while other machines of the cluster run, run "onelease cluster remove %s" on one of them, and join again with a new token and a new directory; `+
		`if they have lost their majority, run "onelease cluster recover" there first; only if no machine is left, run "onelease restore" with a new directory`,
		err, cmp.Or(name, "NAME")), ErrDamaged)
}

type file struct {
	name    string
	mode    fs.FileMode
	content []byte
}

// saveNew creates dir and writes all of the files to it, or none. It never overwrites a file
// (fs.ErrExist), which may hold the only copy of a key. A file with identical content is kept.
func saveNew(dir string, files ...file) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	var created []string
	for _, f := range files {
		path := filepath.Join(dir, f.name)
		if hasContent(path, f.content) {
			continue
		}
		if err := writeNew(path, f); err != nil {
			for _, m := range created {
				os.Remove(m)
			}
			return err
		}
		created = append(created, path)
	}
	return nil
}

func hasContent(path string, content []byte) bool {
	old, err := readSmall(path)
	return err == nil && bytes.Equal(old, content)
}

// writeNew creates a file. If it already exists, the error suggests a fix.
func writeNew(path string, f file) error {
	err := atomicfile.New(path, f.content, f.mode)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s: %w; use another directory, or move that file away first", path, fs.ErrExist)
	}
	return err
}

// replaceFile atomically replaces the file of that name.
func replaceFile(dir string, f file) error {
	return atomicfile.Replace(filepath.Join(dir, f.name), f.content, f.mode)
}

func readSmall(path string) ([]byte, error) {
	return readChecked(path, func(string, fs.FileInfo) error { return nil })
}

// readSecret is like readSmall, but also checks that the file is private.
func readSecret(path string) ([]byte, error) { return readChecked(path, userfile.CheckPrivate) }

func readChecked(path string, check func(string, fs.FileInfo) error) ([]byte, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, Damaged(err, "")
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if err := check(path, info); err != nil {
		return nil, err
	}
	b, err := io.ReadAll(io.LimitReader(f, maxFile+1))
	if err == nil && len(b) > maxFile {
		err = Damaged(fmt.Errorf("%s has over %d bytes: %w", path, maxFile, ErrInvalid), "")
	}
	return userfile.PEM(b), err
}
