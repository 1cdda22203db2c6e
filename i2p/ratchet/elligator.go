package ratchet

import (
	"crypto/ecdh"
	"crypto/rand"
	"errors"

	"filippo.io/edwards25519/field"
)

// Elligator2 makes the public keys at the start of a handshake look like random
// bytes. It is a map between field elements and points of Curve25519,
// v^2 = u^3 + A*u^2 + u, here with the non-square 2.

var (
	fieldOne = new(field.Element).One()
	curveA   = new(field.Element).Mult32(fieldOne, 486662)
)

// represent returns a 254-bit representative of a public key; high selects one of the key's two
// representatives. About half of all keys have no representative.
func represent(public []byte, high bool) (rep [32]byte, ok bool) {
	u, err := new(field.Element).SetBytes(public)
	if err != nil {
		return rep, false
	}
	sum := new(field.Element).Add(u, curveA)
	sum.Negate(sum)
	numerator, denominator := u, sum
	if high {
		numerator, denominator = sum, u
	}
	r, square := new(field.Element).SqrtRatio(numerator, new(field.Element).Add(denominator, denominator))
	if square == 0 {
		return rep, false
	}
	// The representative is the smaller of r and -r. Doubling the larger one wraps around the prime
	// and therefore gives an odd number.
	if new(field.Element).Add(r, r).IsNegative() == 1 {
		r.Negate(r)
	}
	copy(rep[:], r.Bytes())
	return rep, true
}

// publicOf returns the public key that rep represents. Every 32-byte string represents a key; the
// two highest bits are ignored.
func publicOf(rep []byte) (public [32]byte) {
	copy(public[:], rep)
	public[31] &= 0x3f
	r, _ := new(field.Element).SetBytes(public[:]) // SetBytes fails only if the input is not 32 bytes long
	d := new(field.Element).Square(r)
	d.Add(d, d)
	d.Add(d, fieldOne)
	u := new(field.Element).Multiply(new(field.Element).Negate(curveA), d.Invert(d))
	t := new(field.Element).Add(u, curveA) // t = u^3 + A*u^2 + u
	t.Multiply(t, new(field.Element).Square(u))
	t.Add(t, u)
	if _, square := new(field.Element).SqrtRatio(t, fieldOne); square == 0 {
		u.Negate(u.Add(u, curveA))
	}
	copy(public[:], u.Bytes())
	return public
}

// hiddenKey generates a key pair whose public key has a representative. All 256 bits of the
// returned representative are random.
func hiddenKey() (*ecdh.PrivateKey, [32]byte, error) {
	for range 128 { // each attempt fails with probability 1/2
		key, err := ecdh.X25519().GenerateKey(rand.Reader)
		if err != nil {
			return nil, [32]byte{}, err
		}
		var random [1]byte
		rand.Read(random[:])
		if rep, ok := represent(key.PublicKey().Bytes(), random[0]&1 == 1); ok {
			rep[31] |= random[0] & 0xc0
			return key, rep, nil
		}
	}
	return nil, [32]byte{}, errors.New("no key with an Elligator2 representative in 128 attempts")
}
