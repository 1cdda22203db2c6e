// Package aescbc decrypts AES-256-CBC several blocks at a time. A tunnel's creator decrypts each
// message once for each hop, and crypto/cipher finishes each block before it starts the next.
// Without AES-NI, or with the build tag purego, the package uses crypto/cipher.
//
//	d := aescbc.NewDecrypter(&key)
//	d.Decrypt(&iv, data)
package aescbc

import (
	"crypto/aes"
	"crypto/cipher"
)

// Stride is the number of bytes decrypted in parallel. A tunnel message has nine strides.
const Stride = 7 * aes.BlockSize

// A Decrypter decrypts with one key. It is not safe for concurrent use.
type Decrypter interface {
	// Decrypt decrypts data in place. Its length must be a multiple of Stride.
	Decrypt(iv *[aes.BlockSize]byte, data []byte)
}

type generic struct{ cipher.BlockMode }

func newGeneric(key *[32]byte) Decrypter {
	block, _ := aes.NewCipher(key[:]) // cannot fail for a 32-byte key
	return generic{cipher.NewCBCDecrypter(block, make([]byte, aes.BlockSize))}
}

func (g generic) Decrypt(iv *[aes.BlockSize]byte, data []byte) {
	g.BlockMode.(interface{ SetIV([]byte) }).SetIV(iv[:])
	g.CryptBlocks(data, data)
}
