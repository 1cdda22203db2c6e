// Package streamrecord encodes the record of an open stream, which outlives the stream's process. Package
// streaming writes it, and the Destination's owner passes it to the backend that resets or continues the stream.
// docs/sam-extension.md has the format.
//
// This package is unsupported: any release may change, move or delete it.
package streamrecord

import (
	"encoding/binary"
	"fmt"

	"github.com/onelease/onelease/i2p"
)

const (
	version  = 1
	headSize = 10
	// extensionSize is the size of the fixed fields after the Destination.
	extensionSize = 3
)

// A Record describes an open stream.
type Record struct {
	GotReply            bool // the peer knows our ID
	PeerID              uint32
	LocalPort, PeerPort uint16
	Peer                i2p.Destination

	// Generation counts how often an owner has taken the stream from its backend.
	Generation uint16
	// Released means that its backend has let go of it.
	Released bool
	// Download is an encoded download.Checkpoint, or empty if the stream cannot be continued.
	Download []byte
}

// Bytes returns the encoding of r.
func (r Record) Bytes() []byte {
	b := append(make([]byte, 0, 512+len(r.Download)), version, flag(r.GotReply))
	b = binary.BigEndian.AppendUint32(b, r.PeerID)
	b = binary.BigEndian.AppendUint16(b, r.LocalPort)
	b = binary.BigEndian.AppendUint16(b, r.PeerPort)
	b = r.Peer.AppendTo(b)
	if r.Generation == 0 && !r.Released && len(r.Download) == 0 {
		return b
	}

	b = binary.BigEndian.AppendUint16(b, r.Generation)
	b = append(b, flag(r.Released))
	return append(b, r.Download...)
}

func flag(isSet bool) byte {
	if isSet {
		return 1
	}
	return 0
}

// Parse decodes a record. The result's Download aliases b.
func Parse(b []byte) (Record, error) {
	if len(b) < headSize || b[0] != version {
		return Record{}, fmt.Errorf("%w: record of a stream with %d bytes", i2p.ErrInvalid, len(b))
	}
	peer, size, err := i2p.ParseDestination(b[headSize:])
	if err != nil {
		return Record{}, err
	}

	r := Record{
		GotReply:  b[1] == 1,
		PeerID:    binary.BigEndian.Uint32(b[2:]),
		LocalPort: binary.BigEndian.Uint16(b[6:]),
		PeerPort:  binary.BigEndian.Uint16(b[8:]),
		Peer:      peer,
	}
	if rest := b[headSize+size:]; len(rest) >= extensionSize {
		r.Generation = binary.BigEndian.Uint16(rest)
		r.Released = rest[2] == 1
		r.Download = rest[extensionSize:]
	}
	return r, nil
}

// IsSameStream reports whether two records with the same local ID describe one stream. That ID does not suffice,
// since a restarted backend can draw it again.
func (r Record) IsSameStream(other Record) bool {
	return r.PeerID == other.PeerID && r.Peer == other.Peer
}

// Supersedes reports whether the stream has been taken from the backend that wrote the other record.
func (r Record) Supersedes(other Record) bool {
	return r.IsSameStream(other) && r.Generation > other.Generation
}
