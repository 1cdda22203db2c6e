package cutfile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"syscall"
	"time"

	"github.com/onelease/onelease/internal/dircopy"
)

// Checkout makes a directory equal to the cut, and creates it if necessary. It removes all other names, except those that
// are dircopy.Foreign, follows no link below dir, and writes only the blocks that differ. Nothing else may use dir meanwhile.
// It syncs nothing. If it fails or is interrupted, it can be repeated.
func (r *Reader) Checkout(ctx context.Context, dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()

	c := checkout{ctx: ctx, reader: r, root: root, firstNames: map[uint64]string{}}
	if err := c.fillDir(Top); err != nil {
		return fmt.Errorf("check out to %s: %w", dir, err)
	}
	if c.names != r.head.Names {
		return fmt.Errorf("check out to %s: found %d names, want %d: %w", dir, c.names, r.head.Names, ErrDamaged)
	}
	return nil
}

type checkout struct {
	ctx        context.Context
	reader     *Reader
	root       *os.Root
	firstNames map[uint64]string // of the files that have been written
	names      uint64
	writer     blockWriter
}

func (c *checkout) path(name string) string { return filepath.Join(c.root.Name(), name) }

// fillDir corrects the entries of an existing directory.
func (c *checkout) fillDir(dir string) error {
	if err := c.permit(dir, 0o700); err != nil {
		return err
	}
	if err := c.removeUnwanted(dir); err != nil {
		return err
	}

	return c.reader.Children(dir, func(name string, n Node) error {
		if err := c.ctx.Err(); err != nil {
			return err
		}
		c.names++

		switch n.Mode.Type() {
		case fs.ModeDir:
			return c.writeDir(name, n.Meta)
		case fs.ModeSymlink:
			return c.root.Symlink(n.Target, name)
		case fs.ModeNamedPipe:
			return c.writePipe(name, n.Meta)
		}
		return c.writeFile(name, n.File)
	})
}

// permit adds permissions to an entry, if it exists.
func (c *checkout) permit(name string, needed fs.FileMode) error {
	info, err := c.root.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || info.Mode()&needed == needed {
		return err
	}
	return dircopy.SetMode(c.root.Chmod, name, info.Mode()|needed)
}

// removeUnwanted leaves only the directories and files of dir that can be corrected in place.
func (c *checkout) removeUnwanted(dir string) error {
	bases, err := ReadNames(c.root, dir)
	if err != nil {
		return err
	}

	for _, base := range bases {
		name := path.Join(dir, base)
		isKept, err := c.canKeep(name)
		if err != nil {
			return err
		}
		if isKept {
			continue
		}
		if err := dircopy.Remove(c.path(name)); err != nil {
			return err
		}
	}
	return nil
}

// ReadNames returns the names of a directory's entries.
func ReadNames(root *os.Root, dir string) ([]string, error) {
	f, err := root.OpenFile(dir, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.Readdirnames(0)
}

func (c *checkout) canKeep(name string) (bool, error) {
	info, err := c.root.Lstat(name)
	if err != nil {
		return false, err
	}
	n, isWanted, err := c.reader.Node(name)
	if err != nil {
		return false, err
	}

	switch {
	case !isWanted:
		return dircopy.KindOf(c.path(name), info, path.Dir(name) == Top) == dircopy.Foreign, nil
	case info.Mode().Type() != n.Mode.Type():
		return false, nil
	case !info.Mode().IsRegular():
		return info.IsDir(), nil
	}

	// A write would also change the file's other names, which may lie outside.
	_, isShared := dircopy.Identify(info)
	return !isShared && dircopy.IsOwn(info), nil
}

func (c *checkout) writeDir(name string, meta Meta) error {
	if err := c.root.Mkdir(name, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := c.fillDir(name); err != nil {
		return err
	}

	f, err := c.root.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := meta.Attributes.Apply(f); err != nil {
		return err
	}
	return c.setModeAndTime(name, meta)
}

func (c *checkout) writePipe(name string, meta Meta) error {
	if err := dircopy.MakePipe(c.path(name)); err != nil {
		return err
	}
	return c.setModeAndTime(name, meta)
}

func (c *checkout) setModeAndTime(name string, meta Meta) error {
	if err := c.root.Chtimes(name, time.Time{}, time.Unix(0, meta.ModTime)); err != nil {
		return err
	}
	return dircopy.SetMode(c.root.Chmod, name, meta.Mode)
}

func (c *checkout) writeFile(name string, file uint64) error {
	if first, ok := c.firstNames[file]; ok {
		if err := c.root.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return c.root.Link(first, name)
	}
	c.firstNames[file] = name

	inode, err := c.reader.Inode(file)
	if err != nil {
		return err
	}
	if err := c.permit(name, 0o600); err != nil {
		return err
	}
	f, err := c.root.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}

	err = c.writeContent(f, file, inode)
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return c.setModeAndTime(name, inode.Meta)
}

func (c *checkout) writeContent(f *os.File, file uint64, inode Inode) error {
	if err := f.Truncate(inode.Size); err != nil {
		return err
	}

	c.writer.file = f
	err := c.reader.Compare(file, f, inode.Size, func(number uint64, stored, actual []byte) error {
		if err := c.ctx.Err(); err != nil || bytes.Equal(stored, actual) {
			return err
		}
		if stored == nil {
			stored = zeros[:len(actual)]
		}
		return c.writer.write(int64(number)*BlockSize, stored)
	})
	if err != nil {
		return err
	}

	if err := c.writer.flush(); err != nil {
		return err
	}
	return inode.Attributes.Apply(f)
}

// A blockWriter joins adjacent blocks into one write.
type blockWriter struct {
	file    *os.File
	offset  int64 // of pending
	pending []byte
}

func (w *blockWriter) write(offset int64, block []byte) error {
	isAdjacent := offset == w.offset+int64(len(w.pending))
	if !isAdjacent || len(w.pending) >= readSize {
		if err := w.flush(); err != nil {
			return err
		}
		w.offset = offset
	}
	w.pending = append(w.pending, block...)
	return nil
}

func (w *blockWriter) flush() error {
	err := dircopy.WriteSparse(w.file, w.pending, w.offset)
	w.pending = w.pending[:0]
	return err
}
