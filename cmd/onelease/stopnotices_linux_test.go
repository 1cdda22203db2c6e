package main

import (
	"bufio"
	"context"
	"testing"

	"github.com/onelease/onelease/internal/plaintext"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestNoticeOnATerminal checks that only the notice's own text is escaped, and not the sequence that clears the line.
func TestNoticeOnATerminal(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	user, terminal := openTerminal(t)
	poll := func(context.Context) []string { return []string{"stop notes: \x1b[2Jwaiting"} }
	defer announce(t.Context(), plaintext.Writer{Out: terminal}, poll)()

	const want = "\r\x1b[K" + `stop notes: \x1b[2Jwaiting` + "\r\n"
	if got := testkit.Must(bufio.NewReader(user).ReadString('\n')); got != want {
		t.Errorf("notice = %q, want %q", got, want)
	}
}
