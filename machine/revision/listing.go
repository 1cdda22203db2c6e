package revision

import (
	"bufio"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"strconv"
	"strings"
)

// An entry is a line of a directory's listing:
//
//	DIGEST SIZE "NAME"
//
// A subdirectory has the zero digest, and precedes its content. There are no links, modes or times.
type entry struct {
	digest Digest
	size   int64
	name   string
}

func (e entry) isDir() bool { return e.digest.IsZero() }

func (e entry) appendTo(listing []byte) []byte {
	return fmt.Appendf(listing, "%s %d %+q\n", e.digest, e.size, e.name)
}

// checkName refuses a name that could lead out of its directory.
func checkName(name string) error {
	if len(name) > maxNameLength {
		return fmt.Errorf("%w: the path %.80q... exceeds %d bytes", ErrInvalid, name, maxNameLength)
	}
	isBelow := filepath.IsLocal(name) && path.Clean(name) == name && name != "."
	if !isBelow || strings.ContainsAny(name, "\x00\\") {
		return fmt.Errorf("%w: %.80q is not a path within a directory", ErrInvalid, name)
	}
	return nil
}

func parseEntry(line string) (e entry, err error) {
	digest, rest, _ := strings.Cut(line, " ")
	size, name, _ := strings.Cut(rest, " ")
	if err := e.digest.UnmarshalText([]byte(digest)); err != nil {
		return e, err
	}

	e.size, err = strconv.ParseInt(size, 10, 64)
	if err != nil || e.size < 0 {
		return e, fmt.Errorf("%w: %.30q is not a size", ErrInvalid, size)
	}

	e.name, err = strconv.Unquote(name)
	if err != nil {
		return e, fmt.Errorf("%w: %.80q is not a quoted name", ErrInvalid, name)
	}
	return e, checkName(e.name)
}

// ListedFiles returns the names of the files of a Directory part, given a stream of its revision's objects.
func ListedFiles(stream io.Reader, p Part) (names map[string]bool, err error) {
	names = map[string]bool{}
	err = readStream(stream, func(d Digest, size int64, content io.Reader) error {
		if d != p.Digest {
			_, err := io.CopyN(io.Discard, content, size)
			return err
		}
		return readListing(io.LimitReader(content, size), func(e entry) error {
			if !e.isDir() {
				names[e.name] = true
			}
			return nil
		})
	})
	return names, err
}

// readListing calls visit for each entry, and stops at the first error.
func readListing(r io.Reader, visit func(entry) error) error {
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		e, err := parseEntry(lines.Text())
		if err == nil {
			err = visit(e)
		}
		if err != nil {
			return err
		}
	}
	return lines.Err()
}
