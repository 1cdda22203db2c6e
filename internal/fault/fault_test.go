package fault

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
)

func nilPointer()    { var p *struct{ n int }; p.n++ }
func badIndex(i int) { _ = []int{1}[i] }

// TestNote checks that each panic location is logged once, with its stack, and that all panics are
// counted.
func TestNote(t *testing.T) {
	var out bytes.Buffer
	var faults Log
	log := slog.New(slog.NewTextHandler(&out, nil))
	for range 3 {
		for _, bug := range []func(){nilPointer, func() { badIndex(1) }} {
			func() {
				defer func() { faults.Note(log, recover(), "the packet is dropped") }()
				bug()
			}()
		}
	}
	text := out.String()
	if n := strings.Count(text, "the packet is dropped"); n != 2 || faults.Count() != 6 {
		t.Errorf("logged %d panics and counted %d, want 2 and 6", n, faults.Count())
	}
	for _, want := range []string{"fault.nilPointer", "fault.badIndex", "index out of range", "nil pointer"} {
		if !strings.Contains(text, want) {
			t.Errorf("log does not contain %q:\n%s", want, text)
		}
	}
}
