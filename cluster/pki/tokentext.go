package pki

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/internal/userfile"
)

// Errors of ParseToken, for tokens that were damaged in transit. Each wraps ErrInvalid.
var (
	// ErrTokenPrefix means that the text is not a token, or is a token of another version.
	ErrTokenPrefix = fmt.Errorf("not a join token: %w", ErrInvalid)
	// ErrTokenTruncated means that the end of the token is missing.
	ErrTokenTruncated = fmt.Errorf("the end of the join token is missing: %w", ErrInvalid)
	// ErrTokenChecksum means that the token has wrong or extra characters.
	ErrTokenChecksum = fmt.Errorf("the join token was altered in transit: %w", ErrInvalid)
)

const (
	tokenPrefix  = "onelease-join-v1."
	tokenFamily  = "onelease-join-"
	headSize     = 2 // bytes that give the length of the body
	checksumSize = 4
	// maxToken is an upper bound on the length of a token, in characters.
	maxToken = 8 << 10
)

// tokenText is base64url (RFC 4648, section 5) without padding: a double click
// selects all of it, and no shell needs quotes around it.
var tokenText = base64.RawURLEncoding

// Text returns the token in the form that is given to the node's operator. It is secret.
//
// The prefix is followed by, in base64url: the length of the body (2 bytes, big endian), the body,
// and the first four bytes of the SHA-256 of prefix, length and body. The body consists of the
// secret (32), CA (32), cluster (16) and expiry (8, Unix seconds); the invite, role and name, each
// preceded by a length byte; the number of addresses (1); and each address, preceded by a length
// byte.
func (t *Token) Text() string {
	body := t.appendBody(nil)
	b := binary.BigEndian.AppendUint16(nil, uint16(len(body)))
	b = append(b, body...)
	b = append(b, checksum(b)...)
	return tokenPrefix + tokenText.EncodeToString(b)
}

func (t *Token) appendBody(b []byte) []byte {
	cluster, _ := hex.DecodeString(t.Node.Cluster)
	b = slices.Concat(b, t.Secret(), t.CA[:], cluster)
	b = binary.BigEndian.AppendUint64(b, uint64(t.Expires.Unix()))
	for _, s := range []string{t.Invite, string(t.Node.Role), t.Node.Name} {
		b = appendShort(b, s)
	}
	b = append(b, byte(len(t.Balancers)))
	for _, address := range t.Balancers {
		b = appendShort(b, address)
	}
	return b
}

func appendShort(b []byte, s string) []byte { return append(append(b, byte(len(s))), s...) }

func checksum(b []byte) []byte {
	sum := sha256.Sum256(append([]byte(tokenPrefix), b...))
	return sum[:checksumSize]
}

// HasToken reports whether text contains a token, or the start of one.
func HasToken(text string) bool { return tokenPattern.MatchString(text) }

// RedactTokens replaces the tokens in text, such as an error that quotes an argument.
func RedactTokens(text string) string { return tokenPattern.ReplaceAllString(text, "(a join token)") }

var tokenPattern = regexp.MustCompile(tokenFamily + `v\d+\.[\w-]{16,}`)

// ParseToken parses a token's Text, ignoring white space and quotes in and around it.
// ErrTokenPrefix, ErrTokenTruncated and ErrTokenChecksum indicate how it was miscopied; an intact
// token may still be refused by the cluster. No error contains any of the text.
func ParseToken(text string) (*Token, error) {
	text = userfile.Unwrap(text[:min(len(text), 2*maxToken)])
	encoded, ok := strings.CutPrefix(text, tokenPrefix)
	if !ok {
		return nil, prefixError(text)
	}
	body, err := tokenBody(encoded)
	if err != nil {
		return nil, err
	}
	t := &Token{}
	r := &tokenReader{b: body}
	r.token(t)
	if r.short || len(r.b) > 0 {
		return nil, fmt.Errorf("join token: fields do not match the length: %w", ErrInvalid)
	}
	if err := t.validate(); err != nil {
		return nil, fmt.Errorf("join token: %w", err)
	}
	return t, nil
}

func prefixError(text string) error {
	if strings.HasPrefix(text, tokenFamily) {
		return fmt.Errorf("%w; its version differs from %s; create the token with this version, or upgrade this program", ErrTokenPrefix, tokenPrefix)
	}
	return fmt.Errorf("%w; a token begins with %s; copy all of it", ErrTokenPrefix, tokenPrefix)
}

// tokenBody decodes the base64, and checks the length and checksum.
func tokenBody(encoded string) ([]byte, error) {
	if len(encoded) > maxToken {
		return nil, fmt.Errorf("%w: over %d characters; copy it again", ErrTokenChecksum, maxToken)
	}
	whole := encoded
	if len(whole)%4 == 1 { // not a valid base64 length: truncated within a byte
		whole = whole[:len(whole)-1]
	}
	b, err := tokenText.DecodeString(whole)
	if err != nil {
		return nil, fmt.Errorf("%w: invalid character; copy it again", ErrTokenChecksum)
	}
	if len(b) < headSize {
		return nil, fmt.Errorf("%w; copy all of it", ErrTokenTruncated)
	}
	size := headSize + int(binary.BigEndian.Uint16(b)) + checksumSize
	length := tokenText.EncodedLen(size)
	switch end := size - checksumSize; {
	case len(encoded) < length:
		return nil, fmt.Errorf("%w: %d characters of %d; copy all of it", ErrTokenTruncated, len(encoded), length)
	case len(encoded) > length:
		return nil, fmt.Errorf("%w: %d characters, want %d; copy it again", ErrTokenChecksum, len(encoded), length)
	case !bytes.Equal(b[end:], checksum(b[:end])), tokenText.EncodeToString(b) != encoded:
		return nil, fmt.Errorf("%w: a character is wrong; copy it again", ErrTokenChecksum)
	default:
		return b[headSize:end], nil
	}
}

// tokenReader consumes fields from b. After a short read, all fields are empty.
type tokenReader struct {
	b     []byte
	short bool
}

func (r *tokenReader) token(t *Token) {
	var secret [secretSize]byte
	copy(secret[:], r.next(secretSize))
	t.secret = hide(secret)
	copy(t.CA[:], r.next(len(t.CA)))
	t.Node.Cluster = hex.EncodeToString(r.next(clusterSize))
	if b := r.next(8); b != nil {
		t.Expires = time.Unix(int64(binary.BigEndian.Uint64(b)), 0).UTC()
	}
	t.Invite = r.text()
	t.Node.Role = Role(r.text())
	t.Node.Name = r.text()
	for n := r.byte(); n > 0 && !r.short; n-- {
		t.Balancers = append(t.Balancers, r.text())
	}
}

func (r *tokenReader) next(n int) []byte {
	r.short = r.short || len(r.b) < n
	if r.short {
		return nil
	}
	field := r.b[:n]
	r.b = r.b[n:]
	return field
}

func (r *tokenReader) byte() byte {
	if b := r.next(1); b != nil {
		return b[0]
	}
	return 0
}

func (r *tokenReader) text() string { return string(r.next(int(r.byte()))) }
