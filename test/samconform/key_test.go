package samconform

import (
	"crypto/sha256"
	"encoding/base32"
	"encoding/base64"
	"encoding/binary"
	"strings"
)

var (
	base64i2p = base64.NewEncoding("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-~")
	base32i2p = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)
)

// Sizes of private signing keys by signature type, in bytes ("Key Certificates"). In SAM's
// private keys they follow the Destination and 256 bytes of private encryption key.
var privateSizes = map[int]int{0: 20, 1: 32, 2: 48, 3: 66, 4: 512, 5: 768, 6: 1024, 7: 32, 8: 32, 11: 32}

// destinationSize returns the size of the Destination at the start of b, or 0 if b is too short. A
// Destination is 384 bytes of keys followed by the certificate's type, length and content.
func destinationSize(b []byte) int {
	const keys = 384
	if len(b) < keys+3 {
		return 0
	}
	if size := keys + 3 + int(binary.BigEndian.Uint16(b[keys+1:])); size <= len(b) {
		return size
	}
	return 0
}

// signatureType returns the type of the Destination's signing key, which is DSA-SHA1 (0) unless a
// key certificate (5) specifies another.
func signatureType(destination []byte) int {
	if destination[384] != 5 || len(destination) < 389 {
		return 0
	}
	return int(binary.BigEndian.Uint16(destination[387:]))
}

// destinationOf extracts the Destination from a SAM private key. Both are in base64.
func (c *check) destinationOf(private string) string {
	b, err := base64i2p.DecodeString(private)
	if err != nil {
		c.fail("the private key is not I2P base64: %v", err)
	}
	size := destinationSize(b)
	if size == 0 || len(b) < 663 {
		c.fail("private key has %d bytes, want at least 663", len(b))
	}
	return base64i2p.EncodeToString(b[:size])
}

// typeOf returns the signature type of a base64 Destination.
func (c *check) typeOf(public string) int {
	b, err := base64i2p.DecodeString(public)
	if err != nil || destinationSize(b) != len(b) {
		c.fail("not a Destination in I2P base64: %d bytes, %v", len(b), err)
	}
	return signatureType(b)
}

// hashOf returns the SHA-256 hash of a base64 Destination.
func hashOf(public string) []byte {
	b, _ := base64i2p.DecodeString(public)
	hash := sha256.Sum256(b)
	return hash[:]
}

// b32 returns the b32 address of a base64 Destination.
func b32(public string) string { return b32OfHash(hashOf(public)) }

func b32OfHash(hash []byte) string { return base32i2p.EncodeToString(hash) + ".b32.i2p" }

// unknownB32 returns the b32 address of a Destination that does not exist.
func unknownB32(seed string) string {
	hash := sha256.Sum256([]byte("nobody " + seed))
	return b32OfHash(hash[:])
}

// unknownDest returns a well-formed base64 Destination that is not hosted anywhere. It has a
// made-up Ed25519 key (certificate 05 0004 0007 0000).
func unknownDest(seed string) string {
	var b strings.Builder
	for i := range 12 {
		h := sha256.Sum256([]byte{byte(i)})
		b.Write(h[:])
	}
	raw := append([]byte(b.String()), 5, 0, 4, 0, 7, 0, 0)
	copy(raw, seed)
	return base64i2p.EncodeToString(raw)
}
