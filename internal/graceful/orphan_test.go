package graceful

import (
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

func TestOnlyAnOrphanWithDataDelaysItsSuccessor(t *testing.T) {
	ctx, outcome := Watch(t.Context())
	dir := t.TempDir()
	if outcome.DeservesReaction(false) {
		t.Error("a service that has not looked at its context gets time, want none")
	}

	_ = Observe(ctx).Err()
	if atStop, atCrash := outcome.DeservesReaction(false), outcome.DeservesReaction(true); !atStop || atCrash {
		t.Errorf("without data: time at a stop = %v, at a crash = %v; want it only at a stop", atStop, atCrash)
	}

	outcome.WatchFiles(testkit.WriteFile(t, filepath.Join(dir, "notes"), "a", 0o600))
	if !outcome.DeservesReaction(true) {
		t.Error("an orphan with data gets no time, want as much as at a stop")
	}
}
