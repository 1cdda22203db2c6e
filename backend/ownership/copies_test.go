package ownership

import (
	"bytes"
	"encoding/binary"
	"testing"
	"time"

	"github.com/onelease/onelease/cluster/clusterpb"
	"github.com/onelease/onelease/i2p/ratchet"
	"github.com/onelease/onelease/test/testkit"
)

// TestSessionsAcrossGenerations checks that sessions pass to an owner of a later generation only if
// one connection has seen both. After an offline restore, owner 3 may not be the first with that
// number.
func TestSessionsAcrossGenerations(t *testing.T) {
	secret := bytes.Repeat([]byte{1}, 32)
	announce := func(c *Client, l *leaderConn, backend string, generation, number uint64) Ownership {
		if err := c.handleOwner(l, &clusterpb.Owner{Backend: backend, Generation: generation, Number: number, Key: secret, Secret: secret}); err != nil {
			t.Fatal(err)
		}
		return c.owned
	}
	holders := map[string]func(*Client, *leaderConn) Ownership{
		"standby": func(c *Client, l *leaderConn) Ownership {
			aead, err := Ownership{secret: secret}.cipher()
			if err != nil {
				t.Fatal(err)
			}
			nonce := make([]byte, aead.NonceSize())
			value := &clusterpb.SessionValue{Key: 4, Value: aead.Seal(nonce, nonce, []byte("session"), binary.BigEndian.AppendUint64(nil, 4))}
			previous := announce(c, l, "other", 10, 2)
			c.handle(l, &clusterpb.ToBackend{Kind: &clusterpb.ToBackend_Sessions{Sessions: &clusterpb.Sessions{Generation: 10, Number: 2, Values: []*clusterpb.SessionValue{value}}}})
			return previous
		},
		"owner": func(c *Client, l *leaderConn) Ownership {
			c.store = ratchet.NewCopyStore(map[uint64][]byte{4: []byte("session")})
			previous := announce(c, l, "a", 10, 2)
			c.inherit(previous)
			return previous
		},
	}
	for holder, hold := range holders {
		for _, test := range []struct {
			name       string
			reconnect  bool
			generation uint64
			want       int
		}{
			{"new leader", true, 10, 1},
			{"restore", false, 20, 1},
			{"offline restore", true, 20, 0},
		} {
			c, l := New(Config{Name: "a"}), &leaderConn{}
			c.release(hold(c, l))
			if test.reconnect {
				l = &leaderConn{}
				announce(c, l, "other", test.generation, 2)
			}
			if got := len(c.inherit(announce(c, l, "a", test.generation, 3))); got != test.want {
				t.Errorf("%s, %s: inherited %d sessions, want %d", holder, test.name, got, test.want)
			}
		}
	}
}

// TestNoSessionsAfterRollback checks that an owner does not resume the copies of one with the same or a later
// number, whose nonces it would repeat.
func TestNoSessionsAfterRollback(t *testing.T) {
	for number, want := range map[uint64]int{4: 0, 5: 0, 6: 1} {
		c := New(Config{Name: "a"})
		o := Ownership{Generation: 10, Number: 5, secret: bytes.Repeat([]byte{1}, 32)}
		c.copies.apply(o.seal(testkit.Must(o.cipher()), map[uint64][]byte{4: []byte("session")}), o.lineage)
		c.offerCopiesLocked()

		o.Number = number
		c.owned = o
		if got := len(c.inherit(o)); got != want || c.unreturned != nil {
			t.Errorf("owner %d inherits %d sessions of owner 5, and returns %v; want %d, and nothing", number, got, c.unreturned, want)
		}
	}
}

// TestBatchesFitTheLine checks that heartbeats wait little behind the copies on a slow line, and that batches
// grow again afterwards.
func TestBatchesFitTheLine(t *testing.T) {
	limit := maxBatchBytes
	pass := func(bytesPerSecond int) time.Duration {
		took := time.Duration(limit) * time.Second / time.Duration(bytesPerSecond)
		limit = nextBatchLimit(limit, limit, took)
		return took
	}
	pass(20_000)
	for range 10 {
		if took := pass(20_000); took > 2*batchTime {
			t.Errorf("a batch takes %v on a slow line, want at most %v", took, 2*batchTime)
		}
	}
	for range 5 {
		pass(10_000_000)
	}
	if limit != maxBatchBytes {
		t.Errorf("limit on a fast line = %d, want %d", limit, maxBatchBytes)
	}
}
