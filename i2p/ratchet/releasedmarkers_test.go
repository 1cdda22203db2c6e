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

	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

// TestReleasedStoreWithMarkers checks that the session stores of the releases with marker files can be
// decoded, and that each of their sessions and incoming handshakes decrypts the message that was in
// flight. test/released/record wrote the stores and the messages.
func TestReleasedStoreWithMarkers(t *testing.T) {
	for release, fileNumber := range map[string]uint64{"0.3": 1, "0.6": 1, "0.7": 2, "0.8": 2, "0.9": 2, "0.10": 2, "0.11": 2, "0.12": 2, "0.13": 2} {
		t.Run(release, func(t *testing.T) { testReleasedStore(t, release, fileNumber) })
	}
}

func testReleasedStore(t *testing.T, release string, fileNumber uint64) {
	synctest.Test(t, func(t *testing.T) {
		dir := goldenfiles.Unpack(t, release+"/sessions")
		var recorded struct {
			At            time.Time
			Key, LeaseSet []byte
			InFlight      map[string][]byte
		}
		testkit.Check(t, json.Unmarshal(testkit.Must(os.ReadFile(dir+"/messages.json")), &recorded))
		time.Sleep(time.Until(recorded.At) + time.Second)

		// A copy is never resumed, so give this one the identity of an original.
		f := testkit.Must(os.OpenFile(filePath(dir, fileNumber), os.O_RDWR, 0))
		defer f.Close()
		identity := identityOf(f)
		testkit.Must(f.WriteAt(identity[:], int64(len(fileMagic)+saltSize)))
		values, err := readFile(dir, fileNumber, [32]byte{})
		testkit.Check(t, err)

		sessions, err := New(Config{Key: testkit.Must(ecdh.X25519().NewPrivateKey(recorded.Key)), Store: NewCopyStore(values)})
		testkit.Check(t, err)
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
	})
}
