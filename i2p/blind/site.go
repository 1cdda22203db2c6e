package blind

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/onelease/onelease/i2p"
)

// InnerFlags are the flags of every LeaseSet2 of a private site, as in Java I2P. They instruct a visitor
// to renew it by the blinded key.
const InnerFlags = i2p.FlagUnpublished | i2p.FlagBlinded

// A Site encrypts the LeaseSets of one Destination.
type Site struct {
	// Keys must pass CheckKeys.
	Keys *i2p.Keys
	Auth Auth
	// Clients are public or pre-shared keys, according to Auth.
	Clients []Key
}

// CheckKeys returns an error if the keys cannot sign encrypted LeaseSets.
func CheckKeys(keys *i2p.Keys) error {
	if keys.Offline != nil {
		return fmt.Errorf("offline keys cannot sign an encrypted LeaseSet, whose key changes daily: use the master key: %w", i2p.ErrUnsupported)
	}
	_, err := AddressOf(keys.Destination, false)
	return err
}

// Address returns the site's address. It panics unless the Keys pass CheckKeys.
func (s *Site) Address() Address { return must(AddressOf(s.Keys.Destination, s.Auth.HasClients())) }

// ownKey returns the private key of the site's own row in the client table, with which it reads its
// entries in the netDB.
func (s *Site) ownKey() Key {
	hash := s.Keys.Destination.Hash()
	return Key(derive(hash[:], s.Keys.Signing, "onelease: own client key of a private site, version 1", keySize))
}

// Open decrypts an entry that a Site with the same Keys has sealed.
func (s *Site) Open(e *Entry) (*i2p.LeaseSet2, error) { return s.Address().Open(e, []Key{s.ownKey()}) }

// Size returns the size of an entry for a signed LeaseSet2 of the given size.
func (s *Site) Size(leaseSet int) int {
	size := headerSize + saltSize + 1 + saltSize + 1 + leaseSet + signatureSize
	if s.Auth.HasClients() {
		size += tableHeaderSize + rowSize*paddedRows(len(s.Clients)+1)
	}
	return size
}

// Seal returns the entries that publish a signed LeaseSet2: one, or two shortly before midnight.
func (s *Site) Seal(signed []byte) ([]*Entry, error) {
	if err := CheckKeys(s.Keys); err != nil {
		return nil, err
	}
	ls, _, err := i2p.ParseLeaseSet2(signed)
	if err != nil {
		return nil, err
	}
	if ls.Flags != InnerFlags {
		return nil, errors.New("encrypt LeaseSet: it lacks the flags of a private site")
	}
	if size := s.Size(len(signed)); size > MaxSize {
		return nil, fmt.Errorf("encrypted LeaseSet of %d bytes, but routers accept %d", size, MaxSize)
	}
	var entries []*Entry
	for _, published := range entryDates(ls.Published) {
		if !published.Before(ls.Expires) {
			continue
		}
		e, err := s.seal(signed, published, ls.Expires)
		if err != nil {
			return nil, fmt.Errorf("encrypt LeaseSet: %w", err)
		}
		entries = append(entries, e)
	}
	return entries, nil
}

func (s *Site) seal(signed []byte, published, expires time.Time) (*Entry, error) {
	address := s.Address()
	input := address.layerInput(published)
	table, cookie := []byte{flagsOpen}, []byte(nil)
	if s.Auth.HasClients() {
		cookie = random(keySize)
		var err error
		table, err = encodeTable(s.Auth, append(slices.Clone(s.Clients), s.Auth.Listed(s.ownKey())), cookie, input)
		if err != nil {
			return nil, err
		}
	}
	inner := encrypt(append([]byte{i2p.StoreLeaseSet2}, signed...), slices.Concat(cookie, input), innerLayer)
	outer := encrypt(append(table, inner...), input, outerLayer)

	blindedKey := address.blindedKey(published)
	b := slices.Concat(blindedKeyType, blindedKey[:])
	b = binary.BigEndian.AppendUint32(b, uint32(published.Unix()))
	b = binary.BigEndian.AppendUint16(b, uint16(expires.Unix()-published.Unix()))
	b = binary.BigEndian.AppendUint16(b, 0) // flags
	b = binary.BigEndian.AppendUint16(b, uint16(len(outer)))
	b = append(b, outer...)
	signature, err := address.signBlinded(s.Keys, published, signedBytes(b))
	if err != nil {
		return nil, err
	}
	return &Entry{
		Key:       storeKey(blindedKey),
		Published: published,
		Expires:   expires,
		Bytes:     append(b, signature...),
	}, nil
}
