package i2np

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"time"

	"github.com/onelease/onelease/i2p"
)

// A DatabaseStore carries an entry of the netDB.
type DatabaseStore struct {
	Key  i2p.Hash
	Type i2p.StoreType
	// Token, if not 0, asks for a DeliveryStatus with this ID, to the tunnel Tunnel of the router
	// Gateway, or to that router itself if Tunnel is 0. Only stores with a token are flooded to
	// other floodfills.
	Token   uint32
	Tunnel  uint32
	Gateway i2p.Hash
	// Data is the entry: the result of StoredRouterInfo, or a LeaseSet's bytes.
	Data []byte
}

// Body encodes s.
func (s DatabaseStore) Body() []byte {
	b := append(s.Key[:len(s.Key):len(s.Key)], byte(s.Type))
	b = binary.BigEndian.AppendUint32(b, s.Token)
	if s.Token != 0 {
		b = binary.BigEndian.AppendUint32(b, s.Tunnel)
		b = append(b, s.Gateway[:]...)
	}
	return append(b, s.Data...)
}

// ParseDatabaseStore parses a message's body. Data aliases it.
func ParseDatabaseStore(b []byte) (DatabaseStore, error) {
	const fixed, reply = i2p.HashSize + 5, 4 + i2p.HashSize
	if len(b) < fixed {
		return DatabaseStore{}, fmt.Errorf("DatabaseStore of %d bytes: %w", len(b), i2p.ErrTruncated)
	}
	s := DatabaseStore{Key: i2p.Hash(b[:i2p.HashSize]), Type: i2p.StoreType(b[i2p.HashSize])}
	s.Token = binary.BigEndian.Uint32(b[i2p.HashSize+1:])
	b = b[fixed:]
	if s.Token != 0 {
		if len(b) < reply {
			return DatabaseStore{}, fmt.Errorf("DatabaseStore without its reply address: %w", i2p.ErrTruncated)
		}
		s.Tunnel = binary.BigEndian.Uint32(b)
		s.Gateway = i2p.Hash(b[4:reply])
		b = b[reply:]
	}
	s.Data = b
	return s, nil
}

// StoredRouterInfo encodes ri for a DatabaseStore: gzipped, and prefixed with its size. Like i2pd,
// it does not compress a RouterInfo that fits into a tunnel message anyway.
func StoredRouterInfo(ri *i2p.RouterInfo) []byte {
	const maxUncompressed = 901
	raw := ri.Bytes()
	b := bytes.NewBuffer(make([]byte, 2, 2+gzipFrame+len(raw)))
	if len(raw) <= maxUncompressed {
		b.WriteString("\x1f\x8b\x08\x00\x00\x00\x00\x00\x02\xff") // no name, no time
		b.WriteByte(1)                                            // the only block, uncompressed
		le := binary.LittleEndian
		b.Write(le.AppendUint16(le.AppendUint16(b.AvailableBuffer(), uint16(len(raw))), ^uint16(len(raw))))
		b.Write(raw)
		b.Write(le.AppendUint32(le.AppendUint32(b.AvailableBuffer(), crc32.ChecksumIEEE(raw)), uint32(len(raw))))
	} else {
		z := gzip.NewWriter(b)
		z.Write(raw)
		z.Close()
	}
	data := b.Bytes()
	binary.BigEndian.PutUint16(data, uint16(len(data)-2))
	return data
}

// gzipFrame is the overhead of an uncompressed gzip file.
const gzipFrame = 23

// RouterInfo parses the RouterInfo of s, and checks that it matches the key. It does not verify the
// signature.
func (s DatabaseStore) RouterInfo() (*i2p.RouterInfo, error) {
	if s.Type != i2p.StoreRouterInfo {
		return nil, fmt.Errorf("%v, want a RouterInfo: %w", s.Type, i2p.ErrInvalid)
	}
	if len(s.Data) < 2 || len(s.Data) < 2+int(binary.BigEndian.Uint16(s.Data)) {
		return nil, fmt.Errorf("stored RouterInfo: %w", i2p.ErrTruncated)
	}
	z, err := gzip.NewReader(bytes.NewReader(s.Data[2:][:binary.BigEndian.Uint16(s.Data)]))
	if err != nil {
		return nil, fmt.Errorf("stored RouterInfo: %w: %w", err, i2p.ErrInvalid)
	}
	raw, err := io.ReadAll(io.LimitReader(z, i2p.MaxRouterInfo+1))
	if err != nil || len(raw) > i2p.MaxRouterInfo {
		return nil, fmt.Errorf("stored RouterInfo is larger than %d bytes or truncated: %w", i2p.MaxRouterInfo, i2p.ErrInvalid)
	}
	ri, err := i2p.ParseRouterInfo(raw)
	if err == nil && ri.Hash() != s.Key {
		err = fmt.Errorf("RouterInfo does not match its key: %w", i2p.ErrInvalid)
	}
	return ri, err
}

// A LookupKind is the kind of entry that a DatabaseLookup requests.
type LookupKind byte

// Kinds of lookups, as encoded in the flags.
const (
	LookupAny         LookupKind = 0 << 2
	LookupLeaseSet    LookupKind = 1 << 2
	LookupRouterInfo  LookupKind = 2 << 2
	LookupExploration LookupKind = 3 << 2
)

const (
	lookupByTunnel = 1 << 0
	lookupSealed   = 1 << 4 // the reply is encrypted with ChaCha20-Poly1305 under ReplyKey
	maxExcluded    = 512
)

// A DatabaseLookup asks a floodfill for an entry.
type DatabaseLookup struct {
	Key  i2p.Hash
	Kind LookupKind
	// Gateway and Tunnel address the reply; Tunnel 0 means the router itself.
	Gateway i2p.Hash
	Tunnel  uint32
	// Excluded are routers that are not wanted in a SearchReply.
	Excluded []i2p.Hash
	// Reply encrypts the reply; see OpenTagged. If it is nil, the reply is unencrypted.
	Reply *ReplyKey
}

// A ReplyKey encrypts a single garlic reply.
type ReplyKey struct {
	Key [32]byte
	Tag [8]byte
}

// Body encodes l.
func (l DatabaseLookup) Body() []byte {
	flags := byte(l.Kind)
	if l.Tunnel != 0 {
		flags |= lookupByTunnel
	}
	if l.Reply != nil {
		flags |= lookupSealed
	}
	b := append(l.Key[:len(l.Key):len(l.Key)], l.Gateway[:]...)
	b = append(b, flags)
	if l.Tunnel != 0 {
		b = binary.BigEndian.AppendUint32(b, l.Tunnel)
	}
	b = binary.BigEndian.AppendUint16(b, uint16(len(l.Excluded)))
	for _, h := range l.Excluded {
		b = append(b, h[:]...)
	}
	if l.Reply != nil {
		b = append(append(append(b, l.Reply.Key[:]...), 1), l.Reply.Tag[:]...)
	}
	return b
}

// ParseDatabaseLookup reads a message's body.
func ParseDatabaseLookup(b []byte) (l DatabaseLookup, err error) {
	errShort := fmt.Errorf("DatabaseLookup: %w", i2p.ErrTruncated)
	if len(b) < 2*i2p.HashSize+1 {
		return l, errShort
	}
	l.Key = i2p.Hash(b[:i2p.HashSize])
	l.Gateway = i2p.Hash(b[i2p.HashSize : 2*i2p.HashSize])
	flags := b[2*i2p.HashSize]
	l.Kind = LookupKind(flags & 0x0c)
	b = b[2*i2p.HashSize+1:]
	if flags&lookupByTunnel != 0 {
		if len(b) < 4 {
			return l, errShort
		}
		l.Tunnel = binary.BigEndian.Uint32(b)
		b = b[4:]
	}
	if len(b) < 2 {
		return l, errShort
	}
	n := int(binary.BigEndian.Uint16(b))
	if b = b[2:]; n > maxExcluded || len(b) < n*i2p.HashSize {
		return l, errShort
	}
	for ; n > 0; n-- {
		l.Excluded = append(l.Excluded, i2p.Hash(b[:i2p.HashSize]))
		b = b[i2p.HashSize:]
	}
	if flags&lookupSealed != 0 {
		if len(b) < 32+1+8 || b[32] < 1 {
			return l, errShort
		}
		l.Reply = &ReplyKey{Key: [32]byte(b), Tag: [8]byte(b[33:])}
	}
	return l, nil
}

// A SearchReply reports that From does not have the entry for Key, and names routers that may.
type SearchReply struct {
	Key   i2p.Hash
	Peers []i2p.Hash
	From  i2p.Hash
}

// Body encodes r, with at most the first 255 peers.
func (r SearchReply) Body() []byte {
	peers := r.Peers[:min(len(r.Peers), 255)]
	b := append(r.Key[:len(r.Key):len(r.Key)], byte(len(peers)))
	for _, h := range peers {
		b = append(b, h[:]...)
	}
	return append(b, r.From[:]...)
}

// ParseSearchReply reads a message's body.
func ParseSearchReply(b []byte) (r SearchReply, err error) {
	if len(b) < i2p.HashSize+1 || len(b) < i2p.HashSize*(2+int(b[i2p.HashSize]))+1 {
		return r, fmt.Errorf("DatabaseSearchReply of %d bytes: %w", len(b), i2p.ErrTruncated)
	}
	r.Key = i2p.Hash(b[:i2p.HashSize])
	n := int(b[i2p.HashSize])
	for b = b[i2p.HashSize+1:]; n > 0; n-- {
		r.Peers = append(r.Peers, i2p.Hash(b[:i2p.HashSize]))
		b = b[i2p.HashSize:]
	}
	r.From = i2p.Hash(b[:i2p.HashSize])
	return r, nil
}

// A DeliveryStatus confirms a message or a store, or tests a tunnel.
type DeliveryStatus struct {
	ID uint32
	At time.Time
}

// Body encodes s.
func (s DeliveryStatus) Body() []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(nil, s.ID), uint64(s.At.UnixMilli()))
}

// ParseDeliveryStatus reads a message's body.
func ParseDeliveryStatus(b []byte) (DeliveryStatus, error) {
	if len(b) < 12 {
		return DeliveryStatus{}, fmt.Errorf("DeliveryStatus of %d bytes: %w", len(b), i2p.ErrTruncated)
	}
	return DeliveryStatus{ID: binary.BigEndian.Uint32(b), At: time.UnixMilli(int64(binary.BigEndian.Uint64(b[4:])))}, nil
}
