package dircopy

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"time"
)

// ErrArchive means that an archive is damaged or truncated, or that no Archiver has written it.
var ErrArchive = errors.New("invalid archive")

// Unpack creates dir from what an Archiver has written, and makes it durable. The files belong to this user. After an
// error dir does not exist, unless it did before. Unpack reads nothing beyond the archive's end.
func Unpack(ctx context.Context, dir string, archive io.Reader) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}

	root, err := os.OpenRoot(dir)
	if err == nil {
		u := unpacker{ctx: ctx, root: root, buffer: make([]byte, unpackStep)}
		err = errors.Join(walkArchive(archive, u.create, u.finish), root.Close())
	}
	if err == nil {
		err = Sync(dir)
	}
	if err != nil {
		return errors.Join(err, Remove(dir))
	}
	return nil
}

// CheckArchive reads an archive as Unpack would, but writes nothing.
func CheckArchive(archive io.Reader) error {
	return walkArchive(archive, func(*tar.Header, io.Reader) error { return nil }, func(*tar.Header) error { return nil })
}

// walkArchive calls enter for each entry, and leave for each directory after its content. The names are clean.
//
// Each entry must lie in a directory that has been entered and not left. That keeps every write inside the archive's own
// directories, whatever links it has, and needs no memory for earlier entries.
func walkArchive(archive io.Reader, enter func(*tar.Header, io.Reader) error, leave func(*tar.Header) error) error {
	entries := tar.NewReader(untilTrailer{archive})
	top, err := entries.Next()
	if err != nil || top.Typeflag != tar.TypeDir || path.Clean(top.Name) != "." {
		return fmt.Errorf("%w: it does not begin with the directory ./", ErrArchive)
	}
	top.Name = "."

	for open := []*tar.Header{top}; len(open) > 0; {
		h, err := entries.Next()
		isEnd := err == io.EOF
		if err == nil {
			err = checkEntry(h)
		}
		if err != nil && !isEnd {
			return fmt.Errorf("%w: %w", ErrArchive, err)
		}

		for len(open) > 0 && (isEnd || open[len(open)-1].Name != path.Dir(h.Name)) {
			if err := leave(open[len(open)-1]); err != nil {
				return err
			}
			open = open[:len(open)-1]
		}
		if isEnd {
			break
		}
		if len(open) == 0 {
			return fmt.Errorf("%w: %.200q does not follow its directory", ErrArchive, h.Name)
		}

		if err := enter(h, entries); err != nil {
			return err
		}
		if h.Typeflag == tar.TypeDir {
			open = append(open, h)
		}
	}
	return nil
}

// untilTrailer reports the end of its input as an error. Package tar would accept an archive that is cut before a header.
type untilTrailer struct{ io.Reader }

func (r untilTrailer) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	switch {
	case err != io.EOF:
		return n, err
	case n > 0:
		return n, nil
	}
	return 0, io.ErrUnexpectedEOF
}

// checkEntry validates an entry other than the first, and cleans its name.
func checkEntry(h *tar.Header) error {
	h.Name = path.Clean(h.Name)
	switch {
	case h.Name == "." || !filepath.IsLocal(h.Name):
		return fmt.Errorf("%.200q lies outside the directory", h.Name)
	case isReserved(path.Base(h.Name), path.Dir(h.Name) == "."): // such entries direct the restore of a copy
		return fmt.Errorf("%.200q has a reserved name", h.Name)
	case h.Typeflag == tar.TypeLink && !filepath.IsLocal(h.Linkname):
		return fmt.Errorf("%.200q is a hard link to a file outside the directory", h.Name)
	}

	switch h.Typeflag {
	case tar.TypeDir, tar.TypeReg, tar.TypeLink, tar.TypeSymlink, tar.TypeFifo:
		return nil
	}
	return fmt.Errorf("%.200q has the unsupported type %q", h.Name, h.Typeflag)
}

// unpackStep is the number of bytes that are written at a time.
const unpackStep = 64 << 10

// An unpacker is the state of Unpack.
type unpacker struct {
	ctx    context.Context
	root   *os.Root
	buffer []byte
}

func (u *unpacker) create(h *tar.Header, content io.Reader) (err error) {
	if err := context.Cause(u.ctx); err != nil {
		return err
	}
	switch h.Typeflag {
	case tar.TypeDir:
		return u.root.Mkdir(h.Name, 0o700)
	case tar.TypeLink:
		return u.root.Link(h.Linkname, h.Name)
	case tar.TypeSymlink:
		return u.root.Symlink(h.Linkname, h.Name)
	case tar.TypeFifo:
		err = MakePipe(filepath.Join(u.root.Name(), h.Name))
	default:
		err = u.createFile(h, content)
	}
	if err != nil {
		return err
	}
	return u.finish(h)
}

// finish sets an entry's attributes, time and mode. The owner may have changed, so no program stays setuid or setgid.
func (u *unpacker) finish(h *tar.Header) error {
	kept := fs.ModePerm
	if h.Typeflag == tar.TypeDir {
		kept |= fs.ModeSetgid | fs.ModeSticky
	}
	if attributes := attributesIn(h); len(attributes) > 0 {
		if err := attributes.applyTo(u.root.OpenFile, h.Name); err != nil {
			return err
		}
	}
	if err := u.root.Chtimes(h.Name, time.Time{}, h.ModTime); err != nil {
		return err
	}
	return SetMode(u.root.Chmod, h.Name, h.FileInfo().Mode()&kept)
}

func (u *unpacker) createFile(h *tar.Header, content io.Reader) error {
	f, err := u.root.OpenFile(h.Name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(u.fill(f, h, content), f.Close())
}

func (u *unpacker) fill(f *os.File, h *tar.Header, content io.Reader) error {
	hasHoles := h.PAXRecords["GNU.sparse.major"] != ""
	if hasHoles {
		if err := f.Truncate(h.Size); err != nil {
			return err
		}
	}

	for offset := int64(0); offset < h.Size; offset += unpackStep {
		if err := context.Cause(u.ctx); err != nil {
			return err
		}
		part := u.buffer[:min(unpackStep, h.Size-offset)]
		if _, err := io.ReadFull(content, part); err != nil {
			return fmt.Errorf("%w: %w", ErrArchive, err)
		}

		var err error
		switch {
		case !hasHoles:
			_, err = f.WriteAt(part, offset)
		case !isZero(part):
			err = WriteSparse(f, part, offset)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
