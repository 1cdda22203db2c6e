package dircopy

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"
)

// BlockSize is the unit of ReadBlocks, in bytes.
const BlockSize = 16 << 10

// ReadBlocks calls use for each block of a file that has anything but zeros, up to size. It reads no holes. The length
// of buffer must be a multiple of BlockSize.
func ReadBlocks(f *os.File, size int64, buffer []byte, use func(offset int64, block []byte) error) error {
	return ReadBlocksFrom(f, 0, size, buffer, use)
}

// ReadBlocksFrom is like ReadBlocks, but begins at a multiple of BlockSize.
func ReadBlocksFrom(f *os.File, offset, size int64, buffer []byte, use func(offset int64, block []byte) error) error {
	for offset < size {
		start, length := offset, size-offset
		if size > BlockSize {
			start, length = findData(f, offset, size)
		}
		if length == 0 || start >= size {
			return nil
		}
		offset = start - start%BlockSize
		end := min(size, (start+length+BlockSize-1)/BlockSize*BlockSize)

		for offset < end {
			n, readErr := f.ReadAt(buffer[:min(end-offset, int64(len(buffer)))], offset)
			for block := range slices.Chunk(buffer[:n], BlockSize) {
				if !isZero(block) {
					if err := use(offset, block); err != nil {
						return err
					}
				}
				offset += int64(len(block))
			}
			if readErr == io.EOF { // the file has shrunk
				return nil
			}
			if readErr != nil {
				return readErr
			}
		}
	}
	return nil
}

var zeros [unpackStep]byte

// isZero reports whether at most unpackStep bytes are all zeros.
func isZero(p []byte) bool { return bytes.Equal(p, zeros[:len(p)]) }

// WriteSparse is like f.WriteAt, but turns pages of zeros into holes. Those do not extend the file.
func WriteSparse(f *os.File, p []byte, offset int64) error {
	pageAt := func(i int) []byte { return p[i:min(i+pageSize, len(p))] }
	for len(p) > 0 {
		isHole := isZero(pageAt(0))
		n := 0
		for n < len(p) && isZero(pageAt(n)) == isHole {
			n += len(pageAt(n))
		}

		if !isHole || !PunchHole(f, offset, int64(n)) {
			if _, err := f.WriteAt(p[:n], offset); err != nil {
				return err
			}
		}
		p = p[n:]
		offset += int64(n)
	}
	return nil
}

// Attributes are the extended attributes that programs set, by their full names. The others, such as ACLs and security
// labels, refer to one machine's users and policy, as a file's owner does.
type Attributes map[string]string

const attributePrefix = "user."

// ReadAttributes returns those of a file or directory. A file system that cannot store any has none.
func ReadAttributes(f *os.File) (Attributes, error) {
	names, err := listAttributes(f)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return nil, fmt.Errorf("list the extended attributes of %s: %w", f.Name(), err)
	}

	var all Attributes
	for name := range strings.SplitSeq(names, "\x00") {
		if !strings.HasPrefix(name, attributePrefix) {
			continue
		}
		value, err := getAttribute(f, name)
		if errors.Is(err, errNoAttribute) { // a running program has removed it
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("read the extended attribute %q of %s: %w", name, f.Name(), err)
		}

		if all == nil {
			all = Attributes{}
		}
		all[name] = value
	}
	return all, nil
}

// Apply replaces the attributes of a file or directory, whose mode must allow writing.
func (a Attributes) Apply(f *os.File) error {
	old, err := ReadAttributes(f)
	if err != nil || maps.Equal(old, a) {
		return err
	}
	for name := range old {
		if err := removeAttribute(f, name); err != nil {
			return fmt.Errorf("remove the extended attribute %q of %s: %w", name, f.Name(), err)
		}
	}

	for name, value := range a {
		if !strings.HasPrefix(name, attributePrefix) {
			continue
		}
		if err := setAttribute(f, name, value); err != nil {
			return fmt.Errorf("set the extended attribute %q of %s: %w", name, f.Name(), err)
		}
	}
	return nil
}

// An opener is os.OpenFile, or that method of an os.Root.
type opener func(name string, flag int, perm fs.FileMode) (*os.File, error)

// attributesAt is like ReadAttributes, for a path.
func attributesAt(path string) (Attributes, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return ReadAttributes(f)
}

// applyTo is like Apply, for a name.
func (a Attributes) applyTo(open opener, name string) error {
	f, err := open(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	return a.Apply(f)
}
