package noise

import (
	"bytes"
	"crypto/ecdh"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"testing"
)

func TestHKDF(t *testing.T) {
	salt, secret := []byte("salt"), []byte("39 bytes, as the last step of NTCP2 has")
	want, err := hkdf.Key(sha256.New, secret, salt, "info", 64)
	if err != nil {
		t.Fatal(err)
	}
	a, b := HKDF(salt, secret, "info")
	if got := append(a[:], b[:]...); !bytes.Equal(got, want) {
		t.Errorf("HKDF = %x, want %x", got, want)
	}
}

// TestHandshake checks that both sides of the one-way pattern N reach the same state, and that a
// modified ciphertext fails to open and leaves the state unchanged.
func TestHandshake(t *testing.T) {
	static, ephemeral := generate(t), generate(t)
	start := func() State {
		s := New(N)
		s.MixHash(static.PublicKey().Bytes())
		s.MixHash(ephemeral.PublicKey().Bytes())
		return s
	}
	sender, receiver := start(), start()
	if err := sender.MixDH(ephemeral, static.PublicKey().Bytes()); err != nil {
		t.Fatal(err)
	}
	if err := receiver.MixDH(static, ephemeral.PublicKey().Bytes()); err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{"first", ""} {
		sealed := sender.Seal(nil, []byte(text))
		changed := bytes.Clone(sealed)
		changed[0] ^= 1
		if _, err := receiver.Open(nil, changed); !errors.Is(err, ErrOpen) {
			t.Fatalf("Open of a modified ciphertext = %v, want ErrOpen", err)
		}
		plain, err := receiver.Open(sealed[:0], sealed) // in place
		if err != nil || string(plain) != text {
			t.Fatalf("Open = %q, %v, want %q", plain, err, text)
		}
	}
	if sender != receiver {
		t.Error("the two sides have different states")
	}
}

func TestLowOrderKey(t *testing.T) {
	s := New(N)
	if err := s.MixDH(generate(t), make([]byte, 32)); err == nil {
		t.Error("MixDH accepted a low-order public key, want an error")
	}
}

func generate(t *testing.T) *ecdh.PrivateKey {
	key, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return key
}
