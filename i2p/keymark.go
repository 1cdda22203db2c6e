package i2p

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
)

// A private site's keys say so at the start of their private encryption key. Only the obsolete LeaseSet of type 1
// could use that key, and any bytes are valid there, so i2pd and Java I2P read such a file like any other.

const (
	privacyPrefix = "onelease-private "
	// privacyMarkSize is the size of the shortest private encryption key. Zeros follow the kind.
	privacyMarkSize = 32
)

// Privacy returns the kind of private site that the keys belong to, such as "x25519", or "" if they do not say so.
// Onelease refuses to serve such keys publicly.
func (k *Keys) Privacy() string {
	if len(k.Encryption) < privacyMarkSize {
		return ""
	}
	kind, isMarked := bytes.CutPrefix(k.Encryption[:privacyMarkSize], []byte(privacyPrefix))
	if !isMarked {
		return ""
	}
	return string(bytes.TrimRight(kind, "\x00"))
}

// WithPrivacy returns the same Destination's keys with another result of Privacy, which has at most 15 bytes.
// The kind "" allows a public site again. k is unchanged.
func (k *Keys) WithPrivacy(kind string) *Keys {
	if kind == k.Privacy() {
		return k
	}

	var mark [privacyMarkSize]byte
	if kind != "" {
		copy(mark[:], privacyPrefix+kind)
	}
	changed := *k
	changed.Encryption = bytes.Clone(k.Encryption)
	copy(changed.Encryption, mark[:])
	return &changed
}

// MarkKeyFile makes the key file at path say that its site is private, if it holds the keys of destination. It
// overwrites only the unused key, in place, so the file keeps its owner and its links, and a crash cannot damage it.
func MarkKeyFile(path string, destination Hash, kind string) error {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() { // opening a pipe again would block
		return fmt.Errorf("mark key file %s as private: it is no regular file: %w", path, ErrUnsupported)
	}

	keys, err := ReadKeyFile(path)
	if err != nil {
		return err
	}
	if keys.Destination.Hash() != destination || keys.Privacy() == kind {
		return nil
	}

	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err == nil {
		err = errors.Join(overwriteKeys(f, keys, keys.WithPrivacy(kind)), f.Close())
	}
	if err != nil {
		return fmt.Errorf("mark key file %s as private: %w", path, err)
	}
	return nil
}

// HasPlainKeys reports whether a file has keys in an encoding that MarkKeyFile can change.
func HasPlainKeys(path string, keys *Keys) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()

	content, _ := io.ReadAll(io.LimitReader(f, maxKeyFile)) // a part does not contain the keys
	defer clear(content)
	return bytes.Contains(content, keys.Bytes()) || bytes.Contains(content, []byte(keys.Base64()))
}

// overwriteKeys replaces the encoding of old in f by that of next, which has the same size.
func overwriteKeys(f *os.File, old, next *Keys) error {
	content, err := io.ReadAll(io.LimitReader(f, maxKeyFile))
	defer clear(content)
	if err != nil {
		return err
	}

	offset := bytes.Index(content, old.Bytes())
	replacement := next.Bytes()
	if offset < 0 {
		offset = bytes.Index(content, []byte(old.Base64()))
		replacement = []byte(next.Base64())
	}
	defer clear(replacement)
	if offset < 0 {
		return fmt.Errorf("its text is wrapped or recoded: %w", ErrUnsupported)
	}

	if _, err := f.WriteAt(replacement, int64(offset)); err != nil {
		return err
	}
	return f.Sync()
}
