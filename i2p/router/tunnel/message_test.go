package tunnel

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"testing"

	"github.com/onelease/onelease/i2p"
	"github.com/onelease/onelease/i2p/router/i2np"
)

// TestPackAndAssemble checks that packed messages are reassembled, in whatever order their
// fragments arrive.
func TestPackAndAssemble(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for round := range 200 {
		var parts [][]byte
		p := newPacker(func(b []byte) error {
			parts = append(parts, bytes.Clone(b))
			return nil
		})
		want := map[uint32]int{} // sizes by ID
		total := 0
		for i := range 1 + random.IntN(12) {
			size := random.IntN([]int{30, 1100, 5000, MaxMessage - 15}[random.IntN(4)])
			body := bytes.Repeat([]byte{byte(i)}, size)
			m := i2np.New(i2np.TypeData, body)
			want[m.ID] = size
			total += size + 60
			to := target{delivery: delivery(random.IntN(3))}
			if to.delivery != toEnd {
				to.router = i2p.Hash{byte(i), 1}
			}
			if to.delivery == toTunnel {
				to.tunnel = uint32(i) + 7
			}
			if err := p.add(to, m); err != nil {
				t.Fatal(err)
			}
		}
		if err := p.flush(); err != nil {
			t.Fatal(err)
		}
		if limit := total/(payloadMax-followingSize) + 1 + len(want); len(parts) > limit {
			t.Errorf("%d tunnel messages for %d bytes, want at most %d", len(parts), total, limit)
		}
		if round%2 == 1 {
			random.Shuffle(len(parts), func(i, j int) { parts[i], parts[j] = parts[j], parts[i] })
		}
		a := assembler{limit: maxOwnFragments, deliver: func(to target, m i2np.Message) {
			size, ok := want[m.ID]
			if !ok || len(m.Body) != size {
				t.Fatalf("message %d has %d bytes, want %d (expected: %v)", m.ID, len(m.Body), size, ok)
			}
			if i := to.router[0]; (to.router != (i2p.Hash{}) && size > 0 && i != m.Body[0]) || (to.tunnel != 0 && to.tunnel != uint32(i)+7) {
				t.Fatalf("message %v was delivered to the wrong target %v", m.Body[0], to)
			}
			delete(want, m.ID)
		}}
		for _, b := range parts {
			if err := a.read(b); err != nil {
				t.Fatal(err)
			}
		}
		if len(want) > 0 || a.storedFragments != 0 || len(a.partials) > 0 {
			t.Fatalf("%d messages are undelivered and %d fragments are left, want none", len(want), a.storedFragments)
		}
	}
}

// TestInstructions checks the delivery instructions before a fragment against the specification's
// tables.
func TestInstructions(t *testing.T) {
	router := i2p.Hash(bytes.Repeat([]byte{0xaa}, 32))
	for _, c := range []struct {
		to   target
		want []byte
	}{
		{target{}, []byte{0}},
		{target{toTunnel, router, 0x01020304}, append([]byte{0x20, 1, 2, 3, 4}, router[:]...)},
		{target{delivery: toRouter, router: router}, append([]byte{0x40}, router[:]...)},
	} {
		for _, size := range []int{100, 1100} {
			var messages [][]byte
			p := newPacker(func(b []byte) error {
				messages = append(messages, bytes.Clone(b[dataOffset+checksumSize:]))
				return nil
			})
			m := i2np.New(i2np.TypeData, make([]byte, size-16))
			m.ID = 0x05060708
			if p.add(c.to, m) != nil || p.flush() != nil {
				t.Fatal("cannot pack the message")
			}
			want, n := bytes.Clone(c.want), size
			if size > payloadMax {
				want[0] |= 8
				want = append(want, 5, 6, 7, 8)
				n = payloadMax - len(want) - 2
				_, payload, _ := bytes.Cut(messages[1], []byte{0})
				if rest := size - n; !bytes.HasPrefix(payload, []byte{0x83, 5, 6, 7, 8, byte(rest >> 8), byte(rest)}) {
					t.Errorf("the second fragment begins with %x, want a follow-on header", payload[:7])
				}
			}
			want = append(want, byte(n>>8), byte(n), byte(i2np.TypeData))
			if _, payload, _ := bytes.Cut(messages[0], []byte{0}); !bytes.HasPrefix(payload, want) {
				t.Errorf("%d bytes for %+v begin with %x, want %x", size, c.to, payload[:50], want)
			}
		}
	}
}

// TestFragmentFlood checks that a flood of incomplete messages stays within the memory limit, and
// that a complete message is still delivered.
func TestFragmentFlood(t *testing.T) {
	delivered := 0
	a := assembler{limit: 100, deliver: func(target, i2np.Message) { delivered++ }}
	for i := range 10_000 {
		a.put(fragment{fragmented: true, id: uint32(i), number: 1 + i%63, data: make([]byte, 100)})
		if a.storedFragments > a.limit || len(a.partials) > a.limit {
			t.Fatalf("%d fragments of %d messages, want at most %d", a.storedFragments, len(a.partials), a.limit)
		}
	}
	p := newPacker(a.read)
	if err := p.add(target{}, i2np.New(i2np.TypeData, make([]byte, 2000))); err != nil {
		t.Fatal(err)
	}
	if err := p.flush(); err != nil || delivered != 1 {
		t.Errorf("%d messages delivered, error %v; want 1", delivered, err)
	}
}

// FuzzMessage checks that no tunnel message causes a panic, and that the fragment count stays
// correct.
func FuzzMessage(f *testing.F) {
	p := newPacker(func(b []byte) error {
		f.Add(bytes.Clone(b[bytes.IndexByte(b[dataOffset+checksumSize:], 0)+dataOffset+checksumSize+1:]))
		return nil
	})
	_ = p.add(target{}, i2np.New(i2np.TypeData, make([]byte, 10)))
	_ = p.add(target{delivery: toTunnel, tunnel: 1}, i2np.New(i2np.TypeData, make([]byte, 2000)))
	_ = p.flush()
	f.Add([]byte{0x83, 0, 0, 0, 1, 0, 0})
	f.Fuzz(func(t *testing.T, payloads []byte) {
		a := assembler{limit: 10, deliver: func(target, i2np.Message) {}}
		for len(payloads) > 0 {
			// Place each payload at the end of a message, after the padding.
			n := min(len(payloads), 1+int(payloads[0])*4, payloadMax)
			b := bytes.Repeat([]byte{1}, messageSize)
			copy(b[messageSize-n:], payloads[:n])
			b[messageSize-n-1] = 0
			sum := checksum(b, messageSize-n)
			copy(b[dataOffset:], sum[:])
			payloads = payloads[n:]
			_ = a.read(b)
			kept := 0
			for _, p := range a.partials {
				kept += p.received
			}
			if kept != a.storedFragments || kept > a.limit {
				t.Fatalf("%d fragments are kept and %d counted, want equal numbers within the limit", kept, a.storedFragments)
			}
		}
	})
}

// BenchmarkTunnel passes messages from one end of a tunnel to the other.
func BenchmarkTunnel(b *testing.B) {
	for hops := 1; hops <= 3; hops++ {
		b.Run(string(rune('0'+hops))+"hops", func(b *testing.B) { benchmarkTunnel(b, hops) })
	}
}

func benchmarkTunnel(b *testing.B, hops int) {
	keys := make([]hopKeys, hops)
	var chain []layer
	for i := range keys {
		keys[i].layer[0], keys[i].iv[0] = byte(i), byte(i)
		chain = append(chain, newLayer(&keys[i]))
	}
	creatorLayers := undoLayers(keys)
	received := 0
	a := assembler{limit: maxOwnFragments, deliver: func(_ target, m i2np.Message) { received += len(m.Body) }}
	p := newPacker(func(m []byte) error {
		creatorLayers.undo(m) // the sender
		for i := range chain {
			chain[i].encrypt(m) // the hops
		}
		binary.BigEndian.PutUint32(m, 1)
		return a.read(m) // the endpoint
	})
	m := i2np.New(i2np.TypeGarlic, make([]byte, 16_000))
	b.SetBytes(int64(len(m.Body)))
	b.ReportAllocs()
	for b.Loop() {
		if p.add(target{delivery: toTunnel}, m) != nil || p.flush() != nil {
			b.Fatal("cannot send the message")
		}
	}
	if received == 0 {
		b.Fatal("no message reached the end of the tunnel")
	}
}
