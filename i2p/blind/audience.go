package blind

import "encoding/binary"

// An Audience describes who can read one LeaseSet of a private site. It holds no secret.
type Audience struct {
	// Revision counts the changes of the site's privacy settings.
	Revision uint64
	// Readers is the result of Site.Readers.
	Readers []uint64
	// First means that the site has had no LeaseSet with another audience.
	First bool
	// Replaced means that another process keeps the clients now, and may revoke any of them.
	Replaced bool
}

// Readers returns a fingerprint of each client's key. A single 0 stands for everybody who knows the address.
func (s *Site) Readers() []uint64 {
	if !s.Auth.HasClients() {
		return []uint64{0}
	}

	var readers []uint64
	for _, key := range s.Clients {
		fingerprint := derive(key[:], s.Keys.Signing, "onelease: fingerprint of a client's key, version 1", 8)
		readers = append(readers, binary.BigEndian.Uint64(fingerprint))
	}
	return readers
}
