package netdb

import (
	"fmt"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/router/i2np"
)

// A checkedLeaseSet is a verified LeaseSet of either type, as far as the netDB can read it.
type checkedLeaseSet struct {
	published, expires time.Time
	plain              *i2p.LeaseSet2 // nil if it is encrypted
}

// checkStored verifies the LeaseSet2 or encrypted LeaseSet of s.
func checkStored(s i2np.DatabaseStore) (checkedLeaseSet, error) {
	if s.Type != i2p.StoreEncryptedLeaseSet {
		ls, err := checkLeaseSet(s)
		if err != nil {
			return checkedLeaseSet{}, err
		}
		return checkedLeaseSet{ls.Published, ls.Expires, ls}, nil
	}
	e, err := blind.Parse(s.Data)
	if err != nil {
		return checkedLeaseSet{}, err
	}
	if e.Key != s.Key {
		return checkedLeaseSet{}, fmt.Errorf("encrypted LeaseSet of %v for %v: %w", e.Key, s.Key, i2p.ErrInvalid)
	}
	return checkedLeaseSet{published: e.Published, expires: e.Expires}, nil
}

// KeyOf returns the netDB key of a signed LeaseSet2 or encrypted LeaseSet, given without its type.
func KeyOf(signed []byte) (i2p.Hash, error) {
	s, err := storeOf(signed)
	return s.Key, err
}

// storeOf returns the message that stores a signed LeaseSet. The types cannot be confused, because an
// encrypted LeaseSet's signature covers its type.
func storeOf(signed []byte) (i2np.DatabaseStore, error) {
	if e, err := blind.Parse(signed); err == nil {
		return i2np.DatabaseStore{Key: e.Key, Type: i2p.StoreEncryptedLeaseSet, Data: signed}, nil
	}
	ls, _, err := i2p.ParseLeaseSet2(signed)
	if err != nil {
		return i2np.DatabaseStore{}, err
	}
	if ls.Flags&i2p.FlagBlinded != 0 {
		return i2np.DatabaseStore{}, fmt.Errorf("the LeaseSet of a private site must be encrypted: %w", i2p.ErrInvalid)
	}
	return i2np.DatabaseStore{Key: ls.Destination.Hash(), Type: i2p.StoreLeaseSet2, Data: signed}, nil
}
