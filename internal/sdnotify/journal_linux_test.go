package sdnotify

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

func TestLogWriter(t *testing.T) {
	f := testkit.Must(os.Create(filepath.Join(t.TempDir(), "journal")))
	defer f.Close()
	slog.New(slog.NewTextHandler(LogWriter(f), nil)).Warn("elsewhere")

	stat := testkit.Must(f.Stat()).Sys().(*syscall.Stat_t)
	t.Setenv("JOURNAL_STREAM", fmt.Sprint(stat.Dev, ":", stat.Ino))
	log := slog.New(slog.NewTextHandler(LogWriter(f), nil))
	log.Info("level=ERROR")
	log.Warn("warning")
	log.Error("error")

	const want = `^time.*\ntime.*\n<4>time.*\n<3>time.*\n$`
	if got := testkit.Must(os.ReadFile(f.Name())); !regexp.MustCompile(want).Match(got) {
		t.Errorf("log = %q, want a match for %s", got, want)
	}
}
