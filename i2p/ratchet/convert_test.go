package ratchet

import (
	"bytes"
	"testing"
	"testing/synctest"

	"github.com/onelease/onelease/test/testkit"
)

// TestConvert checks that a converted session continues under the first owner and under its successor,
// and that no tag is used twice, also if the single process had inherited the session.
func TestConvert(t *testing.T) {
	for restarts := range 2 {
		synctest.Test(t, func(t *testing.T) {
			store := NewCopyStore(nil)
			a, b := newSide(t, Config{}), newSide(t, Config{Store: store, Owner: 9})
			completeHandshake(t, a, b)
			used := map[uint64]bool{}
			send := func(i uint32) {
				t.Helper()
				garlic := b.seal(t, i, Options{})
				if used[tagOf(garlic)] {
					t.Fatalf("after %d restarts, message %d reuses a tag", restarts, i)
				}
				used[tagOf(garlic)] = true
				a.open(t, garlic)
				synctest.Wait()
			}
			for i := range uint32(20) {
				send(10 + i)
			}
			replayed := a.seal(t, 50, Options{})
			b.open(t, bytes.Clone(replayed))
			for range restarts {
				store = b.takeOver(t, testkit.Must(store.Take()))
				send(60)
				send(61)
			}

			values := testkit.Must(Convert(Config{Key: b.key, Store: store, Owner: b.owner + 1}, 2))
			for owner := uint64(2); owner <= 3; owner++ { // the successor has only the first, stale copy
				b.start(t, Config{Key: b.key, Store: NewCopyStore(values), Owner: owner})
				if got := b.Len(); got != 1 {
					t.Fatalf("after %d restarts, owner %d has %d sessions, want 1", restarts, owner, got)
				}
				if b.Open(bytes.Clone(replayed), &b.m) == nil {
					t.Errorf("owner %d opened a message that the single process had opened", owner)
				}
				b.session = b.All()[0]
				send(uint32(100 * owner))
			}
		})
	}
}

func TestConvertLeavesOutTagSetsOfEarlyCreators(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := NewCopyStore(nil)
		a, b := newSide(t, Config{}), newSide(t, Config{Store: store, Owner: 9})
		completeHandshake(t, a, b)
		synctest.Wait()

		for key := range testkit.Must(Convert(Config{Key: b.key, Store: store, Owner: 12}, 2)) {
			if IsSession(key) {
				t.Error("owner 2 gets a session that was created three processes before it")
			}
		}
	})
}
