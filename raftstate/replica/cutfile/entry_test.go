package cutfile

import (
	"bytes"
	"encoding/hex"
	"errors"
	"io/fs"
	"reflect"
	"testing"

	"github.com/onelease/onelease/internal/dircopy"
	"github.com/onelease/onelease/test/testkit"
)

var sample = entry{epoch: 7, sequence: 1, ops: []Op{
	PutBlock{File: 1, Number: 2, Data: []byte("ab")},
	CopyBlocks{File: 2, From: 1, Number: 2, Count: 1},
	PutInode{File: 2, Inode: Inode{Meta: Meta{Mode: 0o600, ModTime: 5, Attributes: dircopy.Attributes{"user.a": "b"}}, Size: 8194, Blocks: 1}},
	DropFile{File: 1},
	PutName{Name: "f", Node: Node{File: 2}},
	PutName{Name: "l", Node: Node{Meta: Meta{Mode: fs.ModeSymlink}, Target: "f"}},
	RemoveName{Name: "d/\xe9"},
	Finish{Label: "v", Time: 9},
}}

// TestFormat fails if the stored format changes. That needs a new Version, and code that still reads the old one.
func TestFormat(t *testing.T) {
	const want = "010701050102026162060201020103028003050106757365722e6101628240010401010166020000000001016c0080808040000001660203642fe907090176"
	if got := hex.EncodeToString(sample.encode()); got != want {
		t.Errorf("entry = %s, want %s", got, want)
	}
	if got := testkit.Must(decodeEntry(sample.encode())); !reflect.DeepEqual(got, sample) {
		t.Errorf("decoded entry = %+v, want %+v", got, sample)
	}

	head := Head{Position{1, 2}, []byte("m"), 3, 4, 5, 6, "v", 7, 8, 9, 10, 11}
	if got, want := hex.EncodeToString(Seal(headKey, head.append(nil))), "010102030405060708090a0b016d01763763cf97"; got != want {
		t.Errorf("head = %s, want %s", got, want)
	}
	if got := testkit.Must(decodeHead(head.append(nil))); !reflect.DeepEqual(got, head) {
		t.Errorf("decoded head = %+v, want %+v", got, head)
	}
}

func TestInvalidEntries(t *testing.T) {
	invalid := [][]Op{
		{PutName{Name: "f"}},
		{PutName{Name: "f", Node: Node{Meta: Meta{Mode: fs.ModeDevice}}}},
		{PutInode{File: 1, Inode: Inode{Meta: Meta{Mode: fs.ModeSetuid}}}},
		{PutBlock{File: 0}},
		{PutBlock{File: 1, Data: make([]byte, BlockSize+1)}},
		{CopyBlocks{File: 2, From: 1, Count: MaxCopy + 1}},
		{Finish{}, DropFile{File: 1}},
	}
	for _, name := range []string{"", ".", "..", "../a", "/a", "a/", "a//b", "a\x00b"} {
		invalid = append(invalid, []Op{RemoveName{Name: name}})
	}
	for _, ops := range invalid {
		if _, err := decodeEntry(entry{sequence: 1, ops: ops}.encode()); !errors.Is(err, ErrDamaged) {
			t.Errorf("error for %.80v = %v, want ErrDamaged", ops, err)
		}
	}

	if _, err := decodeEntry([]byte{Version + 1}); !errors.Is(err, ErrVersion) {
		t.Errorf("error for a later format = %v, want ErrVersion", err)
	}
}

func TestEntriesStaySmall(t *testing.T) {
	count := 0
	e := Encoder{Emit: func(b []byte) error {
		count++
		decoded, err := decodeEntry(b)
		if len(b) > EntrySize+BlockSize+100 || len(decoded.ops) > EntrySize/BlockSize || decoded.sequence != uint64(count) {
			t.Errorf("entry %d has the number %d, %d bytes and %d operations, want a small one", count, decoded.sequence, len(b), len(decoded.ops))
		}
		return err
	}}

	for _, op := range []Op{PutBlock{File: 1, Data: make([]byte, BlockSize)}, CopyBlocks{File: 2, From: 1, Count: MaxCopy}} {
		for range 100 {
			testkit.Check(t, e.Add(op))
		}
	}
	testkit.Check(t, e.Add(Finish{}))
}

func FuzzEntry(f *testing.F) {
	f.Add(sample.encode())
	f.Add(BeginEpoch(1))
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = decodeHead(b) // it must not panic
		e, err := decodeEntry(b)
		if err != nil {
			return
		}

		again, err := decodeEntry(e.encode())
		if err != nil || !bytes.Equal(again.encode(), e.encode()) {
			t.Errorf("entry after a round trip = %+v, %v, want %+v", again, err, e)
		}
	})
}
