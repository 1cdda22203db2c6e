package i2p

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/switches"
)

// TestKeysShowNoSecret checks that no form of logging or formatting reveals the private key.
func TestKeysShowNoSecret(t *testing.T) {
	k := mustGenerate(t)
	var log bytes.Buffer
	slog.New(slog.NewJSONHandler(&log, nil)).Info("x", "pointer", k, "value", *k, "inside", struct{ K *Keys }{k})
	slog.New(slog.NewTextHandler(&log, nil)).Info("x", "pointer", k, "value", *k)
	inJSON, err := json.Marshal(map[string]any{"k": k})
	if err != nil {
		t.Fatal(err)
	}
	seen := log.String() + string(inJSON)
	for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q"} {
		seen += fmt.Sprintf(verb+verb, k, *k)
	}
	if !strings.Contains(seen, k.Destination.Base32()) {
		t.Error("output does not contain the address")
	}
	for _, secret := range []string{
		string(k.Signing), hex.EncodeToString(k.Signing), fmt.Sprint(k.Signing), fmt.Sprintf("%#v", k.Signing)[6:],
		Base64.EncodeToString(k.Signing)[:40], strings.NewReplacer("-", "+", "~", "/").Replace(Base64.EncodeToString(k.Signing)),
	} {
		if strings.Contains(seen, secret) {
			t.Errorf("output contains the private key as %q", secret)
		}
	}
}

func TestSignFollowsSigning(t *testing.T) {
	k, other := mustGenerate(t), mustGenerate(t)
	k.Signing = other.Signing // set directly, so the cached expanded key must not be used
	signature, err := k.Sign([]byte("message"))
	if err != nil {
		t.Fatal(err)
	}
	if err := other.Destination.SigningKey().Verify([]byte("message"), signature); err != nil {
		t.Error(err)
	}
}

// TestSignWithKeysOfI2PD signs with keys that i2pd generated. The verifiers are tested separately,
// with i2pd's signatures.
func TestSignWithKeysOfI2PD(t *testing.T) {
	signed := map[SigType]bool{}
	for _, row := range readVectors(t, "dest-generate.tsv") {
		if !sigType(t, row[0]).Known() {
			continue
		}
		k, err := ParseKeysBase64(row[4])
		if err != nil {
			t.Fatal(err)
		}
		message := []byte("I2P signs this.")
		signature, err := k.Sign(message)
		if err != nil {
			t.Fatalf("Sign with %v: %v", k.SigType(), err)
		}
		checkVerifier(t, k.Destination.SigningKey(), message, signature)
		signed[k.SigType()] = true
	}
	if len(signed) != 6 { // DSA, three ECDSA curves, Ed25519, RedDSA
		t.Errorf("signed with %d types, want 6: %v", len(signed), signed)
	}
}

func TestSignRefusesKeys(t *testing.T) {
	k := mustGenerate(t)
	for _, private := range [][]byte{nil, make([]byte, 31)} {
		k.Signing = private
		if _, err := k.Sign(nil); !errors.Is(err, ErrInvalid) {
			t.Errorf("key of %d bytes: error %v, want ErrInvalid", len(private), err)
		}
	}
}

func TestGenerateKeysPadding(t *testing.T) {
	raw := mustGenerate(t).Destination.Bytes()
	if len(raw) != 391 {
		t.Fatalf("Destination has %d bytes, want 391", len(raw))
	}
	for at := 32; at < 352; at += 32 { // proposal 161
		if !bytes.Equal(raw[at:at+32], raw[:32]) {
			t.Fatalf("padding block at %d differs from the first block", at)
		}
	}
}

func TestEpochKey(t *testing.T) {
	k, other := mustGenerate(t), mustGenerate(t)
	seen := map[string]bool{}
	for _, from := range []*Keys{k, other, offlineKeys(t, k)} {
		for epoch := range uint64(3) {
			key, err := from.EpochKey(epoch)
			if err != nil {
				t.Fatal(err)
			}
			seen[string(key.Bytes())] = true
		}
	}
	if len(seen) != 9 {
		t.Errorf("%d different keys, want 9", len(seen))
	}
	if _, err := (&Keys{}).EpochKey(0); err == nil {
		t.Error("EpochKey of zero Keys succeeded, want an error")
	}
}

// TestEpochKeyStays pins the derivation, on which all versions of Onelease must agree. The
// expected key is from another implementation of HKDF (Python's cryptography).
func TestEpochKeyStays(t *testing.T) {
	k, err := ParseKeysBase64(readVectors(t, "dest-generate.tsv")[8][4])
	if err != nil {
		t.Fatal(err)
	}
	key, err := k.EpochKey(7)
	if err != nil {
		t.Fatal(err)
	}
	const want = "bb9a025975835119381e28ab9222273396d5cd6176b6c9383adebdf6d749d56f"
	if got := hex.EncodeToString(key.Bytes()); got != want {
		t.Errorf("EpochKey(7) = %s, want %s", got, want)
	}
}

// TestGenerateKeysOf generates keys of each type, encodes and parses them, and signs with the
// result.
func TestGenerateKeysOf(t *testing.T) {
	switches.SkipUnlessSlow(t)
	sizes := map[SigType]int{SigDSASHA1: 387, SigECDSAP521: 395, SigRSA2048: 519, SigRSA3072: 647, SigRSA4096: 775}
	for _, kind := range slices.Sorted(maps.Keys(sigInfos)) {
		t.Run(kind.Code(), func(t *testing.T) {
			t.Parallel()
			k, err := GenerateKeysOf(kind)
			if err != nil {
				t.Fatal(err)
			}
			if want := max(sizes[kind], 387); want != k.Destination.Size() && (sizes[kind] != 0 || k.Destination.Size() != 391) {
				t.Errorf("Destination size = %d, want %d (0 means 387 or 391)", k.Destination.Size(), sizes[kind])
			}
			again, err := ParseKeysBase64(k.Base64())
			if err != nil || again.SigType() != kind || again.Destination != k.Destination {
				t.Fatalf("ParseKeysBase64 = %v, %v; want the generated keys", again, err)
			}
			signature, err := again.Sign([]byte("message"))
			if err != nil {
				t.Fatal(err)
			}
			checkVerifier(t, k.Destination.SigningKey(), []byte("message"), signature)
		})
	}
	if _, err := GenerateKeysOf(9); !errors.Is(err, ErrUnsupported) {
		t.Errorf("GOST: error %v, want ErrUnsupported", err)
	}
}

// TestParseKeysRefusesPrivate checks that a private key of the right size is refused if it does not
// match the public key.
func TestParseKeysRefusesPrivate(t *testing.T) {
	for _, kind := range []SigType{SigDSASHA1, SigECDSAP256, SigRSA2048, SigRedDSAEd25519} {
		k, err := GenerateKeysOf(kind)
		if err != nil {
			t.Fatal(err)
		}
		at := len(k.Signing) - 1
		if kind == SigRedDSAEd25519 { // little-endian: stay below the order
			at = 0
		}
		k.Signing = bytes.Clone(k.Signing)
		k.Signing[at] ^= 2
		if _, err := ParseKeys(k.Bytes()); !errors.Is(err, ErrInvalid) {
			t.Errorf("%v: error %v, want ErrInvalid", kind, err)
		}
	}
}

func TestParseSigType(t *testing.T) {
	for _, test := range []struct {
		in   string
		want SigType
	}{
		{"7", SigEd25519}, {"EdDSA_SHA512_Ed25519", SigEd25519}, {"EDDSA_SHA512_ED25519", SigEd25519},
		{"ed25519", SigEd25519}, {"EdDSA_SHA512_Ed25519ph", SigEd25519ph}, {"0", SigDSASHA1},
		{"dsa_sha1", SigDSASHA1}, {"RSA_SHA256_2048", SigRSA2048}, {"RedDSA_SHA512_Ed25519", SigRedDSAEd25519},
	} {
		if got, err := ParseSigType(test.in); got != test.want || err != nil {
			t.Errorf("ParseSigType(%q) = %v, %v; want %v", test.in, got, err, test.want)
		}
	}
	for kind := range sigInfos {
		for _, name := range []string{kind.Code(), strings.ToLower(kind.Code()), strconv.Itoa(int(kind))} {
			if got, err := ParseSigType(name); got != kind || err != nil {
				t.Errorf("ParseSigType(%q) = %v, %v; want %v", name, got, err, kind)
			}
		}
	}
	for _, bad := range []string{"", "9", "12", "-1", "65536", "7 ", "Ed448", "GOST_GOSTR3411256_GOSTR3410CRYPTOPROA"} {
		if got, err := ParseSigType(bad); !errors.Is(err, ErrUnsupported) {
			t.Errorf("ParseSigType(%q) = %v, %v; want ErrUnsupported", bad, got, err)
		}
	}
}

// TestStreamIDKey checks that the key is deterministic, differs between Destinations, and differs
// from keys derived for other purposes.
func TestStreamIDKey(t *testing.T) {
	one, err := GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	two, _ := GenerateKeys()
	a, err := one.StreamIDKey()
	if err != nil || len(a) != 32 {
		t.Fatalf("StreamIDKey returned %d bytes, %v; want 32 bytes", len(a), err)
	}
	again, _ := one.StreamIDKey()
	b, _ := two.StreamIDKey()
	epoch, _ := one.EpochKey(0)
	if !bytes.Equal(a, again) || bytes.Equal(a, b) || bytes.Equal(a, epoch.Bytes()) {
		t.Errorf("StreamIDKey = %x, then %x, and %x for another Destination; want the first two equal, and distinct from the third and from the epoch key", a, again, b)
	}
	if _, err := (&Keys{}).StreamIDKey(); err == nil {
		t.Error("StreamIDKey of zero Keys succeeded, want an error")
	}
}
