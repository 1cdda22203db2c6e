package payload

import (
	"bytes"
	"compress/flate"
	"compress/gzip"
	"encoding/hex"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"

	_ "github.com/onelease/onelease/test/testkit/seeded"
)

// i2pdHello is i2pd's encoding of "hello" as a raw datagram from port 1 to port 2. It has the
// layout of i2pd's GzipNoCompression, with the ports and the protocol filled in. i2pd leaves the
// extra flags at 2, and uses zlib's checksum.
const i2pdHello = "1f8b0800000100020212" + "01" + "0500faff" + "68656c6c6f" + "86a61036" + "05000000"

func TestPayloadGolden(t *testing.T) {
	want, _ := hex.DecodeString(i2pdHello)
	got := Append(nil, 1, 2, ProtocolRaw, []byte("hello"))
	if !bytes.Equal(got, want) {
		t.Errorf("Append = %x\nwant     %x", got, want)
	}
	var d Inflater
	p, err := d.Parse(want)
	if err != nil || p.FromPort != 1 || p.ToPort != 2 || p.Protocol != ProtocolRaw || string(p.Data) != "hello" {
		t.Errorf("Parse = %+v, %v; want raw \"hello\" from port 1 to 2", p, err)
	}
}

func TestPayloadRoundTrip(t *testing.T) {
	var d Inflater
	rapid.Check(t, func(t *rapid.T) {
		want := Payload{rapid.Uint16().Draw(t, "from"), rapid.Uint16().Draw(t, "to"), rapid.Byte().Draw(t, "protocol"), rapid.SliceOfN(rapid.Byte(), 0, 300).Draw(t, "data")}
		b := Append([]byte("before"), want.FromPort, want.ToPort, want.Protocol, want.Data)[len("before"):]
		if len(b) != want.FramedSize() {
			t.Fatalf("Append wrote %d bytes, but FramedSize = %d", len(b), want.FramedSize())
		}
		got, err := d.Parse(b)
		if err != nil || got.FromPort != want.FromPort || got.ToPort != want.ToPort || got.Protocol != want.Protocol || !bytes.Equal(got.Data, want.Data) {
			t.Fatalf("Parse = %+v, %v; want %+v", got, err, want)
		}
		if len(want.Data) > 0 && &got.Data[0] != &b[gzipHeaderSize+storedHeaderSize] {
			t.Fatal("Parse copied an uncompressed payload, want it to alias the input")
		}
	})
}

// gzipped returns data as a router that compresses payloads would send it.
func gzipped(t testing.TB, data []byte, level int) []byte {
	var b bytes.Buffer
	w, err := gzip.NewWriterLevel(&b, level)
	if err == nil {
		_, err = w.Write(data)
	}
	if err == nil {
		err = w.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// samples returns inputs that exercise all of deflate's block types.
func samples() map[string][]byte {
	random := rand.New(rand.NewPCG(1, 2))
	noise, text := make([]byte, 40000), []byte{}
	for i := range noise {
		noise[i] = byte(random.Uint32())
	}
	for len(text) < 30000 { // very uneven letter frequencies give codes of many lengths
		text = append(text, byte('a'+int(random.ExpFloat64()*4)))
	}
	return map[string][]byte{
		"empty": {}, "one byte": {7}, "zeros": make([]byte, maxInflated), "noise": noise, "text": text,
		"mixed": append(append(bytes.Clone(text), noise[:20000]...), make([]byte, 5000)...),
	}
}

func TestInflateAllLevels(t *testing.T) {
	var d Inflater
	for name, data := range samples() {
		for level := flate.HuffmanOnly; level <= flate.BestCompression; level++ {
			p, err := d.Parse(gzipped(t, data, level))
			if err != nil || !bytes.Equal(p.Data, data) {
				t.Errorf("%s at level %d: inflated %d of %d bytes, error %v; want the original data", name, level, len(p.Data), len(data), err)
			}
		}
	}
}

func TestInflateBomb(t *testing.T) {
	var d Inflater
	bomb := gzipped(t, make([]byte, 50<<20), flate.BestCompression)
	t.Logf("%d bytes would unpack to 50 MiB", len(bomb))
	if _, err := d.Parse(bomb); !errors.Is(err, ErrPayload) || !errors.Is(err, errInflated) {
		t.Errorf("Parse of a gzip bomb = %v, want ErrPayload and errInflated", err)
	}
	data := make([]byte, maxInflated+1)
	for level := flate.HuffmanOnly; level <= flate.BestCompression; level++ {
		if _, err := d.Parse(gzipped(t, data, level)); !errors.Is(err, errInflated) {
			t.Errorf("Parse of maxInflated+1 bytes at level %d = %v, want errInflated", level, err)
		}
	}
}

func TestInflateDamaged(t *testing.T) {
	var d Inflater
	// The bytes are fixed, because a compressor may leave padding in the bits that the test modifies.
	whole, err := hex.DecodeString("1f8b08000000000002ff2acecf4d552849ad28d151c0c604040000ffff51a1ecc01f000000")
	if err != nil {
		t.Fatal(err)
	}
	const text = "some text, some text, some text"
	if p, err := d.Parse(whole); err != nil || string(p.Data) != text {
		t.Fatalf("Parse = %q, %v; want %q", p.Data, err, text)
	}
	for n := range whole {
		if _, err := d.Parse(whole[:n]); !errors.Is(err, ErrPayload) {
			t.Errorf("Parse truncated to %d bytes = %v, want ErrPayload", n, err)
		}
	}
	for i := range whole {
		damaged := bytes.Clone(whole)
		damaged[i] ^= 0x10
		unused := i >= 4 && i < gzipHeaderSize
		if _, err := d.Parse(damaged); err == nil && !unused {
			t.Errorf("Parse with byte %d modified succeeded, want an error", i)
		}
	}
	if _, err := d.Parse(append(bytes.Clone(whole), 0)); !errors.Is(err, ErrPayload) {
		t.Errorf("Parse with a trailing byte = %v, want ErrPayload", err)
	}
	inside := slices.Insert(bytes.Clone(whole), len(whole)-gzipTrailerSize, 0)
	if _, err := d.Parse(inside); !errors.Is(err, ErrPayload) {
		t.Errorf("Parse with an extra byte before the checksum = %v, want ErrPayload", err)
	}
}

func TestStoredDoesNotAllocate(t *testing.T) {
	var d Inflater
	data, out := samples()["text"], make([]byte, 0, 40000)
	if n := testing.AllocsPerRun(100, func() {
		out = Append(out[:0], 1, 2, ProtocolStreaming, data)
		if _, err := d.Parse(out); err != nil {
			t.Fatal(err)
		}
	}); n > 0 {
		t.Errorf("Append and Parse of a stored payload made %v allocations, want 0", n)
	}
}

// TestInflateReuses checks that the reader and the buffer are reused. The remaining allocations are
// those of compress/flate, whether the payload is valid or a bomb.
func TestInflateReuses(t *testing.T) {
	var d Inflater
	for name, gz := range map[string][]byte{
		"message": gzipped(t, samples()["text"][:1730], flate.DefaultCompression),
		"bomb":    gzipped(t, make([]byte, 1<<20), flate.BestCompression),
	} {
		const maxAllocs = 8 // 3 for the message; 5 for the bomb, mostly its error
		if n := testing.AllocsPerRun(100, func() { d.Parse(gz) }); n > maxAllocs {
			t.Errorf("%s: %v allocations, want at most %d", name, n, maxAllocs)
		}
	}
}

func FuzzPayload(f *testing.F) {
	golden, _ := hex.DecodeString(i2pdHello)
	f.Add(golden)
	f.Add(gzipped(f, []byte("aaaaaaaaaaaaaaaaa"), flate.BestCompression))
	var d Inflater
	f.Fuzz(func(t *testing.T, b []byte) {
		p, err := d.Parse(b)
		if err != nil {
			if !errors.Is(err, ErrPayload) {
				t.Fatalf("Parse = %v, want ErrPayload", err)
			}
			return
		}
		again, err := new(Inflater).Parse(Append(nil, p.FromPort, p.ToPort, p.Protocol, p.Data))
		if len(p.Data) < MaxData && (err != nil || !bytes.Equal(again.Data, p.Data)) {
			t.Fatalf("%x does not round-trip: %v", b, err)
		}
	})
}

func BenchmarkInflate(b *testing.B) {
	for _, level := range []int{flate.NoCompression, flate.DefaultCompression} {
		b.Run(map[int]string{0: "stored", -1: "compressed"}[level], func(b *testing.B) {
			var d Inflater
			data := samples()["text"][:1730]
			gz := gzipped(b, data, level)
			if level == flate.NoCompression {
				gz = Append(nil, 1, 2, 6, data)
			}
			b.SetBytes(int64(len(data)))
			b.ReportAllocs()
			for b.Loop() {
				if _, err := d.Parse(gz); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
