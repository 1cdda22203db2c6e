package ctlwire

import (
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"

	"github.com/onelease/onelease/i2p"
)

// The purpose strings below must not change: routers and stored sessions of released versions are
// identified by the secrets derived from them.

// Derive returns a secret for one purpose from the Destination's signing key.
func Derive(keys *i2p.Keys, purpose string) [32]byte {
	hash := keys.Destination.Hash()
	return must(hkdf.Key(sha256.New, keys.Signing, hash[:], purpose, 32))
}

// OwnerSecret returns the secret that is shared by every backend that becomes the owner in a
// cluster.
func OwnerSecret(keys *i2p.Keys) [32]byte {
	return Derive(keys, "onelease: backends above the same routers, version 1")
}

// PoolPurpose is the prefix of the HKDF label that derives fleet.Config.Key from the OwnerSecret.
// The router's name is appended to it.
const PoolPurpose = "tunnels at router: "

// PoolKey returns the value of fleet.Config.Key for a router, in a cluster or with a single
// balancer.
func PoolKey(keys *i2p.Keys, router string, cluster bool) [32]byte {
	if !cluster {
		return Derive(keys, "onelease: tunnels at router, version 1: "+router)
	}
	secret := OwnerSecret(keys)
	return must(hkdf.Expand(sha256.New, secret[:], PoolPurpose+router, 32))
}

func must(key []byte, err error) [32]byte {
	if err != nil {
		panic(err) // HKDF fails only for invalid lengths, and the length is constant here
	}
	return [32]byte(key)
}

// Fence returns the fencing token of an owner. A later owner's token is greater according to
// bytes.Compare.
func Fence(generation, number uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, generation), number)
}
