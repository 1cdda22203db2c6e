package keystore

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"filippo.io/age"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/userfile"
)

var (
	// ErrWrongSecret means that the passphrase or identity does not open the file.
	ErrWrongSecret = errors.New("wrong secret")
	// ErrDamaged means that the file was modified or truncated, or is another kind of file.
	ErrDamaged = errors.New("damaged key file")
	// ErrInvalid means that a secret or a key cannot be used.
	ErrInvalid = errors.New("invalid")
	// ErrPermissions means that other users can read the file of a secret.
	ErrPermissions = userfile.ErrPermissions
	// ErrDestination means that the keys do not belong to the cluster's Destination.
	ErrDestination = errors.New("keys belong to another Destination")
)

// Create seals keys in a new file at path with mode 0600. It writes the file completely or not at
// all, and does not replace an existing one (fs.ErrExist).
func Create(path string, keys *i2p.Keys, s *Secret) error {
	sealed, err := seal(keys, s)
	if err != nil {
		return fmt.Errorf("create key file %s: %w", path, err)
	}
	return writeNew("create", path, sealed)
}

// Replace is like Create, but replaces the file at path atomically. The caller must have opened it.
func Replace(path string, keys *i2p.Keys, s *Secret) error {
	sealed, err := seal(keys, s)
	if err == nil {
		err = atomicfile.Replace(path, sealed, 0o600)
	}
	if err != nil {
		return fmt.Errorf("replace key file %s: %w", path, err)
	}
	return nil
}

// Open returns the keys in the file at path. The errors are ErrWrongSecret, ErrDamaged and those of
// the file system. The caller must check the Destination, since the public half of an identity is
// enough to create such a file.
func Open(path string, s *Secret) (*i2p.Keys, error) {
	sealed, err := readSealed(path)
	if err != nil {
		return nil, fmt.Errorf("open key file: %w", err)
	}
	keys, err := unseal(sealed, s)
	if err != nil {
		return nil, fmt.Errorf("open key file %s: %w", path, userfile.ExplainBinary(err, sealed))
	}
	return keys, nil
}

// ReadSealed returns the content of the file at path, for another balancer. It checks that this
// is an age file (ErrDamaged), but not that it is complete.
func ReadSealed(path string) ([]byte, error) {
	sealed, err := readSealed(path)
	if err == nil {
		err = checkSealed(sealed)
	}
	if err != nil {
		return nil, fmt.Errorf("read key file %s: %w", path, userfile.ExplainBinary(err, sealed))
	}
	return sealed, nil
}

// WriteSealed writes the result of ReadSealed on another balancer, as Create does.
func WriteSealed(path string, sealed []byte) error {
	if err := checkSealed(sealed); err != nil {
		return fmt.Errorf("write key file %s: %w; ask another balancer", path, err)
	}
	return writeNew("write", path, sealed)
}

func readSealed(path string) ([]byte, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w; create one with \"onelease cluster init\", or fetch it with \"onelease cluster join\"; without one, unlock the balancer with \"onelease cluster unlock\"", err)
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, maxSealed+1))
	if err == nil && len(b) > maxSealed {
		err = fmt.Errorf("%s has over %d bytes: %w", path, maxSealed, ErrDamaged)
	}
	return b, err
}

func writeNew(op, path string, content []byte) error {
	err := atomicfile.New(path, content, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s key file %s: %w; it may be the only copy of a Destination's key: give another name, or move it away first",
			op, path, fs.ErrExist)
	}
	if err != nil {
		return fmt.Errorf("%s key file: %w", op, err)
	}
	return nil
}

// maxSealed is an upper bound on the size of a sealed key file, in bytes: the largest known keys
// take 4.6 KB, and age adds a header.
const maxSealed = 16 << 10

// seal encrypts the keys.
func seal(keys *i2p.Keys, s *Secret) ([]byte, error) {
	plain := keys.Bytes()
	defer clear(plain)
	if _, err := i2p.ParseKeys(plain); err != nil {
		return nil, fmt.Errorf("the keys cannot be used: %w: %w", ErrInvalid, err)
	}
	recipient, err := s.seal()
	if err != nil {
		return nil, err
	}
	var sealed bytes.Buffer
	w, err := age.Encrypt(&sealed, recipient)
	if err != nil {
		return nil, err
	}
	_, err = w.Write(plain)
	if err = errors.Join(err, w.Close()); err != nil {
		return nil, err
	}
	return sealed.Bytes(), nil
}

// unseal decrypts the keys. Its errors are ErrWrongSecret and ErrDamaged.
func unseal(sealed []byte, s *Secret) (*i2p.Keys, error) {
	if err := checkSealed(sealed); err != nil {
		return nil, err
	}
	r, err := decrypt(sealed, s.open)
	if mismatch := new(age.NoIdentityMatchError); errors.As(err, &mismatch) && s.openLegacy != nil {
		if old, oldErr := decrypt(sealed, s.openLegacy); oldErr == nil {
			r, err = old, nil
			s.usedLegacy.Store(true)
		}
	}
	if err != nil {
		return nil, openError(err, s)
	}
	plain, err := io.ReadAll(r)
	defer clear(plain)
	if err != nil {
		return nil, damaged(err)
	}
	keys, err := i2p.ParseKeys(plain)
	if err != nil {
		return nil, fmt.Errorf("%w: the sealed content is not a Destination's keys: %w", ErrDamaged, err)
	}
	return keys, nil
}

func decrypt(sealed []byte, open func() (age.Identity, error)) (io.Reader, error) {
	identity, err := open()
	if err != nil {
		return nil, err
	}
	return age.Decrypt(bytes.NewReader(sealed), identity)
}

// openError distinguishes a wrong secret from a damaged file if possible. Damage in the few header
// bytes that the secret decrypts looks like a wrong secret.
func openError(err error, s *Secret) error {
	var mismatch *age.NoIdentityMatchError
	if !errors.As(err, &mismatch) {
		return damaged(err)
	}
	if other := sealedWith(mismatch.StanzaTypes); other != s.kind {
		return fmt.Errorf("%w: the file needs a %s, not the %v", ErrWrongSecret, other, s)
	}
	return fmt.Errorf("%w: the %v does not open the file: use the one given to \"onelease cluster init\" (a damaged file causes the same error; in that case copy another balancer's)",
		ErrWrongSecret, s)
}

func damaged(err error) error {
	return fmt.Errorf("%w: %w; copy this file from another balancer with the same passphrase or identity", ErrDamaged, err)
}

// sealedWith returns the kind of Secret that opens a file with those stanzas.
func sealedWith(stanzas []string) string {
	if slices.Contains(stanzas, "scrypt") {
		return passphraseKind
	}
	return identityKind
}

// checkSealed checks without the secret that this is an age file. It does not return age's own
// error, which quotes the file: that may be a passphrase, or a key that is not sealed.
func checkSealed(sealed []byte) error {
	if len(sealed) > maxSealed {
		return fmt.Errorf("%w: over %d bytes", ErrDamaged, maxSealed)
	}
	if _, err := age.ExtractHeader(bytes.NewReader(sealed)); err != nil {
		return fmt.Errorf("%w: not an age file; want the file that \"onelease cluster init\" created", ErrDamaged)
	}
	return nil
}

// maxIdentity is an upper bound on the size of an identity file, in bytes.
const maxIdentity = 16 << 10

// IdentityFile reads an age-keygen file with exactly one identity. The file must be readable only
// by its owner (ErrPermissions).
func IdentityFile(path string) (*Secret, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("identity: %w; create one with age-keygen", err)
	}
	defer f.Close()
	b, err := readSecret(f, path, maxIdentity, "identity file")
	if err != nil {
		return nil, fmt.Errorf("identity: %w", err)
	}
	defer clear(b)
	identity, recipient, err := parseIdentity(b)
	if err != nil {
		return nil, fmt.Errorf("identity %s: %w", path, err)
	}
	return &Secret{
		kind:   identityKind,
		source: path,
		seal:   func() (age.Recipient, error) { return recipient, nil },
		open:   func() (age.Identity, error) { return identity, nil },
	}, nil
}

// parseIdentity parses an identity file. It does not return age's own errors, which may quote the
// file.
func parseIdentity(b []byte) (age.Identity, age.Recipient, error) {
	var text strings.Builder // age rejects spaces around an identity
	for line := range strings.Lines(string(userfile.Text(b))) {
		text.WriteString(strings.TrimSpace(line) + "\n")
	}
	all, err := age.ParseIdentities(strings.NewReader(text.String()))
	if err != nil || len(all) != 1 {
		return nil, nil, fmt.Errorf("%w: want one line AGE-SECRET-KEY-1..., as age-keygen writes it", ErrInvalid)
	}
	switch i := all[0].(type) {
	case *age.X25519Identity:
		return i, i.Recipient(), nil
	case *age.HybridIdentity:
		return i, i.Recipient(), nil
	}
	return nil, nil, fmt.Errorf("%w: unsupported kind of identity", ErrInvalid)
}
