package netdb

import (
	"errors"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/test/testkit"
)

// TestPrivateLeaseSetIsStoredOnlyEncrypted checks the router's own guard against a client's mistake.
func TestPrivateLeaseSetIsStoredOnlyEncrypted(t *testing.T) {
	site, now := blind.Site{Keys: testkit.Keys(t), Auth: blind.AddressOnly}, time.Unix(1_800_000_000, 0)
	ls := &i2p.LeaseSet2{
		Destination: site.Keys.Destination, Published: now, Expires: now.Add(time.Minute), Flags: blind.InnerFlags,
		Keys: []i2p.EncryptionKey{{Type: i2p.CryptoX25519, Key: make([]byte, 32)}},
	}
	plain := testkit.Must(ls.Sign(site.Keys))
	if _, err := storeOf(plain); !errors.Is(err, i2p.ErrInvalid) {
		t.Errorf("storing the plain LeaseSet: %v, want ErrInvalid", err)
	}
	s := testkit.Must(storeOf(testkit.Must(site.Seal(plain))[0].Bytes))
	if s.Type != i2p.StoreEncryptedLeaseSet || s.Key != site.Address().StoreKey(now) {
		t.Errorf("the entry is stored as type %d under %v, want type 5 under the blinded key", s.Type, s.Key)
	}
	s.Key = site.Keys.Destination.Hash()
	if _, err := checkStored(s); !errors.Is(err, i2p.ErrInvalid) {
		t.Errorf("an entry under another key: %v, want ErrInvalid", err)
	}
}
