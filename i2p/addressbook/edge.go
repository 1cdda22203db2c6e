package addressbook

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
)

// i2pd keeps its address book in its data directory:
//
//	addressbook/addresses.csv     lines of NAME,ADDRESS, with a b32 or b33 address that lacks its suffix
//	addressbook/bX/ADDRESS.b32    the Destination in binary, if i2pd has it; X is the address's first character
//
// The directory belongs to another user. Its files are therefore opened without leaving it, and their
// contents are never logged.
const (
	edgeIndex = "addressbook/addresses.csv"
	// rewriteTime is how long i2pd may take to write the index, which it does in place.
	rewriteTime = 5 * time.Second
	// maxDestination is far above the size of any Destination, in bytes.
	maxDestination = 4 << 10
)

// An edgeBook is the last readable version of an i2pd's address book.
type edgeBook struct {
	dir       string
	info      os.FileInfo       // of that version
	addresses map[string]string // by host name
	former    map[string]string // the version before, which completes an unfinished one
	failed    bool              // an error has been logged
}

// address returns the b32 or b33 address of a host name.
func (e *edgeBook) address(name string, log *slog.Logger) (string, bool) {
	err := e.refresh()
	if err != nil && !e.failed {
		log.Warn("cannot read the edge's address book; give this user read access, or set hosts", "edge", e.dir, "err", err)
	}
	e.failed = err != nil

	address, ok := e.addresses[name]
	if !ok && e.info != nil && time.Since(e.info.ModTime()).Abs() < rewriteTime {
		address, ok = e.former[name]
	}
	return address, ok
}

// refresh reads the index if it has changed. An i2pd without an address book has no names.
func (e *edgeBook) refresh() error {
	info, err := os.Stat(filepath.Join(e.dir, edgeIndex))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		e.info = nil
		e.addresses = nil
		e.former = nil
		return nil
	case err != nil || isSameVersion(e.info, info):
		return err
	}

	content, err := e.read(edgeIndex, maxFile)
	if err != nil {
		return err
	}
	if e.info != nil && info.ModTime().Sub(e.info.ModTime()).Abs() >= rewriteTime {
		e.former = e.addresses
	}
	e.info = info
	e.addresses = parseIndex(string(content))
	return nil
}

// parseIndex returns the valid entries of an index. The last entry for a name wins, as in i2pd.
func parseIndex(content string) map[string]string {
	addresses := map[string]string{}
	for line := range strings.Lines(content) {
		name, address, _ := strings.Cut(strings.TrimSpace(line), ",")
		address += ".b32.i2p"
		if _, err := i2p.ParseBase32(address); err == nil || isB33(address) {
			addresses[i2p.HostName(name)] = i2p.HostName(address)
		}
	}
	return addresses
}

func isB33(address string) bool {
	_, err := blind.ParseAddress(address)
	return err == nil
}

// destination returns the stored Destination of an address that parseIndex has accepted.
func (e *edgeBook) destination(address string) (i2p.Destination, bool) {
	file := filepath.Join("addressbook", "b"+address[:1], strings.TrimSuffix(address, ".i2p"))
	content, err := e.read(file, maxDestination)
	if err != nil {
		return i2p.Destination{}, false
	}
	dest, _, err := i2p.ParseDestination(content)
	return dest, err == nil && hasAddress(dest, address)
}

// hasAddress reports whether a b32 or b33 address is dest's.
func hasAddress(dest i2p.Destination, address string) bool {
	if private, err := blind.ParseAddress(address); err == nil {
		return private.Names(dest)
	}
	return dest.Base32() == address
}

// read returns a regular file of the data directory, which may have up to limit bytes.
func (e *edgeBook) read(name string, limit int64) ([]byte, error) {
	root, err := os.OpenRoot(e.dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	f, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // opening a pipe would block
	if err != nil {
		return nil, err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() || info.Size() > limit {
		return nil, fmt.Errorf("%s: want a regular file of at most %d bytes", name, limit)
	}
	return io.ReadAll(io.LimitReader(f, limit))
}
