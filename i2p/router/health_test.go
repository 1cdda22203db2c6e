package router

import (
	"log/slog"
	"strings"
	"testing"
)

// TestEachCauseIsLoggedOnce checks that a problem is logged again when its cause changes, but not when
// only a number does, or when two causes alternate.
func TestEachCauseIsLoggedOnce(t *testing.T) {
	var log strings.Builder
	r := &Router{log: slog.New(slog.NewTextHandler(&log, nil)), health: health{problems: map[ProblemKind]problem{}}}
	for _, text := range []string{"closed", "closed", "is 59s old", "is 1m3s old", "closed", "a floodfill", "", "closed"} {
		r.report(ProblemEdge, text)
		if problems := r.health.list(); text != "" && problems[0].Text != text {
			t.Errorf("problems = %v, want %q", problems, text)
		}
	}
	for text, want := range map[string]int{"closed": 2, " old": 1, "a floodfill": 1, "resolved": 1} {
		if got := strings.Count(log.String(), text); got != want {
			t.Errorf("%q was logged %d times, want %d", text, got, want)
		}
	}
}
