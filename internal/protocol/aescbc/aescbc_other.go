//go:build !amd64 || purego

package aescbc

// NewDecrypter returns the fastest Decrypter for this processor.
func NewDecrypter(key *[32]byte) Decrypter { return newGeneric(key) }
