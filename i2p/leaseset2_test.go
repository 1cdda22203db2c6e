package i2p

import (
	"bytes"
	"errors"
	"maps"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// someLeaseSet returns a LeaseSet for k with n leases.
func someLeaseSet(k *Keys, n int) *LeaseSet2 {
	ls := &LeaseSet2{
		Destination: k.Destination,
		Published:   time.Unix(1_800_000_000, 0),
		Expires:     time.Unix(1_800_000_600, 0),
		Offline:     k.Offline,
		Keys:        []EncryptionKey{{Type: CryptoX25519, Key: bytes.Repeat([]byte{9}, 32)}},
	}
	for i := range n {
		lease := Lease{Gateway: Hash{1, byte(i)}, Tunnel: uint32(i + 1), End: ls.Expires}
		ls.Leases = append(ls.Leases, lease)
	}
	return ls
}

func TestLeaseSet2OfI2PD(t *testing.T) {
	for _, row := range readVectors(t, "leaseset2.tsv") {
		raw := fromBase64(t, row[3])
		t.Run(row[0]+" for "+row[1], func(t *testing.T) {
			ls, n, err := ParseLeaseSet2(append(bytes.Clone(raw), "more"...))
			if err != nil {
				t.Fatal(err)
			}
			if n != len(raw) {
				t.Errorf("parsed %d bytes, want %d", n, len(raw))
			}
			if err := ls.Verify(); err != nil {
				t.Error(err)
			}
			checkI2PDFields(t, ls, row)
			body, err := ls.AppendBody(nil)
			if err != nil || !bytes.Equal(append(body, ls.Signature...), raw) {
				t.Errorf("LeaseSet does not encode to the parsed bytes (error: %v)", err)
			}
		})
	}
}

func checkI2PDFields(t *testing.T, ls *LeaseSet2, row []string) {
	t.Helper()
	if offline := row[1] != "-1"; offline != (ls.Offline != nil) {
		t.Errorf("Offline = %v, want present: %v", ls.Offline, offline)
	}
	if unpublished := row[2] == "0"; unpublished != (ls.Flags&FlagUnpublished != 0) {
		t.Errorf("Flags = %b, want FlagUnpublished set: %v", ls.Flags, unpublished)
	}
	if len(ls.Keys) != 2 || ls.Keys[0].Type != CryptoX25519 || ls.Keys[1].Type != CryptoElGamal || ls.Keys[0].Key[31] != 32 {
		t.Errorf("Keys = %v, want the vector's X25519 and ElGamal keys", ls.Keys)
	}
	if len(ls.Leases) != 0 || !ls.Expires.Equal(ls.Published) {
		t.Errorf("%d leases, Expires = %v; want no leases and Expires equal to Published", len(ls.Leases), ls.Expires)
	}
}

// genLeaseSet draws a LeaseSet of k that can be signed.
func genLeaseSet(k *Keys) *rapid.Generator[*LeaseSet2] {
	return rapid.Custom(func(t *rapid.T) *LeaseSet2 {
		date := rapid.Int64Range(0, maxDate-660)
		published := date.Draw(t, "published")
		ls := &LeaseSet2{
			Destination: k.Destination,
			Published:   time.Unix(published, 0),
			Expires:     time.Unix(published+rapid.Int64Range(0, 660).Draw(t, "lifetime"), 0),
			Flags:       rapid.Uint16().Draw(t, "flags") &^ FlagOffline,
			Offline:     k.Offline,
			Options:     genMapping().Draw(t, "options"),
		}
		for range rapid.IntRange(1, MaxEncryptionKeys).Draw(t, "keys") {
			ls.Keys = append(ls.Keys, genEncryptionKey().Draw(t, "key"))
		}
		for range rapid.IntRange(0, MaxLeases).Draw(t, "leases") {
			ls.Leases = append(ls.Leases, Lease{
				Gateway: Hash(rapid.SliceOfN(rapid.Byte(), 32, 32).Draw(t, "gateway")),
				Tunnel:  rapid.Uint32().Draw(t, "tunnel"),
				End:     time.Unix(date.Draw(t, "end"), 0),
			})
		}
		return ls
	})
}

func genEncryptionKey() *rapid.Generator[EncryptionKey] {
	return rapid.Custom(func(t *rapid.T) EncryptionKey {
		kind := CryptoType(rapid.Uint16Range(0, 9).Draw(t, "type"))
		size := kind.PublicSize()
		if size == 0 {
			size = rapid.IntRange(0, 300).Draw(t, "size")
		}
		return EncryptionKey{Type: kind, Key: rapid.SliceOfN(rapid.Byte(), size, size).Draw(t, "key")}
	})
}

func TestLeaseSet2RoundTrip(t *testing.T) {
	plain := mustGenerate(t)
	offline := offlineKeys(t, plain)
	rapid.Check(t, func(rt *rapid.T) {
		k := rapid.SampledFrom([]*Keys{plain, offline}).Draw(rt, "signer")
		signed, err := genLeaseSet(k).Draw(rt, "leaseset").Sign(k)
		if err != nil {
			rt.Fatal(err)
		}
		again, n, err := ParseLeaseSet2(signed)
		if err != nil || n != len(signed) {
			rt.Fatalf("parsed %d of %d bytes: %v", n, len(signed), err)
		}
		if err := again.Verify(); err != nil {
			rt.Fatal(err)
		}
		if again.original != nil {
			rt.Fatal("original is set for the canonical encoding, want nil")
		}
		twice, err := again.Sign(k) // Ed25519 is deterministic
		if err != nil || !bytes.Equal(twice, signed) {
			rt.Fatalf("signing the parsed LeaseSet gives different bytes (error: %v)", err)
		}
	})
}

func TestParseLeaseSet2Truncated(t *testing.T) {
	k := offlineKeys(t, mustGenerate(t))
	raw, err := someLeaseSet(k, 3).Sign(k)
	if err != nil {
		t.Fatal(err)
	}
	for n := range raw {
		if _, _, err := ParseLeaseSet2(raw[:n]); !errors.Is(err, ErrTruncated) {
			t.Fatalf("first %d bytes: error %v, want ErrTruncated", n, err)
		}
	}
}

// foreignLeaseSet returns a LeaseSet whose signature covers unsorted options.
func foreignLeaseSet(t *testing.T, k *Keys) []byte {
	t.Helper()
	ls := someLeaseSet(k, 2)
	ls.Options = Mapping{"a": "1", "b": "2"}
	body, err := ls.AppendBody([]byte{StoreLeaseSet2})
	if err != nil {
		t.Fatal(err)
	}
	sorted, reversed := []byte("\x01a=\x011;\x01b=\x012;"), []byte("\x01b=\x012;\x01a=\x011;")
	if !bytes.Contains(body, sorted) {
		t.Fatal("encoded LeaseSet does not contain the sorted options")
	}
	body = bytes.Replace(body, sorted, reversed, 1)
	signature, err := k.Sign(body)
	if err != nil {
		t.Fatal(err)
	}
	return append(body[1:], signature...)
}

func TestVerifyForeignOrder(t *testing.T) {
	k := mustGenerate(t)
	ls, _, err := ParseLeaseSet2(foreignLeaseSet(t, k))
	if err != nil {
		t.Fatal(err)
	}
	if err := ls.Verify(); err != nil {
		t.Fatal(err)
	}
	again := *ls
	if _, err := again.Sign(k); err != nil {
		t.Fatal(err)
	}
	if err := again.Verify(); err != nil {
		t.Errorf("Verify after signing again: %v", err)
	}
	ls.Options["a"] = "3"
	if err := ls.Verify(); !errors.Is(err, ErrSignature) {
		t.Errorf("Verify after a change = %v, want ErrSignature", err)
	}
	if _, err := ls.Sign(k); err != nil {
		t.Fatal(err)
	}
	if err := ls.Verify(); err != nil {
		t.Errorf("Verify after a change and signing again: %v", err)
	}
}

// TestVerifyAfterChange checks that Verify fails after a change to any field of a parsed LeaseSet.
func TestVerifyAfterChange(t *testing.T) {
	k := offlineKeys(t, mustGenerate(t))
	raw, err := someLeaseSet(k, 2).Sign(k)
	if err != nil {
		t.Fatal(err)
	}
	for name, change := range map[string]func(*LeaseSet2){
		"destination": func(ls *LeaseSet2) { ls.Destination = mustGenerate(t).Destination },
		"published":   func(ls *LeaseSet2) { ls.Published = ls.Published.Add(time.Second) },
		"expires":     func(ls *LeaseSet2) { ls.Expires = ls.Expires.Add(time.Second) },
		"flags":       func(ls *LeaseSet2) { ls.Flags ^= FlagUnpublished },
		"offline":     func(ls *LeaseSet2) { ls.Offline.Expires = ls.Offline.Expires.Add(time.Second) },
		"options":     func(ls *LeaseSet2) { ls.Options["a"] = "b" },
		"keys":        func(ls *LeaseSet2) { ls.Keys[0].Key[0]++ },
		"leases":      func(ls *LeaseSet2) { ls.Leases = ls.Leases[:1] },
		"lease":       func(ls *LeaseSet2) { ls.Leases[1].Tunnel++ },
		"signature":   func(ls *LeaseSet2) { ls.Signature[0]++ },
	} {
		ls, _, err := ParseLeaseSet2(raw)
		if err != nil {
			t.Fatal(err)
		}
		if err := ls.Verify(); err != nil {
			t.Fatalf("Verify before the change: %v", err)
		}
		change(ls)
		if err := ls.Verify(); !errors.Is(err, ErrSignature) {
			t.Errorf("%s: error %v, want ErrSignature", name, err)
		}
	}
}

func TestSignRefuses(t *testing.T) {
	k := mustGenerate(t)
	for wantText, change := range map[string]func(*LeaseSet2){
		"no Destination":             func(ls *LeaseSet2) { *ls = LeaseSet2{} },
		"1970 to 2106":               func(ls *LeaseSet2) { ls.Published, ls.Expires = time.Time{}, time.Time{} },
		"lease expires":              func(ls *LeaseSet2) { ls.Leases[0].End = time.Time{} },
		"at most 11m0s":              func(ls *LeaseSet2) { ls.Expires = ls.Published.Add(661 * time.Second) },
		"want 0 to 65535":            func(ls *LeaseSet2) { ls.Expires = ls.Published.Add(-time.Second) },
		"want 1 to 8":                func(ls *LeaseSet2) { ls.Keys = nil },
		"has 31 bytes, want 32":      func(ls *LeaseSet2) { ls.Keys[0].Key = ls.Keys[0].Key[1:] },
		"want at most 65535":         func(ls *LeaseSet2) { ls.Keys[0] = EncryptionKey{Type: 99, Key: make([]byte, 1<<16)} },
		"17 leases, want at most 16": func(ls *LeaseSet2) { ls.Leases = append(ls.Leases, ls.Leases[0]) },
		"at most 255 bytes":          func(ls *LeaseSet2) { ls.Options = Mapping{strings.Repeat("k", 256): ""} },
		"signature of 0 bytes":       func(ls *LeaseSet2) { ls.Offline = &OfflineSignature{Key: k.Destination.SigningKey()} },
		"signer has Ed25519":         func(ls *LeaseSet2) { ls.Offline = &OfflineSignature{Key: SigningPublicKey{Type: SigECDSAP256}} },
		"want a time from 1970 t":    func(ls *LeaseSet2) { ls.Published = time.Unix(1<<32, 0); ls.Expires = ls.Published },
	} {
		ls := someLeaseSet(k, MaxLeases)
		change(ls)
		signer := Signer(k)
		if wantText == "no Destination" {
			signer = stubDSASigner{}
		}
		if _, err := ls.Sign(signer); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), wantText) {
			t.Errorf("error %v, want ErrInvalid that contains %q", err, wantText)
		}
	}
}

// A stubDSASigner has the signature type of the zero Destination.
type stubDSASigner struct{}

func (stubDSASigner) SigType() SigType            { return SigDSASHA1 }
func (stubDSASigner) Sign([]byte) ([]byte, error) { return nil, errors.New("unexpected call to Sign") }

func TestParseStored(t *testing.T) {
	k := mustGenerate(t)
	raw, err := someLeaseSet(k, 1).Sign(k)
	if err != nil {
		t.Fatal(err)
	}
	if ls, err := ParseStored(append([]byte{StoreLeaseSet2}, raw...)); err != nil || ls.Destination != k.Destination {
		t.Errorf("ParseStored = %v, %v; want the LeaseSet", ls, err)
	}
	for wantText, c := range map[string]struct {
		in   []byte
		want error
	}{
		"RouterInfo":             {append([]byte{0}, raw...), ErrUnsupported},
		"LeaseSet:":              {append([]byte{1}, raw...), ErrUnsupported},
		"EncryptedLeaseSet":      {append([]byte{5}, raw...), ErrUnsupported},
		"MetaLeaseSet":           {append([]byte{7}, raw...), ErrUnsupported},
		"netDB entry of type 9":  {append([]byte{9}, raw...), ErrUnsupported},
		"netDB entry":            {nil, ErrTruncated},
		"with 1 bytes after it:": {append(append([]byte{3}, raw...), 0), ErrInvalid},
	} {
		if _, err := ParseStored(c.in); !errors.Is(err, c.want) || !strings.Contains(err.Error(), wantText) {
			t.Errorf("error %v, want %v that contains %q", err, c.want, wantText)
		}
	}
}

func genLease() *rapid.Generator[Lease] {
	return rapid.Custom(func(t *rapid.T) Lease {
		return Lease{
			Gateway: Hash(rapid.SliceOfN(rapid.Byte(), 32, 32).Draw(t, "gateway")),
			Tunnel:  rapid.Uint32().Draw(t, "tunnel"),
			End:     time.UnixMilli(rapid.Int64Range(0, maxDate*1000).Draw(t, "end")),
		}
	})
}

func TestLeaseRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		lease := genLease().Draw(t, "lease")
		again, err := ParseLease(lease.AppendLease(nil))
		if err != nil || again != lease {
			t.Fatalf("ParseLease = %v, %v; want %v", again, err, lease)
		}
		again, err = ParseLease2(lease.AppendLease2(nil))
		if want := lease.End.Truncate(time.Second); err != nil || !again.SameTunnel(lease) || !again.End.Equal(want) {
			t.Fatalf("ParseLease2 = %v, %v; want %v, truncated to seconds", again, err, lease)
		}
	})
}

func TestParseLeaseRefuses(t *testing.T) {
	if _, err := ParseLease(make([]byte, LeaseSize-1)); !errors.Is(err, ErrTruncated) {
		t.Errorf("ParseLease of short input = %v, want ErrTruncated", err)
	}
	if _, err := ParseLease2(make([]byte, Lease2Size-1)); !errors.Is(err, ErrTruncated) {
		t.Errorf("ParseLease2 of short input = %v, want ErrTruncated", err)
	}
	late := make([]byte, LeaseSize)
	late[HashSize+4] = 0x80
	if _, err := ParseLease(late); !errors.Is(err, ErrInvalid) {
		t.Errorf("ParseLease with an out-of-range expiry = %v, want ErrInvalid", err)
	}
}

func TestSameTunnel(t *testing.T) {
	a := Lease{Gateway: Hash{1}, Tunnel: 2, End: time.Unix(3, 0)}
	if b := (Lease{Gateway: Hash{1}, Tunnel: 2, End: time.Unix(4, 0)}); !a.SameTunnel(b) {
		t.Error("SameTunnel = false for leases that differ only in End, want true")
	}
	if b := (Lease{Gateway: Hash{1}, Tunnel: 3, End: a.End}); a.SameTunnel(b) {
		t.Error("SameTunnel = true for different tunnel IDs, want false")
	}
}

func genMapping() *rapid.Generator[Mapping] {
	return rapid.Custom(func(t *rapid.T) Mapping {
		text := rapid.StringN(0, 40, maxMappingString)
		return rapid.MapOfN(text, text, 0, 5).Draw(t, "mapping")
	})
}

func TestMappingGolden(t *testing.T) {
	got, err := Mapping{"b": "", "a": "=;", "": "x"}.AppendTo([]byte("before"))
	want := "before\x00\x11\x00=\x01x;\x01a=\x02=;;\x01b=\x00;"
	if err != nil || string(got) != want {
		t.Errorf("AppendTo = %q, %v; want %q", got, err, want)
	}
}

// TestMappingOrder checks that keys are sorted as by Java's String.compareTo: the surrogates of
// U+10000 come before U+FFFD, although its UTF-8 encoding comes after.
func TestMappingOrder(t *testing.T) {
	got, err := Mapping{"\U00010000": "", "\uFFFD": "", "z": "", "\xff": ""}.AppendTo(nil)
	want := "\x00\x19\x01z=\x00;\x04\U00010000=\x00;\x03\uFFFD=\x00;\x01\xff=\x00;"
	if err != nil || string(got) != want {
		t.Errorf("AppendTo = %q, %v; want %q", got, err, want)
	}
}

func TestMappingRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := genMapping().Draw(t, "mapping")
		b, err := m.AppendTo(nil)
		if err != nil {
			t.Fatal(err)
		}
		again, n, err := ParseMapping(append(bytes.Clone(b), "more"...))
		if err != nil || n != len(b) || !maps.Equal(again, m) {
			t.Fatalf("ParseMapping = %v, %d, %v; want %v, %d, nil", again, n, err, m, len(b))
		}
	})
}

func TestMappingTooLarge(t *testing.T) {
	m := Mapping{}
	for i := range 256 {
		m[strings.Repeat("k", i)] = strings.Repeat("v", 255)
	}
	if _, err := m.AppendTo(nil); !errors.Is(err, ErrInvalid) {
		t.Errorf("AppendTo of an oversized mapping = %v, want ErrInvalid", err)
	}
}

func TestParseMappingRefuses(t *testing.T) {
	for in, want := range map[string]error{
		"":                               ErrTruncated,
		"\x00":                           ErrTruncated,
		"\x00\x01":                       ErrTruncated,
		"\x00\x01\x05":                   ErrTruncated,
		"\x00\x03\x01a=":                 ErrTruncated,
		"\x00\x06\x01a=\x01b=":           ErrInvalid,
		"\x00\x06\x01a;\x01b;":           ErrInvalid,
		"\x00\x0a\x01a=\x00;\x01a=\x00;": ErrInvalid, // duplicate key
	} {
		if _, _, err := ParseMapping([]byte(in)); !errors.Is(err, want) {
			t.Errorf("%q: error %v, want %v", in, err, want)
		}
	}
}
