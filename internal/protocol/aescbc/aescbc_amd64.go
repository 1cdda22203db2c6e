//go:build !purego

package aescbc

import (
	"crypto/aes"
	"encoding/binary"
	"math/bits"

	"golang.org/x/sys/cpu"
)

const rounds = 14

// roundKeys holds the round keys of the equivalent inverse cipher (FIPS 197, section 5.3.5), in
// order of use.
type roundKeys [rounds + 1][4]uint32

// NewDecrypter returns the fastest Decrypter for this processor.
func NewDecrypter(key *[32]byte) Decrypter {
	if !cpu.X86.HasAES {
		return newGeneric(key)
	}
	var w [4 * (rounds + 1)]uint32 // section 5.2, in little-endian words
	for i := range w {
		switch {
		case i < 8:
			w[i] = binary.LittleEndian.Uint32(key[4*i:])
		case i%8 == 0:
			w[i] = w[i-8] ^ bits.RotateLeft32(subWord(w[i-1]), -8) ^ 1<<(i/8-1)
		case i%8 == 4:
			w[i] = w[i-8] ^ subWord(w[i-1])
		default:
			w[i] = w[i-8] ^ w[i-1]
		}
	}
	keys := new(roundKeys)
	for i := range keys {
		if keys[i] = [4]uint32(w[4*(rounds-i):]); i > 0 && i < rounds {
			invMixColumns(&keys[i])
		}
	}
	return keys
}

func (k *roundKeys) Decrypt(iv *[aes.BlockSize]byte, data []byte) {
	if len(data)%Stride != 0 {
		panic("aescbc: data is not a multiple of Stride")
	}
	if len(data) > 0 {
		decrypt(k, iv, &data[0], len(data)/Stride)
	}
}

// These functions use the processor's AES instructions instead of lookup tables, so they run in
// constant time.

func subWord(w uint32) uint32

//go:noescape
func invMixColumns(key *[4]uint32)

//go:noescape
func decrypt(keys *roundKeys, iv *[aes.BlockSize]byte, data *byte, strides int)
