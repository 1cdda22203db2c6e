package netsim

import (
	"bytes"
	"crypto/ed25519"
	"encoding/binary"
	"math/rand/v2"
	"slices"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

// The streams of random numbers that Config.Seed determines, besides the peers' own.
const (
	siteKeyStream    = 1 << 32
	visitorKeyStream = 1 << 33
)

// NewKeys returns the next keys in a sequence that Config.Seed determines. A site's key decides which
// floodfills hold its LeaseSet, so a failure that depends on them repeats with the seed.
func (n *Network) NewKeys() *i2p.Keys { return n.drawKeys(n.siteKeys) }

func (n *Network) drawKeys(r *rand.Rand) *i2p.Keys {
	n.mu.Lock()
	padding, seed := drawBytes(r), drawBytes(r)
	n.mu.Unlock()

	const paddingBlocks = 11 // the unused encryption key, and the rest of the signing key's field
	certificate := []byte{5, 0, 4, 0, byte(i2p.SigEd25519), 0, byte(i2p.CryptoElGamal)}
	public := ed25519.NewKeyFromSeed(seed[:]).Public().(ed25519.PublicKey)
	unusedKey := make([]byte, i2p.CryptoElGamal.PrivateSize())
	return testkit.Must(i2p.ParseKeys(slices.Concat(bytes.Repeat(padding[:], paddingBlocks), public, certificate, unusedKey, seed[:])))
}

func drawBytes(r *rand.Rand) (b [32]byte) {
	for i := 0; i < len(b); i += 8 {
		binary.BigEndian.PutUint64(b[i:], r.Uint64())
	}
	return b
}
