package simnetprocess

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/test/testkit"
)

func TestOnlyFinishedFilesAreReloaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		program, settings := filepath.Join(t.TempDir(), "app"), filepath.Join(t.TempDir(), "settings")
		testkit.WriteFile(t, program, "old", 0o755)
		testkit.WriteFile(t, settings, "", 0o644)
		var reloads atomic.Int32
		go reloadChanges(t.Context(), io.Discard, watch(program, settings), func() error {
			reloads.Add(1)
			return nil
		})
		check := func(after string, wait time.Duration, want int32) {
			t.Helper()
			time.Sleep(wait)
			if got := reloads.Load(); got != want {
				t.Errorf("reloads after %s = %d, want %d", after, got, want)
			}
		}

		check("no change", time.Minute+pollInterval/2, 0)
		testkit.Check(t, os.Remove(program))
		check("the program's removal", time.Minute, 0)
		for size := range 10 {
			testkit.WriteFile(t, program, strings.Repeat("x", size), 0o755)
			check("a part of the program", pollInterval, 0)
		}
		check("the whole program", time.Minute, 1)
		testkit.WriteFile(t, settings, "port = 1", 0o644)
		check("new settings", time.Minute, 2)
	})
}
