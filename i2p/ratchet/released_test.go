package ratchet

import (
	"crypto/ecdh"
	"encoding/binary"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/chacha20poly1305"

	"github.com/onelease/onelease/i2p/noise"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

// TestReleasedSessions checks that the stored values of each release can be decoded, and that each of their
// sessions and incoming handshakes decrypts the message that was in flight. test/released/record wrote the
// values and the messages.
func TestReleasedSessions(t *testing.T) {
	for _, release := range []string{"0.2", "0.3", "0.6", "0.7", "0.8", "0.9", "0.10", "0.11", "0.12", "0.13"} {
		t.Run(release, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testReleasedSessions(t, release) })
		})
	}
}

func testReleasedSessions(t *testing.T, release string) {
	dir := goldenfiles.Unpack(t, release+"/sessions")
	var recorded struct {
		At            time.Time
		Key, LeaseSet []byte
		InFlight      map[string][]byte
		Values        map[uint64][]byte
	}
	testkit.Check(t, json.Unmarshal(testkit.Must(os.ReadFile(dir+"/messages.json")), &recorded))
	if recorded.Values == nil {
		recorded.Values = readRecordedLog(dir)
	}
	time.Sleep(time.Until(recorded.At) + time.Second)

	key := testkit.Must(ecdh.X25519().NewPrivateKey(recorded.Key))
	sessions := testkit.Must(New(Config{Key: key, Store: NewCopyStore(recorded.Values)}))
	testkit.Check(t, sessions.SetLeaseSet(recorded.LeaseSet))
	if len(recorded.InFlight) != 8 {
		t.Fatalf("%d messages in flight, want 8", len(recorded.InFlight))
	}
	for stage, garlic := range recorded.InFlight {
		var m Message
		if err := sessions.Open(garlic, &m); strings.HasPrefix(stage, "outgoing") {
			if !errors.Is(err, ErrUnknown) { // the release stored no handshake that it began itself
				t.Errorf("%s: Open = %v, want ErrUnknown", stage, err)
			}
		} else if err != nil || len(m.Cloves) != 1 || string(m.Cloves[0].Body) != stage {
			t.Errorf("%s: Open gave cloves %v and error %v, want the stage's name", stage, m.Cloves, err)
		} else if _, err := m.Session.Seal(nil, m.Cloves, Options{}); err != nil {
			t.Errorf("%s: reply: %v", stage, err)
		}
	}
}

// readRecordedLog returns the values of a recording up to 0.13, which are in a log under a key of zeros:
//
//	magic 20, salt 32, identity of the file 24, boot ID 16
//	length 4, sealed(key 8, value)
//	...
func readRecordedLog(dir string) map[uint64][]byte {
	const firstOwnKey = ^uint64(0) - 2 // the keys from here on describe the log itself
	content := testkit.Must(os.ReadFile(testkit.Must(filepath.Glob(dir + "/sessions.*"))[0]))
	sealing, _ := noise.HKDF(content[20:52], make([]byte, 32), "onelease-sessions")
	aead := testkit.Must(chacha20poly1305.New(sealing[:]))

	values := map[uint64][]byte{}
	rest := content[92:]
	for count := uint64(0); len(rest) > 0; count++ {
		end := 4 + binary.BigEndian.Uint32(rest)
		nonce := noise.Nonce(count)
		plain := testkit.Must(aead.Open(nil, nonce[:], rest[4:end], nil))
		rest = rest[end:]

		key := binary.BigEndian.Uint64(plain)
		values[key] = plain[8:]
		if len(plain) == 8 || key >= firstOwnKey {
			delete(values, key)
		}
	}
	return values
}
