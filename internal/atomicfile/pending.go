package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// A Pending is a new file of any size with the mode 0600, which appears only when it is published. If the process is
// killed before, nothing stays, except for a hidden file on a file system without O_TMPFILE.
type Pending struct {
	*os.File
	path   string
	staged string // the hidden name, or ""
}

// Begin creates the Pending for a path. The caller must Close it.
func Begin(path string) (*Pending, error) {
	if f, err := createUnnamed(path); err == nil {
		return &Pending{File: f, path: path}, nil
	}

	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-*")
	if err != nil {
		return nil, &fs.PathError{Op: "create", Path: path, Err: errors.Unwrap(err)} // without the hidden name
	}
	return &Pending{File: f, path: path, staged: f.Name()}, nil
}

// Publish makes the file durable, and gives it its name. It fails with fs.ErrExist if that is taken.
func (p *Pending) Publish() error {
	if err := p.Sync(); err != nil {
		return err
	}
	if err := p.link(); err != nil {
		return err
	}
	_ = Sync(filepath.Dir(p.path)) // the user need not be allowed to read the directory
	return nil
}

func (p *Pending) link() error {
	if p.staged == "" {
		return linkUnnamed(p.File, p.path)
	}
	if err := p.File.Close(); err != nil {
		return err
	}
	return Publish(p.staged, p.path)
}

// Close discards the file, unless it was published.
func (p *Pending) Close() {
	p.File.Close()
	if p.staged != "" {
		os.Remove(p.staged)
	}
}

// Scratch creates a file without a name, which vanishes when it is closed or the process exits. The path selects the
// disk, and appears in errors.
func Scratch(path string) (*os.File, error) {
	p, err := Begin(path)
	if err != nil {
		return nil, err
	}
	if p.staged != "" {
		os.Remove(p.staged)
	}
	return p.File, nil
}
