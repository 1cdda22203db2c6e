package tunnel

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/noise"
)

// TestKeyVectors compares a hop's keys and their use with an independent implementation: Python's
// hmac and cryptography.
func TestKeyVectors(t *testing.T) {
	check := func(name string, got []byte, want string) {
		t.Helper()
		if hex.EncodeToString(got) != want {
			t.Errorf("%s = %x, want %s", name, got, want)
		}
	}
	var s noise.State
	for i := range s.Chain {
		s.Chain[i] = byte(i)
	}
	k := deriveKeys(s, false)
	check("reply key", k.reply[:], "02c5ab6b425be6543d4ad2769a933007484a69a1d3aff93721f940a834cf731a")
	check("layer key", k.layer[:], "0b9c0c33c02a368344d12dfa05c215878c2450dcfd7064330ce15ca655164bad")
	check("IV key", k.iv[:], "5486af09b27f24ef47f553826210b7e8ae2de36c3b0b85894e830680a8421a67")
	end := deriveKeys(s, true)
	check("endpoint's IV key", end.iv[:], "5e66290b6198c6996f96e6bb52335509796544685cedb4b57e79c439f1820799")
	check("garlic key", end.garlic.Key[:], "c7f0cf338e457ff633b81592f34bad3915bd502caac27da7ce81336172c8c548")
	check("garlic tag", end.garlic.Tag[:], "a1d9901b58edc7ad")

	message := make([]byte, messageSize)
	for i := range message {
		message[i] = byte(i % 251)
	}
	original := bytes.Clone(message)
	encrypt, decrypt := newLayer(&k), undoLayer(&k)
	encrypt.encrypt(message)
	sum := sha256.Sum256(message)
	check("tunnel message", sum[:], "3aadf2896c3ec5e08a9af902b994f71251068e66d39c888ffe430f232f43a15b")
	decrypt.decrypt(message)
	if !bytes.Equal(message, original) {
		t.Error("decrypt does not undo encrypt")
	}

	r := newRecords(fewRecords)
	copy(r.at(2), original)
	r.mask(&k.reply, 2)
	sum = sha256.Sum256(r.at(2))
	check("masked record", sum[:], "749492e347f843cacc3c3c0501a70138775d1fa6fd33239f477f91ec59f304d1")
}

// TestPlan checks that each hop finds its own record in a build message, and that the last hop of
// an inbound tunnel sees one more record, for the next router.
func TestPlan(t *testing.T) {
	for hops := 1; hops < maxRecords; hops++ {
		for _, inbound := range []bool{true, false} {
			self := i2p.Hash{0xff}
			var path []Hop
			var keys []*i2p.RouterKeys
			for range hops {
				k, err := i2p.GenerateRouterKeys()
				if err != nil {
					t.Fatal(err)
				}
				public, _ := k.Identity.EncryptionKey()
				path, keys = append(path, Hop{k.Identity.Hash(), public}), append(keys, k)
			}
			p, err := planTunnel(self, path, inbound, self, 99)
			if err != nil {
				t.Fatal(err)
			}
			r, refusingHop := records(bytes.Clone(p.records)), hops/2
			next := p.firstTunnelID
			for i, hop := range path {
				position := r.find(hop.Router)
				if position < 0 {
					t.Fatalf("hop %d of %d finds no record", i, hops)
				}
				q, k, err := r.open(position, keys[i].Encryption)
				if err != nil {
					t.Fatal(err)
				}
				if q.receiveID != next || q.gateway != (inbound && i == 0) || q.endpoint != (!inbound && i == hops-1) {
					t.Errorf("hop %d of %d, inbound %v: request %+v has the wrong tunnel ID or role", i, hops, inbound, q)
				}
				next = q.nextID
				code := byte(accepted)
				if i == refusingHop {
					code = refused
				}
				r.writeReply(position, &k, code)
			}
			if next != 99 || inbound != (r.find(self) >= 0) {
				t.Errorf("%d hops, inbound %v: the last hop sends to tunnel %d, own record present: %v; want 99, and present only if inbound",
					hops, inbound, next, r.find(self) >= 0)
			}
			if failed, err := p.check(r); failed != refusingHop || err == nil {
				t.Errorf("hop %d refused, but check = %d, %v", refusingHop, failed, err)
			}
		}
	}
}

func FuzzBuild(f *testing.F) {
	keys, err := i2p.GenerateRouterKeys()
	if err != nil {
		f.Fatal(err)
	}
	public, _ := keys.Identity.EncryptionKey()
	hop := Hop{keys.Identity.Hash(), public}
	p, err := planTunnel(i2p.Hash{}, []Hop{hop}, true, i2p.Hash{}, 1)
	if err != nil {
		f.Fatal(err)
	}
	f.Add([]byte(p.records))
	f.Add([]byte{0})
	f.Add([]byte{1, 2})
	f.Add(request{receiveID: 1, nextID: 2, gateway: true}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if q, err := parseRequest(b); err == nil {
			if again, err := parseRequest(q.encode()); err != nil || again != q {
				t.Errorf("round trip of %+v = %+v, %v", q, again, err)
			}
		}
		_, _ = p.check(bytes.Clone(b))
		r, err := parseRecords(b)
		if err != nil {
			return
		}
		if i := r.find(hop.Router); i >= 0 {
			if _, k, err := r.open(i, keys.Encryption); err == nil {
				r.writeReply(i, &k, refused)
			}
		}
	})
}
