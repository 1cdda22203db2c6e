package dialer

import (
	"bytes"
	"testing"
)

// FuzzReadTarget checks that a request that ReadTarget accepts is exactly what writeTarget writes,
// and that ReadTarget consumes nothing after it.
func FuzzReadTarget(f *testing.F) {
	for _, seed := range []string{"\x0ffrontend/east.a\x16\x03", "\x08backend/", "\x03abc", "\xff/", ""} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		r := bytes.NewReader(input)
		role, name, err := ReadTarget(r)
		if err != nil {
			return
		}
		var written bytes.Buffer
		if err := writeTarget(&written, role, name); err != nil {
			t.Fatal(err)
		}
		if consumed := input[:len(input)-r.Len()]; !bytes.Equal(written.Bytes(), consumed) {
			t.Errorf("writeTarget(%q, %q) = %q, want %q", role, name, written.Bytes(), consumed)
		}
	})
}
