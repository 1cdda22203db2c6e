package main

import (
	"strings"
	"testing"
)

func TestBrief(t *testing.T) {
	const want = "ok  \ta\t0.1s\nthe cause\nFAIL\tb\t0.1s\nFAIL\n"
	var got strings.Builder
	if err := brief(strings.NewReader("details\n"+want), &got); err != nil || got.String() != want {
		t.Errorf("brief = %q, %v; want %q", got.String(), err, want)
	}
}
