package blind

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/test/testkit"
)

var (
	midnight = time.Date(2027, 1, 2, 0, 0, 0, 0, time.UTC)
	noon     = midnight.Add(-12 * time.Hour)
)

// A vector is an entry that a real router has written.
type vector struct {
	name, b33   string
	auth        Auth
	destination i2p.Destination
	keys        []Key
	entry       []byte
}

func readVectors() (vectors []vector) {
	for line := range strings.Lines(string(must(os.ReadFile("testdata/entries.tsv")))) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		fields := append(strings.Split(strings.TrimSuffix(line, "\n"), "\t"), "")
		v := vector{
			name: fields[0] + " " + fields[1], auth: Auth(fields[1]), b33: fields[5],
			destination: must(i2p.ParseDestinationBase64(fields[2])), entry: must(i2p.Base64.DecodeString(fields[4])),
		}
		if v.auth.HasClients() {
			v.keys = []Key{must(ParseKey(fields[3]))}
		}
		vectors = append(vectors, v)
	}
	return vectors
}

func TestGoldenVectors(t *testing.T) {
	for _, v := range readVectors() {
		t.Run(v.name, func(t *testing.T) {
			address := must(AddressOf(v.destination, v.auth.HasClients()))
			if v.b33 != "" && (address.String() != v.b33 || must(ParseAddress(v.b33)) != address) {
				t.Errorf("address = %s, want %s", address, v.b33)
			}
			e := must(Parse(v.entry))
			if ls, err := address.Open(e, v.keys); err != nil || ls.Destination.Hash() != v.destination.Hash() {
				t.Errorf("Open: %v, want the site's LeaseSet", err)
			}
			if _, err := address.Open(e, []Key{NewKey()}); v.auth.HasClients() && !errors.Is(err, ErrNotAuthorized) {
				t.Errorf("Open with another key: %v, want ErrNotAuthorized", err)
			}
		})
	}
}

// signedLeaseSet returns a LeaseSet with as many leases as the format allows.
func signedLeaseSet(keys *i2p.Keys, published time.Time) []byte {
	ls := &i2p.LeaseSet2{
		Destination: keys.Destination, Published: published, Expires: published.Add(10 * time.Minute), Flags: InnerFlags,
		Keys: []i2p.EncryptionKey{{Type: i2p.CryptoX25519, Key: make([]byte, 32)}},
	}
	ls.Leases = slices.Repeat([]i2p.Lease{{Tunnel: 1, End: ls.Expires}}, i2p.MaxLeases)
	return must(ls.Sign(keys))
}

func TestSealAndOpen(t *testing.T) {
	for _, auth := range []Auth{AddressOnly, X25519, PSK} {
		site := &Site{Keys: testkit.Keys(t), Auth: auth}
		var first, last Key
		for i := range MaxClients {
			if last = NewKey(); i == 0 {
				first = last
			}
			site.Clients = append(site.Clients, auth.Listed(last))
		}
		signed := signedLeaseSet(site.Keys, noon)
		e := must(Parse(must(site.Seal(signed))[0].Bytes))
		if len(e.Bytes) != site.Size(len(signed)) || bytes.Contains(e.Bytes, site.Keys.Destination.SigningKey().Key) {
			t.Errorf("%s: the entry has %d bytes, want %d and none of the site's key", auth, len(e.Bytes), site.Size(len(signed)))
		}
		for _, key := range []Key{first, last, site.ownKey()} {
			if ls, err := site.Address().Open(e, []Key{NewKey(), key}); err != nil || len(ls.Leases) != i2p.MaxLeases {
				t.Errorf("%s: Open: %v", auth, err)
			}
		}
		site.Clients = site.Clients[1:]
		if _, err := site.Address().Open(must(site.Seal(signed))[0], []Key{first}); errors.Is(err, ErrNotAuthorized) != auth.HasClients() {
			t.Errorf("%s: Open with a revoked key: %v", auth, err)
		}
	}
}

// TestOpenChecksInnerLeaseSet checks that a site cannot pass off another Destination, or a forged LeaseSet.
func TestOpenChecksInnerLeaseSet(t *testing.T) {
	site := &Site{Keys: testkit.Keys(t), Auth: AddressOnly}
	forged := signedLeaseSet(site.Keys, noon)
	forged[len(forged)-signatureSize-1] ^= 1
	for name, inner := range map[string][]byte{"another Destination": signedLeaseSet(testkit.Keys(t), noon), "a bad signature": forged} {
		if _, err := site.Open(must(site.seal(inner, noon, noon.Add(time.Minute)))); err == nil {
			t.Errorf("Open accepted %s", name)
		}
	}
}

// TestEntryDates checks every second of three days. Each day's key has an entry from handoverLead before the
// day begins, dates never decrease under one key, and none is further ahead than floodfills accept.
func TestEntryDates(t *testing.T) {
	latest := map[time.Time]time.Time{} // by day
	for now := noon; now.Before(noon.Add(3 * day)); now = now.Add(time.Second) {
		for _, date := range entryDates(now) {
			if date.Before(latest[date.Truncate(day)]) || date.Sub(now) > handoverLead || now.Sub(date) > time.Second {
				t.Fatalf("at %v: entry dated %v follows one dated %v", now, date, latest[date.Truncate(day)])
			}
			latest[date.Truncate(day)] = date
		}
		if latest[now.Add(handoverLead).Truncate(day)].IsZero() {
			t.Fatalf("at %v: the next day has no entry", now)
		}
		if next := NextRenewal(now); !next.After(now) || next.Sub(now) > day {
			t.Fatalf("NextRenewal(%v) = %v", now, next)
		}
	}
}

func TestFindTriesOtherDayNearMidnight(t *testing.T) {
	site := &Site{Keys: testkit.Keys(t), Auth: AddressOnly}
	for _, c := range []struct {
		published, now time.Duration
		want           error
	}{
		{-3 * time.Minute, time.Minute, nil}, {time.Minute, -time.Minute, nil}, {-3 * time.Minute, time.Hour, i2p.ErrNotFound},
	} {
		e := must(site.Seal(signedLeaseSet(site.Keys, midnight.Add(c.published))))[0]
		_, err := site.Address().Find(t.Context(), midnight.Add(c.now), nil, func(_ context.Context, key i2p.Hash) ([]byte, error) {
			if key != e.Key {
				return nil, i2p.ErrNotFound
			}
			return e.Bytes, nil
		})
		if !errors.Is(err, c.want) {
			t.Errorf("%+v: Find: %v", c, err)
		}
	}
}

func TestKeyIsNotPrinted(t *testing.T) {
	if got := fmt.Sprintf("%v %x %#v", Key{1}, Key{1}, Key{1}); strings.ContainsAny(got, "01") {
		t.Errorf("a key was printed as %s", got)
	}
}

func FuzzParseAddress(f *testing.F) {
	for _, v := range readVectors() {
		f.Add(v.b33)
	}
	f.Fuzz(func(t *testing.T, name string) {
		if address, err := ParseAddress(name); err == nil && must(ParseAddress(address.String())) != address {
			t.Errorf("%q changes when it is formatted and parsed again", name)
		} else if err == nil {
			address.StoreKey(noon)
		}
	})
}

func FuzzParse(f *testing.F) {
	for _, v := range readVectors() {
		f.Add(v.entry)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if e, err := Parse(b); err == nil && e.Expires.Before(e.Published) {
			t.Errorf("the entry expires at %v, before its date %v", e.Expires, e.Published)
		}
	})
}

// FuzzOpen reaches the client table and the inner layer, which a signature shields from FuzzParse.
func FuzzOpen(f *testing.F) {
	vectors := readVectors()
	addresses, inputs := make([]Address, len(vectors)), make([][]byte, len(vectors))
	for i, v := range vectors {
		addresses[i] = must(AddressOf(v.destination, false))
		inputs[i] = addresses[i].layerInput(must(Parse(v.entry)).Published)
		f.Add(uint8(i), must(decrypt(v.entry[headerSize:len(v.entry)-signatureSize], inputs[i], outerLayer)))
	}
	f.Fuzz(func(t *testing.T, n uint8, outer []byte) {
		i := int(n) % len(vectors)
		if ls, err := addresses[i].openInner(outer, vectors[i].keys, inputs[i]); err == nil && !addresses[i].Names(ls.Destination) {
			t.Error("the LeaseSet belongs to another Destination")
		}
	})
}
