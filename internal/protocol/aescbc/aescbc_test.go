package aescbc

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"math/rand/v2"
	"testing"
)

var implementations = map[string]func(*[32]byte) Decrypter{"fastest": NewDecrypter, "generic": newGeneric}

// TestDecrypt checks that each implementation reverses crypto/cipher's encryption at any alignment,
// and writes nothing outside the data.
func TestDecrypt(t *testing.T) {
	random := rand.NewChaCha8([32]byte{})
	for name, newDecrypter := range implementations {
		for i := range 1000 {
			var key [32]byte
			var iv [aes.BlockSize]byte
			want := make([]byte, 12*Stride)
			for _, b := range [][]byte{key[:], iv[:], want} {
				random.Read(b)
			}
			got := bytes.Clone(want)
			data := got[i%17:][:i%11*Stride]
			block, _ := aes.NewCipher(key[:])
			cipher.NewCBCEncrypter(block, iv[:]).CryptBlocks(data, data)
			if newDecrypter(&key).Decrypt(&iv, data); !bytes.Equal(got, want) {
				t.Fatalf("%s: wrong result for %d bytes with key %x", name, len(data), key)
			}
		}
	}
}

func BenchmarkDecrypt(b *testing.B) {
	for name, newDecrypter := range implementations {
		b.Run(name, func(b *testing.B) {
			d, iv, data := newDecrypter(new([32]byte)), new([aes.BlockSize]byte), make([]byte, 9*Stride)
			b.SetBytes(int64(len(data)))
			for b.Loop() {
				d.Decrypt(iv, data)
			}
		})
	}
}
