package keystore

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"syscall"

	"filippo.io/age"

	"github.com/onelease/onelease/internal/userfile"
)

const (
	// maxPassphrase is the longest passphrase, in bytes.
	maxPassphrase = 1024

	// workFactor is the base-2 logarithm of scrypt's cost, as in the age command: 1 s and 256
	// MiB. Files with a higher one are refused, since they could take hours or all memory.
	workFactor = 18
)

// A Secret opens a sealed key file. Its source is read immediately, since a descriptor can be read
// only once. When printed, logged or encoded as JSON, it shows only its source.
type Secret struct {
	kind   string // passphrase or identity
	source string
	// seal and open return the age recipient and the age identity. They are functions rather than
	// fields that hold the secret, because fmt prints the value behind a pointer if the verb does
	// not match its type.
	seal func() (age.Recipient, error)
	open func() (age.Identity, error)
	// openLegacy is like open, but with the passphrase as earlier versions read it from the same
	// file; nil if there is no such variant. usedLegacy records that openLegacy was needed.
	openLegacy func() (age.Identity, error)
	usedLegacy *atomic.Bool
	// logN is the work factor of new files.
	logN int
}

// Marked reports whether the keys opened only with the passphrase as earlier versions read it,
// including a byte-order mark and empty lines in the file.
func (s Secret) Marked() bool { return s.usedLegacy != nil && s.usedLegacy.Load() }

// The names of the kinds of secrets, for errors.
const (
	passphraseKind = "passphrase"
	identityKind   = "identity"
)

// PassphraseFile reads a passphrase from a file, which must be readable only by its owner
// (ErrPermissions). Trailing newlines and a byte-order mark are ignored.
func PassphraseFile(path string) (*Secret, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("passphrase: %w; name a file that holds it", err)
	}
	defer f.Close()
	return readPassphrase(f, path)
}

// PassphraseFD reads a passphrase from an open descriptor until EOF, and closes it. A file needs
// the same permissions as for PassphraseFile; a pipe is not checked.
func PassphraseFD(fd int) (*Secret, error) {
	source := fmt.Sprintf("descriptor %d", fd)
	f := os.NewFile(uintptr(fd), source)
	if fd < 0 || f == nil {
		return nil, fmt.Errorf("passphrase from %s: %w: want 0 or more", source, ErrInvalid)
	}
	defer f.Close()
	s, err := readPassphrase(f, source)
	if errors.Is(err, syscall.EBADF) {
		return nil, fmt.Errorf("%w; open it for this program: %d< FILE", err, fd)
	}
	return s, err
}

// Passphrase returns a Secret for a passphrase from a prompt. The caller may clear text afterwards.
func Passphrase(text []byte) (*Secret, error) {
	return newPassphrase(text, "a prompt", nil)
}

func readPassphrase(f *os.File, source string) (*Secret, error) {
	b, err := readSecret(f, source, maxPassphrase, "passphrase")
	if err != nil {
		return nil, fmt.Errorf("passphrase: %w", err)
	}
	defer clear(b)
	text := userfile.Text(b)
	defer clear(text)
	return newPassphrase(userfile.TrimNewlines(text), source, trimNewline(b))
}

// trimNewline removes one trailing newline, as earlier versions did.
func trimNewline(b []byte) []byte {
	if line, ok := bytes.CutSuffix(b, []byte("\n")); ok {
		return bytes.TrimSuffix(line, []byte("\r"))
	}
	return b
}

// newPassphrase returns a Secret for a passphrase. legacy is the passphrase as earlier versions
// read it: they kept a byte-order mark and empty lines, and did not decode UTF-16. The Secret also
// opens keys that those versions sealed.
func newPassphrase(text []byte, source string, legacy []byte) (*Secret, error) {
	if len(text) == 0 || len(text) > maxPassphrase {
		return nil, fmt.Errorf("passphrase from %s has %d bytes: %w: want 1 to %d", source, len(text), ErrInvalid, maxPassphrase)
	}
	passphrase := string(text) // age needs a string, which cannot be cleared
	s := &Secret{kind: passphraseKind, source: source, logN: workFactor, usedLegacy: new(atomic.Bool)}
	s.seal = func() (age.Recipient, error) { return scryptRecipient(passphrase, s.logN) }
	s.open = func() (age.Identity, error) { return scryptIdentity(passphrase) }
	old := "\ufeff" + passphrase
	if len(legacy) > 0 && !bytes.Equal(legacy, text) {
		old = string(legacy)
	}
	s.openLegacy = func() (age.Identity, error) { return scryptIdentity(old) }
	return s, nil
}

func scryptRecipient(passphrase string, logN int) (age.Recipient, error) {
	r, err := age.NewScryptRecipient(passphrase)
	if err != nil {
		return nil, err
	}
	r.SetWorkFactor(logN)
	return r, nil
}

func scryptIdentity(passphrase string) (age.Identity, error) {
	i, err := age.NewScryptIdentity(passphrase)
	if err != nil {
		return nil, err
	}
	i.SetMaxWorkFactor(workFactor)
	return i, nil
}

// readSecret reads a private file of up to limit bytes and a newline.
func readSecret(f *os.File, source string, limit int, kind string) ([]byte, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !userfile.IsPrivate(fmt.Sprintf("/proc/self/fd/%d", f.Fd()), info) {
		return nil, fmt.Errorf("%s has mode %04o: %w; run: chmod 600 %s", source, info.Mode().Perm(), ErrPermissions, userfile.Quote(source))
	}

	maxSize := limit + len("\r\n")
	b, err := io.ReadAll(io.LimitReader(f, int64(maxSize)+1))
	if err != nil {
		return nil, err
	}
	if len(b) > maxSize {
		clear(b)
		return nil, userfile.Mark(userfile.TooLarge(source, limit, kind), ErrInvalid)
	}
	return b, nil
}

// String returns the kind and source of the secret.
func (s Secret) String() string { return s.kind + " from " + s.source }

// GoString keeps the secret out of %#v.
func (s Secret) GoString() string { return "keystore.Secret{" + s.String() + "}" }

// MarshalText keeps the secret out of JSON and of structured logs.
func (s Secret) MarshalText() ([]byte, error) { return []byte(s.String()), nil }
