package plugin

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/onelease/onelease/backend/healthcheck"
	"github.com/onelease/onelease/backend/plugindata"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// beginBackup returns during the copy. finish lets that continue.
func (n *notebook) beginBackup(ctx context.Context) (finish func() error) {
	b := testkit.Must(plugindata.Open(n.config.Dir).PlanBackup(ctx, plugindata.Scope{}, nil))
	n.t.Cleanup(b.Close)
	copying, resume := make(chan struct{}), make(chan struct{})
	block := sync.OnceFunc(func() {
		close(copying)
		<-resume
	})

	result := make(chan error, 1)
	go func() { result <- servingInstance{n.sup}.BackUp(ctx, b, func(int64) { block() }) }()
	select {
	case <-copying:
	case err := <-result:
		n.t.Fatalf("backup ended without a copy: %v", err)
	}
	return func() error {
		close(resume)
		return <-result
	}
}

func TestBackupPausesTheSameVersion(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, n *notebook) {
		n.program.put("notes-" + n.database + ".v2")
		testkit.Check(t, os.Mkdir(n.config.Dir+"/data.before-empty", 0o700))
		defer testkit.Must(plugindata.Open(n.config.Dir).ReturnToCopy("data.before-empty")).Close()

		finish := n.beginBackup(t.Context())
		if running := len(n.sup.Stats().Instances); running != 0 {
			t.Errorf("processes during the copy = %d, want 0", running)
		}
		if err := n.sup.Health(); !errors.Is(err, healthcheck.ErrBusy) || !errors.Is(err, errPausedForBackup) {
			t.Errorf("Health during the copy = %v, want a pause that moves no live copy", err)
		}
		page := make(chan string)
		go func() { page <- n.page() }()
		testkit.Until(t, "the visitor waits", func() bool { return n.sup.Stats().Waiting == 1 })

		testkit.Check(t, finish())
		if got := <-page; got != "v1:a" {
			t.Errorf("page of a visitor that came during the copy = %q, want v1:a", got)
		}
		if stats := n.sup.Stats(); stats.Restarts+stats.Reloads+stats.Refusals != 0 {
			t.Errorf("stats = %+v, want no restart, reload or refusal", stats)
		}
		if copies, _ := filepath.Glob(n.config.Dir + "/data.*"); len(copies) != 1 {
			t.Errorf("entries beside the data = %q, want only the operator's", copies)
		}
	})
}

func TestBackupIsInterrupted(t *testing.T) {
	t.Parallel()
	n := startNotebook(t, "bbolt")

	ctx, cancel := context.WithCancel(t.Context())
	finish := n.beginBackup(ctx)
	cancel()
	_ = finish() // so small a copy may still succeed
	n.expectPage("after a canceled backup", "v1:a")

	unwritable := testkit.Must(plugindata.Open(n.config.Dir).PlanBackup(t.Context(), plugindata.Scope{}, nil))
	unwritable.Close()
	if err := (servingInstance{n.sup}).BackUp(t.Context(), unwritable, func(int64) {}); err == nil {
		t.Error("backup to a closed file succeeded")
	}
	n.expectPage("after a failed backup", "v1:a")

	finish = n.beginBackup(t.Context())
	n.cancel()
	if err := finish(); !errors.Is(err, ErrNotServing) {
		t.Errorf("backup during a stop = %v, want ErrNotServing", err)
	}
	n.wait(nil)
}

// TestBackupAwaitsTheSave has a feed that uses the streams' whole limit, and no grace period after that.
func TestBackupAwaitsTheSave(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	file := filepath.Join(t.TempDir(), "saved")
	config := storeConfig(program(t, "store"), file, "tick")
	config.Dir = t.TempDir()
	config.DrainLimit = testkit.HangLimit
	r := start(t, config, func(s *Supervisor) { s.timing.saveGrace = 0 })
	awaitLine(t, openFeed(r.node.await(t, echoPort)), "tick")

	warnings, err := backUp(t, r.sup)
	testkit.Check(t, err)
	if _, err := os.Stat(file); err != nil || !slices.Equal(warnings, []string{plugindata.NamedGap(file)}) {
		t.Errorf("saved file: %v, and warnings = %q; want the file, and only its gap", err, warnings)
	}
}

func backUp(t *testing.T, s *Supervisor) (warnings []string, err error) {
	b := testkit.Must(s.data().PlanBackup(t.Context(), plugindata.Scope{}, nil))
	defer b.Close()
	err = servingInstance{s}.BackUp(t.Context(), b, func(int64) {})
	return append(b.Gaps(), b.Warnings()...), err
}
