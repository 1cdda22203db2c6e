package ratchet

import (
	"bytes"
	"crypto/ecdh"
	"encoding/json"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p"
)

// TestStockRouters checks that messages that stock routers sent to Onelease sessions can be opened,
// with the recorded time and key. Messages within a session come with its stored state, which every
// later version must be able to load.
func TestStockRouters(t *testing.T) {
	content, err := os.ReadFile("testdata/stock.json")
	if err != nil {
		t.Fatal(err)
	}
	var records []struct {
		From           string
		Time           time.Time
		Key            []byte
		State          map[uint64][]byte
		Garlic, Bodies [][]byte
	}
	if err := json.Unmarshal(content, &records); err != nil {
		t.Fatal(err)
	}
	for _, record := range records {
		t.Run(record.From, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				time.Sleep(time.Until(record.Time))
				key, err := ecdh.X25519().NewPrivateKey(record.Key)
				if err != nil {
					t.Fatal(err)
				}
				s, err := New(Config{Key: key, Store: &memoryStore{memory: &memory{values: record.State}},
					Types: []i2p.CryptoType{i2p.CryptoMLKEM1024, i2p.CryptoMLKEM768, i2p.CryptoX25519}})
				if err != nil {
					t.Fatal(err)
				}
				for suite := range s.keys {
					s.keys[suite] = key // the recorded LeaseSet had one key for all types
				}
				var m Message
				for i, garlic := range record.Garlic {
					if err := s.Open(garlic, &m); err != nil || m.Session == nil {
						t.Fatalf("Open of message %d failed or gave no session: %v", i, err)
					}
					if len(m.Cloves) != 1 || !bytes.Equal(m.Cloves[0].Body, record.Bodies[i]) {
						t.Errorf("message %d has %d cloves, want one with %x", i, len(m.Cloves), record.Bodies[i])
					}
				}
				if m.Session.LeaseSet() == nil && strings.HasPrefix(record.From, "i2pd") {
					t.Error("the LeaseSet that i2pd bundled is missing from the session")
				}
				if _, err := m.Session.Seal(nil, nil, Options{}); err != nil {
					t.Errorf("Seal of a reply: %v", err)
				}
				synctest.Wait()
			})
		})
	}
}
