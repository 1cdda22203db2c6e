package demo

import (
	"bytes"
	"encoding/json"
	"os"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
)

// TestOwnRouters is `onelease demo --json`.
func TestOwnRouters(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	var object, story bytes.Buffer
	if err := RunOwn(t.Context(), OwnConfig{JSON: true, Out: &object, Progress: &story}); err != nil {
		t.Fatalf("%v after\n%s", err, &story)
	}
	if left, err := os.ReadDir(dir); len(left) > 0 || err != nil {
		t.Errorf("left behind %v, %v", left, err)
	}
	t.Logf("%s", &story)
	for line := range strings.Lines(story.String()) {
		if utf8.RuneCountInString(strings.TrimSuffix(line, "\n")) > 80 {
			t.Errorf("longer than 80 columns: %s", line)
		}
	}
	if !regexp.MustCompile(`resumed after [0-9.]+ m?s, and arrived intact\.\n$`).MatchString(story.String()) {
		t.Errorf("its last line is another: %s", &story)
	}

	var r Report
	if err := json.Unmarshal(object.Bytes(), &r); err != nil {
		t.Fatalf("%v in %s", err, &object)
	}
	want := StreamsReport{Opened: 1, Survived: 1, Bytes: downloadSize, HashOK: true}
	if r.Streams != want || r.Requests.Answered != 1 || r.LeaseSet.Routers != 3 || !r.LeaseSet.InNetDB {
		t.Errorf("the report is %s", &object)
	}
	if len(r.Events) != 1 || r.Events[0].Kind != killRouter || r.Events[0].RecoveredMS == nil || r.Events[0].LeasesGoneMS == nil {
		t.Errorf("the events are %+v", r.Events)
	}
}
