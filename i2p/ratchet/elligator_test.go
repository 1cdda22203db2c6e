package ratchet

import (
	"bytes"
	"encoding/hex"
	"testing"
)

func unhex(t *testing.T, s string) []byte {
	b, err := hex.DecodeString(s)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// TestElligatorVectors checks the encoding against the values in i2pd's Elligator2 tests. i2pd
// treats the first key as a 256-bit number, but here it is reduced modulo the prime.
func TestElligatorVectors(t *testing.T) {
	key := unhex(t, "46951964003c940878063ccfd0348af42150ca16d2646f2c5856e8338377d800")
	for high, want := range map[bool]string{
		false: "2820b6b241e0f68a6c4a7fee3d978228ef3ae45533cd410aa91a415331d8612d",
		true:  "3cfb87c46c0b4575ca8175e0ed1c0ae9dae79db78df86997c4847b9f20b27718",
	} {
		rep, ok := represent(key, high)
		if !ok || !bytes.Equal(rep[:], unhex(t, want)) {
			t.Errorf("represent(key, %v) = %x, %v, want %s", high, rep, ok, want)
		}
	}
	for rep, want := range map[string]string{
		"e73507d38bae63992b3f57aac48c0abc14509589288457995a2b4ca3490aa207": "1e8afffed6bf53fe271ad572473262ded8faec68e5e67ef45ebb82eeba52604f",
		"95a16019041dbefed9832048ede11928d90365f24a38aa7aef1b97e23954101b": "794f05ba3e3a72958022468c88981e0be5782be1e1145ce2c3c6fde16ded5363",
		"f6ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff3f": "9cdb525555555555555555555555555555555555555555555555555555555555",
	} {
		if public := publicOf(unhex(t, rep)); !bytes.Equal(public[:], unhex(t, want)) {
			t.Errorf("publicOf(%s) = %x, want %s", rep, public, want)
		}
	}
}

func TestHiddenKey(t *testing.T) {
	var bits [32]byte
	for range 100 {
		key, rep, err := hiddenKey()
		if err != nil {
			t.Fatal(err)
		}
		if public := publicOf(rep[:]); !bytes.Equal(public[:], key.PublicKey().Bytes()) {
			t.Fatalf("publicOf(%x) = %x, want %x", rep, public, key.PublicKey().Bytes())
		}
		for i := range bits {
			bits[i] |= rep[i]
		}
	}
	if bits != [32]byte(bytes.Repeat([]byte{0xff}, 32)) {
		t.Errorf("some bits are never set in 100 keys: %x", bits)
	}
}
