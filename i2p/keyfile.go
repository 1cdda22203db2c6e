package i2p

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/sitepaths"
	"github.com/onelease/onelease/internal/userfile"
)

// ErrPermissions means that other users of the machine can access a key file.
var ErrPermissions = userfile.ErrPermissions

// A KeyFormat is a format of key files.
type KeyFormat int

const (
	// KeyBinary is Keys.Bytes, as in i2pd's .dat and Java I2P's eepPriv.dat.
	KeyBinary KeyFormat = iota
	// KeyBase64 is Keys.Base64, as in SAM's PRIV, and a newline.
	KeyBase64
)

// maxKeyFile is the maximum size of a key file in bytes. The largest known keys take 4.6 KB, and
// more in base64.
const maxKeyFile = 16 << 10

// String returns "dat" or "base64".
func (f KeyFormat) String() string {
	if f == KeyBase64 {
		return "base64"
	}
	return "dat"
}

// ReadKeyFile reads a key file of either format. It does not check the permissions; see
// CheckKeyFile. The file is from then on hidden from the Destination's plugins in this process.
func ReadKeyFile(path string) (*Keys, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("read key file: %w", err)
	}
	defer f.Close()
	k, _, err := ReadKeys(f)
	if err != nil {
		return nil, fmt.Errorf("key file %s: %w", path, err)
	}

	sitepaths.Record(k.Destination.Hash(), path)
	return k, nil
}

// ReadKeys reads the contents of a key file from r and returns the keys and their format.
func ReadKeys(r io.Reader) (*Keys, KeyFormat, error) {
	b, err := io.ReadAll(io.LimitReader(r, maxKeyFile+1))
	defer clear(b)
	if err != nil {
		return nil, 0, fmt.Errorf("read keys: %w", err)
	}
	if len(b) > maxKeyFile {
		return nil, 0, userfile.Mark(userfile.TooLarge("the content", maxKeyFile, "key file"), ErrInvalid)
	}
	var k *Keys
	format := KeyBinary
	if bytes.Contains(b, []byte("-----BEGIN ")) {
		err = fmt.Errorf("%w: PEM files hold TLS or SSH keys, not Destination keys", ErrInvalid)
	} else if text, ok := findKeyText(b); ok {
		format = KeyBase64
		k, err = parseKeyText(text)
	} else {
		k, err = ParseKeys(b)
		err = userfile.ExplainBinary(err, b)
	}
	if err != nil {
		return nil, 0, fmt.Errorf("%w (want a private key file of i2pd or Java I2P, or the PRIV of SAM's DEST GENERATE)", err)
	}
	return k, format, nil
}

// CheckKeyFile returns ErrPermissions if the group or others may read, write or execute the file at
// path. On Windows, where the mode does not show that, it always returns nil.
func CheckKeyFile(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return fmt.Errorf("check key file: %w", err)
	}
	if err := userfile.CheckPrivate(path, info); err != nil {
		return fmt.Errorf("key file %w", err)
	}
	return nil
}

// WriteKeyFile atomically writes k to path with mode 0600. If the file exists, it returns
// fs.ErrExist, because that file may be the only copy of a Destination's key.
func WriteKeyFile(path string, k *Keys, format KeyFormat) error {
	err := writeKeyFile(atomicfile.New, path, k, format)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("write key file %s: %w; choose another name, or move that file away first", path, fs.ErrExist)
	}
	return err
}

// ReplaceKeyFile is like WriteKeyFile but replaces an existing file atomically. It accepts only
// transient keys, which can be regenerated.
func ReplaceKeyFile(path string, k *Keys, format KeyFormat) error {
	if k.Offline == nil {
		return fmt.Errorf("write key file %s: only transient keys may replace an existing file: %w", path, ErrInvalid)
	}
	return writeKeyFile(atomicfile.Replace, path, k, format)
}

func writeKeyFile(write func(string, []byte, fs.FileMode) error, path string, k *Keys, format KeyFormat) error {
	if _, err := ParseKeys(k.Bytes()); err != nil {
		return fmt.Errorf("write key file %s: %w", path, err)
	}
	content := k.Encode(format)
	defer clear(content)
	if err := write(path, content, 0o600); err != nil {
		return fmt.Errorf("write key file: %w", err)
	}
	return nil
}

// Encode returns the contents of a key file in the given format. The result is secret.
func (k *Keys) Encode(format KeyFormat) []byte {
	if format == KeyBase64 {
		return []byte(k.Base64() + "\n")
	}
	return k.Bytes()
}

// Bytes encodes k as i2pd (.dat) and Java I2P (eepPriv.dat) do: Destination, private encryption
// key, private signing key. With an offline signature, the signing key is all zeros and is followed
// by the offline signature and the transient private key (SAMv3, "SESSION CREATE"). The result is
// secret.
func (k *Keys) Bytes() []byte {
	b := append(k.Destination.Bytes(), k.Encryption...)
	if k.Offline != nil {
		b = append(b, make([]byte, k.Destination.SigType().PrivateSize())...)
		b = k.Offline.AppendTo(b)
	}
	return append(b, k.Signing...)
}

// Base64 returns Bytes in I2P's base64, as in SAM's DEST REPLY PRIV. It is secret.
func (k *Keys) Base64() string { return Base64.EncodeToString(k.Bytes()) }

// ParseKeys parses b, which must hold exactly one encoding as returned by Keys.Bytes. The private
// signing key must belong to the Destination (or to the transient key), and an offline signature
// must verify; its expiry is not checked.
//
// It refuses Ed25519 keys of the first versions of i2pd, which used other bits of the seed's
// hash and so have another public key.
func ParseKeys(b []byte) (*Keys, error) {
	dest, n, err := ParseDestination(b)
	if err != nil {
		return nil, fmt.Errorf("private keys: %w", err)
	}
	if n == len(b) {
		return nil, fmt.Errorf("private keys: input contains only the public part, the Destination: %w", ErrInvalid)
	}
	k := &Keys{Destination: dest}
	rest := b[n:]
	for _, step := range []func([]byte) ([]byte, error){k.parsePrivate, k.parseOffline} {
		if rest, err = step(rest); err != nil {
			return nil, fmt.Errorf("private keys: %w", err)
		}
	}
	if len(rest) > 0 {
		return nil, fmt.Errorf("private keys: %d trailing bytes: %w", len(rest), ErrInvalid)
	}
	if err := k.checkSigning(); err != nil {
		return nil, fmt.Errorf("private keys: %w", err)
	}
	return k, nil
}

// ParseKeysBase64 parses keys in the format of Keys.Base64, which is SAM's PRIV. Surrounding white
// space and embedded line breaks are ignored.
func ParseKeysBase64(s string) (*Keys, error) {
	b, err := decodeBase64(string(bytes.TrimSpace([]byte(s))))
	if err != nil {
		return nil, fmt.Errorf("private keys are not I2P base64: %w", ErrInvalid)
	}
	return ParseKeys(b)
}

// storedSizes are the sizes of private encryption keys in key files. P-256's is padded with
// random bytes. For other types the versions of i2pd differ, and no such Destinations are in
// use.
var storedSizes = map[CryptoType]int{CryptoElGamal: 256, CryptoP256: 256, CryptoX25519: 32}

// parsePrivate reads the encryption and the signing key, and returns the bytes after them.
func (k *Keys) parsePrivate(b []byte) ([]byte, error) {
	encryption, ok := storedSizes[k.Destination.CryptoType()]
	if !ok {
		return nil, fmt.Errorf("encryption type %d: %w", k.Destination.CryptoType(), ErrUnsupported)
	}
	size := encryption + k.Destination.SigType().PrivateSize()
	if len(b) < size {
		return nil, fmt.Errorf("%d bytes after the Destination, want %d: %w", len(b), size, ErrTruncated)
	}
	k.Encryption = bytes.Clone(b[:encryption])
	k.Signing = bytes.Clone(b[encryption:size])
	return b[size:], nil
}

// parseOffline reads the part for offline keys, which follows if Signing is all zeros.
func (k *Keys) parseOffline(b []byte) ([]byte, error) {
	if !bytes.Equal(k.Signing, make([]byte, len(k.Signing))) {
		return b, nil
	}
	if len(b) == 0 {
		return nil, fmt.Errorf("private signing key is all zeros and no offline signature follows: %w", ErrTruncated)
	}
	offline, n, err := ParseOfflineSignature(b, k.Destination.SigType())
	if err != nil {
		return nil, err
	}
	if err := offline.Verify(k.Destination); err != nil {
		return nil, err
	}
	end := n + offline.Key.Type.PrivateSize()
	if len(b) < end {
		return nil, fmt.Errorf("offline signature and transient key have %d bytes, want %d: %w", len(b), end, ErrTruncated)
	}
	k.Offline = offline
	k.Signing = bytes.Clone(b[n:end])
	return b[end:], nil
}

// checkSigning returns an error unless Signing belongs to the public key.
func (k *Keys) checkSigning() error {
	want := k.Destination.SigningKey()
	if k.Offline != nil {
		want = k.Offline.Key
	}
	public, err := derivePublic(want.Type, k.Signing)
	if err != nil {
		return err
	}
	if !bytes.Equal(public, want.Key) {
		return fmt.Errorf("private %v signing key does not match the public one: %w", want.Type, ErrInvalid)
	}
	k.prepared, err = prepare(want.Type, k.Signing)
	return err
}

// findKeyText extracts base64-encoded private keys from a text file. It accepts the forms in which
// people save them: SAM's PRIV value alone or with the rest of its line, quoted, wrapped over
// several lines, and in the text encodings that editors use. It returns false for a binary key
// file, whose certificate contains zero bytes.
func findKeyText(b []byte) (string, bool) {
	plain := userfile.Text(b)
	if len(plain) == 0 || !userfile.IsText(plain) {
		return "", false
	}
	text := withoutAddressLine(string(plain))
	for _, option := range []string{"PRIV=", "DESTINATION="} { // in DEST REPLY, and in SESSION STATUS and CREATE
		if _, after, found := strings.Cut(text, option); found {
			text, _, _ = strings.Cut(strings.TrimLeft(after, `"'`), " ")
			break
		}
	}
	return keyAlphabet.Replace(userfile.Unwrap(text)), true
}

// withoutAddressLine removes the first line of a key file of the Go library sam3, which repeats the
// Destination before the private keys.
func withoutAddressLine(text string) string {
	const minDestination = 512 // characters of base64, without the certificate
	first, rest, _ := strings.Cut(text, "\n")
	if len(first) > minDestination && strings.HasPrefix(rest, first[:minDestination]) {
		return rest
	}
	return text
}

// keyAlphabet replaces the standard alphabet of base64 by I2P's.
var keyAlphabet = strings.NewReplacer("+", "-", "/", "~")

// parseKeyText parses the text returned by findKeyText. Its errors never quote the text.
func parseKeyText(text string) (*Keys, error) {
	k, err := ParseKeysBase64(text)
	if err != nil {
		return nil, fmt.Errorf("the file is text: %w", err)
	}
	return k, nil
}
