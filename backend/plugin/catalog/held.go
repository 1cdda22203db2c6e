package catalog

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"sync"
)

// maxProgram bounds the size of a program, in bytes.
const maxProgram = 1 << 30

// A Held is a plugin whose program is kept until Release, even if it is replaced.
type Held struct {
	Entry
	catalog *Catalog
	file    *os.File
	release sync.Once
}

// Acquire keeps a plugin's program from being deleted until Release is called, so that it can be
// run and restarted. It does not verify the checksum, which is checked at each start.
func (c *Catalog) Acquire(name string) (*Held, error) {
	for {
		e, err := c.Info(name)
		if err != nil {
			return nil, err
		}
		f, err := os.Open(c.Path(e))
		if err != nil {
			return nil, fmt.Errorf("open program of plugin %s: %w", name, err)
		}
		if err := lock(f, true); err != nil {
			f.Close()
			return nil, fmt.Errorf("lock %s: %w", f.Name(), err)
		}
		if c.isCurrent(f) {
			return &Held{Entry: e, catalog: c, file: f}, nil
		}
		f.Close() // another process replaced it just now
	}
}

func (c *Catalog) isCurrent(f *os.File) bool {
	open, err1 := f.Stat()
	now, err2 := os.Stat(f.Name())
	return err1 == nil && err2 == nil && os.SameFile(open, now)
}

// Path returns the path of the program.
func (h *Held) Path() string { return h.file.Name() }

// Settings returns the current text of the settings.
func (h *Held) Settings() (string, error) { return h.catalog.Settings(h.Entry) }

// Release releases the program, and deletes it if it was replaced and has no other holder.
func (h *Held) Release() {
	h.release.Do(func() {
		h.file.Close()
		// If the program cannot be deleted now, the next change to the catalog deletes it.
		_ = h.catalog.locked(func() error {
			l, err := h.catalog.read()
			if err == nil {
				h.catalog.sweep(l)
			}
			return err
		})
	})
}

// sweep deletes programs that are neither listed nor held.
func (c *Catalog) sweep(l listing) {
	files, err := os.ReadDir(c.dir)
	if err != nil {
		return
	}
	for _, f := range files {
		named := slices.ContainsFunc(l.Plugins, func(e Entry) bool { return e.File == f.Name() })
		if !named && filePattern.MatchString(f.Name()) && f.Type() == fs.FileMode(0) {
			c.removeUnheld(f.Name())
		}
	}
}

func (c *Catalog) removeUnheld(name string) {
	f, err := os.Open(c.file(name))
	if err != nil {
		return
	}
	defer f.Close()
	if tryLock(f) {
		os.Remove(f.Name())
	}
}

// Sum returns the SHA-256 of a program in hexadecimal.
func Sum(path string) (string, error) { return copyProgram(io.Discard, path) }

// copyProgram writes a program to w, and returns its Sum. It holds only a small buffer in memory.
func copyProgram(w io.Writer, path string) (sum string, err error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()

	h := sha256.New()
	size, err := io.Copy(io.MultiWriter(h, w), io.LimitReader(f, maxProgram+1))
	if err != nil {
		return "", err
	}
	if size > maxProgram {
		return "", fmt.Errorf("%s: over %d MiB", path, maxProgram>>20)
	}
	return hex.EncodeToString(h.Sum(nil)), nil
}
