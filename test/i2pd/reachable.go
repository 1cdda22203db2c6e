package i2pd

import (
	"bytes"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// errUnknownInfo means that a router.info is not in the format that i2pd writes.
var errUnknownInfo = errors.New("unknown router.info format")

// markReachable adds the capability R to the router's own router.info, which i2pd keeps at its next
// start. i2pd would find out by itself that it is reachable, but that takes minutes of peer tests,
// and until then Java I2P builds no inbound tunnel through it.
func (r *Router) markReachable() error { return r.addCapability('R') }

// Hide adds the capability H to the router's own router.info. The router still accepts connections
// and transit tunnels, but no router selects it as a hop. Call it between MakeIdentity and Start.
func (r *Router) Hide() error { return r.addCapability('H') }

func (r *Router) addCapability(capability byte) error {
	info, err := r.RouterInfo()
	if err != nil {
		return err
	}
	keys, err := os.ReadFile(filepath.Join(r.dir, "router.keys"))
	if err != nil {
		return err
	}
	info, err = withCapability(info, keys, capability)
	if err != nil {
		return fmt.Errorf("%s: %w", r, err)
	}
	return os.WriteFile(r.infoPath(), info, 0o600)
}

// withCapability returns the RouterInfo with one more capability and with a new signature.
// The parts that it needs are at the end of both files: keys ends with the seed of an Ed25519 key,
// and info ends with its options, of which "caps" is the first, followed by the signature.
func withCapability(info, keys []byte, capability byte) ([]byte, error) {
	const name = "\x04caps="
	body := info[:max(0, len(info)-ed25519.SignatureSize)]
	at := bytes.LastIndex(body, []byte(name))
	if at < 2 || len(keys) < ed25519.SeedSize {
		return nil, errUnknownInfo
	}
	value := at + len(name)
	size, end := binary.BigEndian.Uint16(body[at-2:]), value+1+int(body[value])
	if end >= len(body) || int(size) != len(body)-at {
		return nil, errUnknownInfo
	}
	if bytes.IndexByte(body[value+1:end], capability) >= 0 {
		return info, nil
	}
	changed := binary.BigEndian.AppendUint16(bytes.Clone(body[:at-2]), size+1)
	changed = append(changed, name...)
	changed = append(changed, body[value]+1)
	changed = append(changed, body[value+1:end]...)
	changed = append(changed, capability)
	changed = append(changed, body[end:]...)
	key := ed25519.NewKeyFromSeed(keys[len(keys)-ed25519.SeedSize:])
	if !ed25519.Verify(key.Public().(ed25519.PublicKey), body, info[len(body):]) {
		return nil, errUnknownInfo
	}
	return append(changed, ed25519.Sign(key, changed)...), nil
}
