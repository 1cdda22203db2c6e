package i2p

import (
	"bytes"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

func TestDestinationOfI2PD(t *testing.T) {
	for _, row := range readVectors(t, "dest-generate.tsv") {
		dest, err := ParseDestinationBase64(row[3])
		if !sigType(t, row[0]).Known() {
			continue // see TestKeysOfI2PD
		}
		if err != nil {
			t.Error(err)
			continue
		}
		crypto := CryptoType(sigType(t, row[1]))
		if dest.SigType() == SigDSASHA1 {
			crypto = CryptoElGamal // DSA has no key certificate, so the default applies
		}
		if dest.SigType() != sigType(t, row[0]) || dest.CryptoType() != crypto {
			t.Errorf("signature and crypto types = %v and %d, want %s and %s", dest.SigType(), dest.CryptoType(), row[0], row[1])
		}
		if dest.Base32() != row[2] || dest.Base64() != row[3] || dest.Size() != len(dest.Bytes()) {
			t.Errorf("Base32 = %s, want %s (or Base64 or Size differs)", dest.Base32(), row[2])
		}
		hash, err := ParseBase32(strings.ToUpper(row[2]))
		if err != nil || hash != dest.Hash() {
			t.Errorf("ParseBase32 of upper-case %s = %v, %v; want the Destination's hash", row[2], hash, err)
		}
		unpadded, err := ParseDestinationBase64(strings.TrimRight(row[3], "="))
		if err != nil || unpadded != dest {
			t.Errorf("ParseDestinationBase64 without padding failed or differs: %v", err)
		}
	}
}

func TestParseDestinationLeavesTheRest(t *testing.T) {
	dest := mustGenerate(t).Destination
	again, n, err := ParseDestination(append(dest.Bytes(), "more"...))
	if err != nil || n != dest.Size() || again != dest {
		t.Errorf("ParseDestination = %v, %d, %v; want %v, %d, nil", again, n, err, dest, dest.Size())
	}
	if _, err := ParseDestinationBase64(Base64.EncodeToString(append(dest.Bytes(), 0))); !errors.Is(err, ErrInvalid) {
		t.Errorf("ParseDestinationBase64 with a trailing byte = %v, want ErrInvalid", err)
	}
}

func TestParseDestinationRefuses(t *testing.T) {
	keys := make([]byte, keysSize)
	for cert, want := range map[string]error{
		"":                                 ErrTruncated,
		"\x00\x00":                         ErrTruncated,
		"\x05\x00\x04\x00\x07\x00":         ErrTruncated,
		"\x00\x00\x01\x00":                 ErrInvalid,     // null with a payload
		"\x05\xff\xff":                     ErrInvalid,     // too large
		"\x05\x00\x02\x00\x07":             ErrTruncated,   // no crypto type
		"\x05\x00\x04\x00\x03\x00\x00":     ErrTruncated,   // P-521 without its last bytes
		"\x05\x00\x04\x00\x09\x00\x00":     ErrUnsupported, // GOST
		"\x01\x00\x00":                     ErrUnsupported, // hashcash
		"\x05\x00\x06\x00\x07\x00\x00more": nil,
	} {
		_, _, err := ParseDestination(append(bytes.Clone(keys), cert...))
		if !errors.Is(err, want) {
			t.Errorf("certificate %q: error %v, want %v", cert, err, want)
		}
	}
}

func TestParseBase32Refuses(t *testing.T) {
	name := mustGenerate(t).Destination.Base32()
	for in, want := range map[string]error{
		"":                               ErrInvalid,
		"example.i2p":                    ErrInvalid,
		name[1:]:                         ErrInvalid,
		"1" + name[1:]:                   ErrInvalid,
		strings.Repeat("a", 56):          ErrUnsupported, // b33
		strings.Repeat("a", 56) + ".i2p": ErrUnsupported,
	} {
		if _, err := ParseBase32(in); !errors.Is(err, want) {
			t.Errorf("%q: error %v, want %v", in, err, want)
		}
	}
}

// readVectors returns the rows of a file in testdata. The README there describes the files.
func readVectors(t testing.TB, name string) [][]string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	var rows [][]string
	for line := range strings.Lines(string(b)) {
		if line = strings.TrimSuffix(line, "\n"); !strings.HasPrefix(line, "#") {
			rows = append(rows, strings.Split(line, "\t"))
		}
	}
	if len(rows) == 0 {
		t.Fatalf("%s has no vectors", name)
	}
	return rows
}

func sigType(t testing.TB, s string) SigType {
	t.Helper()
	n, err := strconv.Atoi(s)
	if err != nil {
		t.Fatal(err)
	}
	return SigType(n)
}

func fromHex(t testing.TB, s string) []byte {
	t.Helper()
	b, err := hex.DecodeString(s)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func fromBase64(t testing.TB, s string) []byte {
	t.Helper()
	b, err := Base64.DecodeString(s)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func mustGenerate(t testing.TB) *Keys {
	t.Helper()
	k, err := GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	return k
}
