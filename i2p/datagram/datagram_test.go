package datagram

import (
	"bufio"
	"bytes"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
)

// The vectors in this file were made by hand from the specification, with signatures from package
// crypto/ed25519. Vectors from a real i2pd are in testdata.

var (
	seed    = bytes.Repeat([]byte{0x5e}, ed25519.SeedSize)
	private = ed25519.NewKeyFromSeed(seed)
	target  = i2p.Hash(bytes.Repeat([]byte{0xaa}, i2p.HashSize))
	hello   = []byte("hello")
)

// testKeys returns the keys of an Ed25519 Destination derived from seed.
func testKeys(t testing.TB) *i2p.Keys {
	t.Helper()
	raw := bytes.Repeat([]byte{0x11}, keysSize-ed25519.PublicKeySize)
	raw = append(raw, private.Public().(ed25519.PublicKey)...)
	raw = append(raw, 5, 0, 4, 0, 7, 0, 0)
	dest, _, err := i2p.ParseDestination(raw)
	if err != nil {
		t.Fatal(err)
	}
	return &i2p.Keys{Destination: dest, Signing: seed}
}

func offlineOrigin(t testing.TB, expires time.Time) Origin {
	t.Helper()
	keys := testKeys(t)
	transient, err := i2p.GenerateKeys()
	if err != nil {
		t.Fatal(err)
	}
	offline, err := i2p.SignOffline(keys, transient.Destination.SigningKey(), expires)
	if err != nil {
		t.Fatal(err)
	}
	return Origin{Destination: keys.Destination, Signer: transient, Offline: offline}
}

func TestDatagram1Vector(t *testing.T) {
	keys := testKeys(t)
	want := slices.Concat(keys.Destination.Bytes(), ed25519.Sign(private, hello), hello)
	got, err := AppendDatagram1([]byte("x"), keys.Destination, keys, hello)
	if err != nil || !bytes.Equal(got, append([]byte("x"), want...)) {
		t.Fatalf("AppendDatagram1 = %x, %v\nwant %x", got, err, want)
	}
	if len(want) != Overhead1(keys.Destination)+len(hello) {
		t.Errorf("Overhead1 = %d, which does not match a datagram of %d bytes", Overhead1(keys.Destination), len(want))
	}
	// Ed25519 is deterministic, so the vector can be pinned.
	const sum = "40c9cd1f638919aa09b71e7f4e904af800d57f1b26c8ff92bdb6b3fe62200828"
	if h := sha256.Sum256(want); hex.EncodeToString(h[:]) != sum {
		t.Errorf("SHA-256 of the vector is %x, want %s", h, sum)
	}
	d, err := ParseDatagram1(want)
	if err != nil || !bytes.Equal(d.From, keys.Destination.Bytes()) || !bytes.Equal(d.Payload, hello) {
		t.Fatalf("ParseDatagram1 = %+v, %v; want the vector's sender and payload", d, err)
	}
	sender, err := ParseSender(d.From)
	if err != nil || sender.Destination != keys.Destination || sender.Hash != keys.Destination.Hash() {
		t.Fatalf("ParseSender = %+v, %v; want the test Destination", sender, err)
	}
	if err := d.Verify(sender); err != nil {
		t.Error(err)
	}
	d.Payload = []byte("jello")
	if err := d.Verify(sender); !errors.Is(err, i2p.ErrSignature) {
		t.Errorf("Verify with a modified payload = %v, want ErrSignature", err)
	}
}

func TestDatagram2Vector(t *testing.T) {
	keys := testKeys(t)
	body := slices.Concat([]byte{0, 0x12, 0, 6, 1, 'a', '=', 1, 'b', ';'}, hello)
	signature := ed25519.Sign(private, slices.Concat(target[:], body))
	want := slices.Concat(keys.Destination.Bytes(), body, signature)
	origin := Origin{Destination: keys.Destination, Signer: keys}
	got, err := AppendDatagram2([]byte("x"), origin, target, i2p.Mapping{"a": "b"}, hello)
	if err != nil || !bytes.Equal(got, append([]byte("x"), want...)) {
		t.Fatalf("AppendDatagram2 = %x, %v\nwant %x", got, err, want)
	}
	const sum = "663470a056b2993555b1f8f211b27af06761436f4ef887b9dd957802ab225317"
	if h := sha256.Sum256(want); hex.EncodeToString(h[:]) != sum {
		t.Errorf("SHA-256 of the vector is %x, want %s", h, sum)
	}
	d, err := ParseDatagram2(want)
	if err != nil || !bytes.Equal(d.Payload, hello) || d.Offline != nil {
		t.Fatalf("ParseDatagram2 = %+v, %v; want the vector's payload and no offline signature", d, err)
	}
	options, _, err := i2p.ParseMapping(d.Options)
	if err != nil || options["a"] != "b" {
		t.Errorf("options = %v, %v; want a=b", options, err)
	}
	sender := NewSender(keys.Destination)
	if err := d.Verify(sender, target, time.Now()); err != nil {
		t.Error(err)
	}
	if err := d.Verify(sender, i2p.Hash{}, time.Now()); !errors.Is(err, i2p.ErrSignature) {
		t.Errorf("Verify for another receiver = %v, want ErrSignature", err)
	}
}

func TestDatagram2Offline(t *testing.T) {
	now := time.Now()
	origin := offlineOrigin(t, now.Add(time.Hour))
	b, err := AppendDatagram2(nil, origin, target, nil, hello)
	if err != nil {
		t.Fatal(err)
	}
	if len(b) != origin.Overhead2()+len(hello) {
		t.Errorf("Overhead2 = %d, which does not match a datagram of %d bytes", origin.Overhead2(), len(b))
	}
	d, err := ParseDatagram2(b)
	if err != nil || d.Offline == nil || !bytes.Equal(d.Payload, hello) {
		t.Fatalf("ParseDatagram2 = %+v, %v; want the payload and an offline signature", d, err)
	}
	sender := NewSender(origin.Destination)
	if err := d.Verify(sender, target, now); err != nil {
		t.Error(err)
	}
	if err := d.Verify(sender, target, now.Add(2*time.Hour)); !errors.Is(err, ErrExpired) {
		t.Errorf("Verify after the delegation expired = %v, want ErrExpired", err)
	}
	d.Offline.Expires = now.Add(24 * time.Hour)
	if err := d.Verify(sender, target, now); !errors.Is(err, i2p.ErrSignature) {
		t.Errorf("Verify with a modified delegation = %v, want ErrSignature", err)
	}
}

func TestDatagram3Vector(t *testing.T) {
	want := slices.Concat(target[:], []byte{0, 3}, hello)
	got, err := AppendDatagram3(nil, target, nil, hello)
	if err != nil || !bytes.Equal(got, want) {
		t.Fatalf("AppendDatagram3 = %x, %v; want %x", got, err, want)
	}
	d, err := ParseDatagram3(want)
	if err != nil || d.From != target || !bytes.Equal(d.Payload, hello) || d.Options != nil {
		t.Fatalf("ParseDatagram3 = %+v, %v; want the vector's sender and payload, and no options", d, err)
	}
}

// A signerFunc is a Signer of the given type that calls a function.
type signerFunc struct {
	kind i2p.SigType
	sign func(message []byte) ([]byte, error)
}

func (s signerFunc) SigType() i2p.SigType                { return s.kind }
func (s signerFunc) Sign(message []byte) ([]byte, error) { return s.sign(message) }

func TestDSASignsTheHashInDatagram1Only(t *testing.T) {
	raw := make([]byte, headSize) // a null certificate: DSA
	dest, _, err := i2p.ParseDestination(raw)
	if err != nil {
		t.Fatal(err)
	}
	var signed []byte
	signer := signerFunc{i2p.SigDSASHA1, func(message []byte) ([]byte, error) {
		signed = bytes.Clone(message)
		return make([]byte, 40), nil
	}}
	if _, err := AppendDatagram1(nil, dest, signer, hello); err != nil {
		t.Fatal(err)
	}
	if sum := sha256.Sum256(hello); !bytes.Equal(signed, sum[:]) {
		t.Errorf("Datagram1 signed %x, want the payload's hash", signed)
	}
	if _, err := AppendDatagram2(nil, Origin{Destination: dest, Signer: signer}, target, nil, hello); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(signed, slices.Concat(target[:], []byte{0, 2}, hello)) {
		t.Errorf("Datagram2 signed %x, want the target, flags and payload", signed)
	}
}

func TestECDSASender(t *testing.T) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	point, err := key.PublicKey.Bytes()
	if err != nil {
		t.Fatal(err)
	}
	raw := append(make([]byte, keysSize-64), point[1:]...)
	dest, _, err := i2p.ParseDestination(append(raw, 5, 0, 4, 0, 1, 0, 0))
	if err != nil {
		t.Fatal(err)
	}
	signer := signerFunc{i2p.SigECDSAP256, func(message []byte) ([]byte, error) {
		sum := sha256.Sum256(message)
		r, s, err := ecdsa.Sign(rand.Reader, key, sum[:])
		signature := make([]byte, 64)
		r.FillBytes(signature[:32])
		s.FillBytes(signature[32:])
		return signature, err
	}}
	b, err := AppendDatagram1(nil, dest, signer, hello)
	if err != nil {
		t.Fatal(err)
	}
	d, err := ParseDatagram1(b)
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Verify(NewSender(dest)); err != nil {
		t.Error(err)
	}
}

func TestAppendRefuses(t *testing.T) {
	keys := testKeys(t)
	origin := Origin{Destination: keys.Destination, Signer: keys}
	large := make([]byte, MaxSize)
	if _, err := AppendDatagram1(nil, keys.Destination, keys, large); !errors.Is(err, ErrTooLarge) {
		t.Errorf("AppendDatagram1 = %v, want ErrTooLarge", err)
	}
	if _, err := AppendDatagram2(nil, origin, target, nil, large); !errors.Is(err, ErrTooLarge) {
		t.Errorf("AppendDatagram2 = %v, want ErrTooLarge", err)
	}
	if _, err := AppendDatagram3(nil, target, nil, large); !errors.Is(err, ErrTooLarge) {
		t.Errorf("AppendDatagram3 = %v, want ErrTooLarge", err)
	}
	if _, err := AppendDatagram1(nil, keys.Destination, signerFunc{kind: i2p.SigECDSAP256}, hello); !errors.Is(err, i2p.ErrInvalid) {
		t.Errorf("AppendDatagram1 with a key of another type = %v, want ErrInvalid", err)
	}
	fits := large[:MaxSize-origin.Overhead2()]
	if b, err := AppendDatagram2(nil, origin, target, nil, fits); err != nil || len(b) != MaxSize {
		t.Errorf("AppendDatagram2 of the largest payload = %d bytes, %v; want MaxSize bytes", len(b), err)
	}
}

func TestParseRefuses(t *testing.T) {
	keys := testKeys(t)
	dest := keys.Destination.Bytes()
	patched := func(at int, with ...byte) []byte {
		b := append(bytes.Clone(dest), make([]byte, 100)...)
		copy(b[at:], with)
		return b
	}
	for _, c := range []struct {
		name string
		b    []byte
		want error
	}{
		{"nothing", nil, i2p.ErrTruncated},
		{"half a Destination", dest[:200], i2p.ErrTruncated},
		{"a long certificate", patched(keysSize+1, 0xff, 0xff), i2p.ErrTruncated},
		{"an unknown certificate", patched(keysSize, 2), i2p.ErrUnsupported},
		{"a short key certificate", patched(keysSize+1, 0, 3), i2p.ErrUnsupported},
		{"an unknown key", patched(headSize, 0xee), i2p.ErrUnsupported},
		{"no signature", dest, i2p.ErrTruncated},
	} {
		if _, err := ParseDatagram1(c.b); !errors.Is(err, c.want) {
			t.Errorf("ParseDatagram1 of %s = %v, want %v", c.name, err, c.want)
		}
		if _, err := ParseDatagram2(c.b); !errors.Is(err, c.want) {
			t.Errorf("ParseDatagram2 of %s = %v, want %v", c.name, err, c.want)
		}
	}
	for _, flags := range [][]byte{{0, 3}, {0, 0x12}, {0, 0x12, 0xff, 0xff}, {0, 0x22, 1}, {0}} {
		if _, err := ParseDatagram2(append(bytes.Clone(dest), flags...)); err == nil {
			t.Errorf("ParseDatagram2 with flags %x succeeded, want an error", flags)
		}
	}
	for _, tail := range [][]byte{{0}, {0, 2}, {0, 0x13, 0}, {0, 0x13, 0, 9}} {
		if _, err := ParseDatagram3(append(target[:], tail...)); err == nil {
			t.Errorf("ParseDatagram3 with %x succeeded, want an error", tail)
		}
	}
}

// TestEveryTypeOfKey checks that datagrams verify for every Destination key type and every
// transient key type.
func TestEveryTypeOfKey(t *testing.T) {
	own := testKeys(t)
	for _, kind := range []i2p.SigType{
		i2p.SigDSASHA1, i2p.SigECDSAP256, i2p.SigECDSAP384, i2p.SigECDSAP521, i2p.SigRSA2048,
		i2p.SigEd25519, i2p.SigEd25519ph, i2p.SigRedDSAEd25519,
	} {
		t.Run(kind.Code(), func(t *testing.T) {
			keys, err := i2p.GenerateKeysOf(kind)
			if err != nil {
				t.Fatal(err)
			}
			one, err := AppendDatagram1(nil, keys.Destination, keys, hello)
			if err != nil || len(one) != Overhead1(keys.Destination)+len(hello) {
				t.Fatalf("AppendDatagram1 = %d bytes, %v; want Overhead1 plus the payload", len(one), err)
			}
			d, err := ParseDatagram1(one)
			if err != nil || !bytes.Equal(d.Payload, hello) {
				t.Fatalf("parsed payload = %q, %v; want %q", d.Payload, err, hello)
			}
			if err := d.Verify(NewSender(keys.Destination)); err != nil {
				t.Error(err)
			}
			checkSigned2(t, Origin{Destination: keys.Destination, Signer: keys})
			offline, err := i2p.SignOffline(own, keys.Destination.SigningKey(), time.Now().Add(time.Hour))
			if err != nil {
				t.Fatal(err)
			}
			checkSigned2(t, Origin{Destination: own.Destination, Signer: keys, Offline: offline})
		})
	}
}

func checkSigned2(t *testing.T, o Origin) {
	t.Helper()
	b, err := AppendDatagram2(nil, o, target, nil, hello)
	if err != nil || len(b) != o.Overhead2()+len(hello) {
		t.Fatalf("AppendDatagram2 = %d bytes, want %d; error %v", len(b), o.Overhead2()+len(hello), err)
	}
	d, err := ParseDatagram2(b)
	if err != nil || !bytes.Equal(d.Payload, hello) {
		t.Fatalf("parsed payload = %q, %v; want %q", d.Payload, err, hello)
	}
	if err := d.Verify(NewSender(o.Destination), target, time.Now()); err != nil {
		t.Error(err)
	}
}

// A vector is a line of testdata/datagrams.tsv.
type vector struct {
	version, form, sigType string
	sender                 *Sender
	target                 i2p.Hash
	payload, datagram      []byte
}

func i2pdVectors(t *testing.T) (vectors []vector) {
	t.Helper()
	f, err := os.Open("testdata/datagrams.tsv")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		if !strings.HasPrefix(lines.Text(), "#") {
			vectors = append(vectors, parseVector(t, strings.Split(lines.Text(), "\t")))
		}
	}
	return vectors
}

func parseVector(t *testing.T, fields []string) vector {
	t.Helper()
	dest, err := i2p.ParseDestinationBase64(fields[3])
	target, err2 := i2p.Base64.DecodeString(fields[4])
	payload, err3 := hex.DecodeString(fields[5])
	datagram, err4 := hex.DecodeString(fields[6])
	if err := errors.Join(err, err2, err3, err4); err != nil {
		t.Fatal(err)
	}
	return vector{fields[0], fields[1], fields[2], NewSender(dest), i2p.Hash(target), payload, datagram}
}

func TestDatagramsOfI2PD(t *testing.T) {
	vectors := i2pdVectors(t)
	if len(vectors) != 36 {
		t.Fatalf("testdata has %d vectors, want 36", len(vectors))
	}
	for _, v := range vectors {
		name := "i2pd " + v.version + ", datagram" + v.form + ", signature type " + v.sigType
		switch v.form {
		case "1":
			d, err := ParseDatagram1(v.datagram)
			if err != nil || !bytes.Equal(d.Payload, v.payload) || !bytes.Equal(d.From, v.sender.Destination.Bytes()) {
				t.Errorf("%s: parsed %+v, %v; want the vector's sender and payload", name, d, err)
			} else if err := d.Verify(v.sender); err != nil {
				t.Errorf("%s: Verify: %v", name, err)
			}
		case "2":
			checkDatagram2(t, name, v)
		case "3":
			d, err := ParseDatagram3(v.datagram)
			if err != nil || !bytes.Equal(d.Payload, v.payload) || d.From != v.sender.Hash {
				t.Errorf("%s: parsed %+v, %v; want the vector's sender and payload", name, d, err)
			}
		}
	}
}

// checkDatagram2 checks i2pd's departures from the specification; see the package comment.
func checkDatagram2(t *testing.T, name string, v vector) {
	t.Helper()
	d, err := ParseDatagram2(v.datagram)
	if err != nil || !bytes.Equal(d.Payload, v.payload) || !bytes.Equal(d.From, v.sender.Destination.Bytes()) {
		t.Errorf("%s: parsed %+v, %v; want the vector's sender and payload", name, d, err)
		return
	}
	if err := d.Verify(v.sender, v.sender.Hash, time.Now()); err != nil {
		t.Errorf("%s: Verify with the sender's hash: %v", name, err)
	}
	if err := d.Verify(v.sender, v.target, time.Now()); !errors.Is(err, i2p.ErrSignature) {
		t.Errorf("%s: Verify with the receiver's hash = %v, want ErrSignature", name, err)
	}
}
