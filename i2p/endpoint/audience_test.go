package endpoint

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p/blind"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/test/testkit"
)

func audience(revision uint64, readers ...uint64) blind.Audience {
	return blind.Audience{Revision: revision, Readers: readers}
}

func TestOnlyExclusionsWithhold(t *testing.T) {
	for _, c := range []struct {
		name      string
		next      blind.Audience
		withholds bool
	}{
		{"no change", audience(3, 1, 2), false},
		{"one added", audience(4, 1, 2, 3), false},
		{"two added", audience(5, 1, 2, 3, 4), false},
		{"one revoked", audience(4, 1), true},
		{"one replaced", audience(4, 1, 3, 4), true},
		{"added and revoked unseen", audience(5, 1, 2), true},
		{"another state", audience(1, 1, 2), true},
	} {
		t.Run(c.name, func(t *testing.T) {
			sessions := testkit.Must(ratchet.New(ratchet.Config{}))
			var before, after audienceRecord
			before.update(sessions, blind.Audience{Revision: 3, Readers: []uint64{1, 2}, First: true}, time.Now())
			if !before.excludedAt.IsZero() {
				t.Fatal("the first LeaseSet is withheld")
			}

			after.load(sessions, before.encodeLocked(), time.Now())
			after.update(sessions, c.next, time.Now())
			if got := !after.excludedAt.IsZero(); got != c.withholds {
				t.Errorf("withholds = %v, want %v", got, c.withholds)
			}
		})
	}
}

func TestFirstClientsWithholdNothing(t *testing.T) {
	sessions := testkit.Must(ratchet.New(ratchet.Config{}))
	var r audienceRecord
	r.update(sessions, blind.Audience{Revision: 1, First: true}, time.Now())
	r.update(sessions, audience(4, 1, 2, 3), time.Now())
	if !r.excludedAt.IsZero() {
		t.Error("adding three clients to a new site withholds its LeaseSets")
	}
}

func TestUnknownAudienceWithholds(t *testing.T) {
	var r audienceRecord
	r.update(testkit.Must(ratchet.New(ratchet.Config{})), audience(1, 1), time.Now())
	if r.excludedAt.IsZero() {
		t.Error("a process without its predecessor's record withholds nothing")
	}
}

func TestRestartKeepsTheTimeOfAnExclusion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sessions := testkit.Must(ratchet.New(ratchet.Config{}))
		var before, after audienceRecord
		before.update(sessions, audience(1, 1), time.Now())

		time.Sleep(time.Minute)
		after.load(sessions, before.encodeLocked(), time.Now())
		after.update(sessions, audience(1, 1), time.Now())
		if !after.excludedAt.Equal(before.excludedAt) {
			t.Errorf("time of the exclusion = %v, want %v", after.excludedAt, before.excludedAt)
		}
	})
}

func FuzzAudienceRecord(f *testing.F) {
	f.Add([]byte(nil))
	f.Add(make([]byte, 16))
	f.Add(bytes.Repeat([]byte{0xff}, 32))
	sessions := testkit.Must(ratchet.New(ratchet.Config{}))
	f.Fuzz(func(t *testing.T, record []byte) {
		var r audienceRecord
		r.load(sessions, record, time.Now())
		if r.last != nil && !bytes.Equal(r.encodeLocked()[8:], record[8:]) {
			t.Errorf("record %x is stored again as %x", record, r.encodeLocked())
		}
	})
}
