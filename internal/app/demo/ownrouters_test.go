package demo

import (
	"bytes"
	"encoding/json"
	"os"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/onelease/onelease/test/switches"
)

// TestOwnRouters runs `onelease demo --json`.
func TestOwnRouters(t *testing.T) {
	switches.SkipUnlessLong(t)
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	var object, progress bytes.Buffer
	if err := RunOwn(t.Context(), OwnConfig{JSON: true, Out: &object, Progress: &progress}); err != nil {
		t.Fatalf("RunOwn: %v; progress:\n%s", err, &progress)
	}
	if left, err := os.ReadDir(dir); len(left) > 0 || err != nil {
		t.Errorf("temporary directory contains %v, %v; want it empty", left, err)
	}
	t.Logf("%s", &progress)
	for line := range strings.Lines(progress.String()) {
		if utf8.RuneCountInString(strings.TrimSuffix(line, "\n")) > 80 {
			t.Errorf("progress line is longer than 80 columns: %s", line)
		}
	}
	if !regexp.MustCompile(`resumed after [0-9.]+ m?s, and arrived intact\.\n$`).MatchString(progress.String()) {
		t.Errorf("last progress line does not report an intact download:\n%s", &progress)
	}

	var r Report
	if err := json.Unmarshal(object.Bytes(), &r); err != nil {
		t.Fatalf("decode JSON: %v in %s", err, &object)
	}
	want := StreamsReport{Opened: 1, Survived: 1, Bytes: downloadSize, HashOK: true}
	if r.Streams != want || r.Requests.Answered != 1 || r.LeaseSet.Routers != 3 || !r.LeaseSet.InNetDB {
		t.Errorf("report = %s, want one surviving download and a LeaseSet of 3 routers in the netDB", &object)
	}
	if len(r.Events) != 1 || r.Events[0].Kind != killRouter || r.Events[0].RecoveredMS == nil || r.Events[0].LeasesGoneMS == nil {
		t.Errorf("events = %+v, want one router kill with both durations", r.Events)
	}
}
