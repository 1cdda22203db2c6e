package tarstream

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

const sampleFiles = 300

// writeSample writes files that are empty, sparse, or have long names, and returns the archive's Size.
func writeSample(t *testing.T, out io.Writer) int64 {
	random := rand.New(rand.NewPCG(1, 2))
	content := strings.NewReader(strings.Repeat("x", pageSize))
	w := NewWriter(out)
	for i := range sampleFiles {
		stored := blockSize * random.Int64N(4)
		h := tar.Header{Name: fmt.Sprint(strings.Repeat("n", random.IntN(130)), i), Size: stored}
		if i%10 == 0 {
			h.Size += pageSize
		}
		testkit.Check(t, w.Add(h, content, []Extent{{Length: stored}}))
	}
	testkit.Check(t, w.Close())
	return w.Size()
}

func count(archive []byte) (entries int, err error) {
	for r := tar.NewReader(bytes.NewReader(archive)); ; entries++ {
		if _, err := r.Next(); err != nil {
			return entries, err
		}
		if _, err := io.Copy(io.Discard, r); err != nil {
			return entries, err
		}
	}
}

func TestCutArchiveIsRejected(t *testing.T) {
	var archive bytes.Buffer
	writeSample(t, &archive)
	if entries, err := count(archive.Bytes()); entries != sampleFiles || err != io.EOF {
		t.Fatalf("whole archive has %d entries, %v; want %d", entries, err, sampleFiles)
	}
	if got := writeSample(t, nil); got != int64(archive.Len()) {
		t.Errorf("measured size = %d, want %d", got, archive.Len())
	}

	for cut := pageSize; cut <= archive.Len()-len(zeros); cut += pageSize {
		if entries, err := count(archive.Bytes()[:cut]); err == io.EOF {
			t.Errorf("archive cut at %d ends normally after %d entries, want an error", cut, entries)
		}
	}
}

func TestCopyStopsAtAPage(t *testing.T) {
	for _, available := range []int{0, blockSize, bufferSize, bufferSize + blockSize} {
		var out bytes.Buffer
		err := Copy(&out, bytes.NewReader(make([]byte, available)), 2*bufferSize)
		if !errors.Is(err, io.ErrUnexpectedEOF) || out.Len()%pageSize != 0 {
			t.Errorf("Copy of %d bytes wrote %d, %v; want whole pages and an error", available, out.Len(), err)
		}
	}
}
