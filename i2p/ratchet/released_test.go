//go:build linux

package ratchet

import (
	"crypto/ecdh"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

// TestReleasedStore checks that the session store of release 0.2 decodes, and that each of its
// sessions and pending handshakes opens the message that was in flight. test/released/record wrote
// the store and the messages.
func TestReleasedStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		dir := goldenfiles.Unpack(t, "0.2/sessions")
		var recorded struct {
			At            time.Time
			Key, LeaseSet []byte
			InFlight      map[string][]byte
		}
		text, err := os.ReadFile(dir + "/messages.json")
		check(err)
		check(json.Unmarshal(text, &recorded))
		time.Sleep(time.Until(recorded.At) + time.Second)

		// A copy is never resumed, so give this one the identity of an original.
		f, err := os.OpenFile(filePath(dir, 1), os.O_RDWR, 0)
		check(err)
		defer f.Close()
		identity := identityOf(f)
		_, err = f.WriteAt(identity[:], int64(len(fileMagic)+saltSize))
		check(err)
		values, err := readFile(dir, 1, [32]byte{})
		check(err)

		key, err := ecdh.X25519().NewPrivateKey(recorded.Key)
		check(err)
		sessions, err := New(Config{Key: key, Store: NewCopyStore(values)})
		check(err)
		check(sessions.SetLeaseSet(recorded.LeaseSet))
		if len(recorded.InFlight) != 8 {
			t.Fatalf("the recording has %d messages in flight, want 8", len(recorded.InFlight))
		}
		for stage, garlic := range recorded.InFlight {
			var m Message
			if err := sessions.Open(garlic, &m); strings.HasPrefix(stage, "outgoing") {
				if !errors.Is(err, ErrUnknown) { // that release did not store outgoing handshakes
					t.Errorf("%s: Open = %v, want ErrUnknown", stage, err)
				}
			} else if err != nil || len(m.Cloves) != 1 || string(m.Cloves[0].Body) != stage {
				t.Errorf("%s: cloves %v, error %v; want one clove with the stage's name", stage, m.Cloves, err)
			} else if _, err := m.Session.Seal(nil, m.Cloves, Options{}); err != nil {
				t.Errorf("%s: reply: %v", stage, err)
			}
		}
	})
}
