package observer

import (
	"bytes"
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/endpoint"
	"github.com/onelease/onelease/i2p/ratchet"
)

// TestHeader checks that flags, options and keys match those of a site on i2pd 2.58 or later: key
// types 6 and 4, each with its own key.
func TestHeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		keys, err := i2p.GenerateKeys()
		if err != nil {
			t.Fatal(err)
		}
		sessions, err := ratchet.New(ratchet.Config{})
		if err != nil {
			t.Fatal(err)
		}
		publisher := endpoint.NewPublisher(endpoint.PublisherConfig{Keys: keys, Endpoint: endpoint.New(endpoint.Config{Sessions: sessions})})
		ctx, cancel := context.WithCancel(t.Context())
		go publisher.Run(ctx)
		published := make(chan []byte, 1)
		publisher.Report("router", []i2p.Lease{{Tunnel: 1, End: time.Now().Add(leaseLifetime * time.Second)}}, func(_ context.Context, signed []byte) error {
			published <- signed
			return nil
		})
		ls, _, err := i2p.ParseLeaseSet2(<-published)
		if err != nil {
			t.Fatal(err)
		}
		var types []i2p.CryptoType
		for _, key := range ls.Keys {
			types = append(types, key.Type)
		}
		if ls.Flags != 0 || len(ls.Options) != 0 || ls.Offline != nil || !slices.Equal(types, []i2p.CryptoType{i2p.CryptoMLKEM768, i2p.CryptoX25519}) {
			t.Errorf("flags %d, options %v, offline keys %v, key types %v; want only keys of types 6 and 4, as on i2pd", ls.Flags, ls.Options, ls.Offline, types)
		}
		if bytes.Equal(ls.Keys[0].Key, ls.Keys[1].Key) {
			t.Error("both key types have the same key, want a separate key for each, as on i2pd")
		}
		cancel()
		synctest.Wait()
	})
}
