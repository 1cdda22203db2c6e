package i2pd

import (
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// A logRecorder keeps the lines that are logged.
type logRecorder struct {
	testing.TB
	lines []string
}

func (r *logRecorder) Logf(format string, args ...any) {
	r.lines = append(r.lines, fmt.Sprintf(format, args...))
}

// TestReportCrashes checks which exits count as crashes, and that a later launch does not hide one.
func TestReportCrashes(t *testing.T) {
	for script, want := range map[string]int{
		"ulimit -c 0; kill -ABRT $$": 1,
		"exit 1":                     1,
		"exit 0":                     0,
		"kill -KILL $$":              0,
	} {
		p := NewProcess("router", filepath.Join(t.TempDir(), "out"))
		if err := p.Launch(exec.Command("sh", "-c", script)); err != nil {
			t.Fatal(err)
		}
		_ = p.Await(t.Context(), "exit", func() error { return errors.New("still running") })
		if err := p.Launch(exec.Command("sleep", "60")); err != nil {
			t.Fatal(err)
		}
		p.Kill()
		log := &logRecorder{TB: t}
		p.ReportCrashes(log)
		// Package tools/testlog looks for this text.
		if got := strings.Count(strings.Join(log.lines, "\n"), "stock router died by itself: "); got != want {
			t.Errorf("%s: reports = %q, want %d", script, log.lines, want)
		}
	}
}
