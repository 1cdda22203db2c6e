// Package admintest compares the metrics that a role reports with the table of metrics.
package admintest

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/onelease/onelease/monitor/admin"
)

// Lines returns the lines that /metrics serves for a Snapshot, without comments.
func Lines(t *testing.T, s *admin.Snapshot) (lines []string) {
	t.Helper()
	code, body := get(s, "/metrics")
	if code != http.StatusOK {
		t.Fatalf("/metrics: %d %s", code, body)
	}
	for line := range strings.Lines(body) {
		if !strings.HasPrefix(line, "#") {
			lines = append(lines, strings.TrimSuffix(line, "\n"))
		}
	}
	return lines
}

// Complete fails the test unless each metric of the role is in at least one of its Snapshots.
func Complete(t *testing.T, snapshots ...*admin.Snapshot) {
	t.Helper()
	seen := map[string]bool{}
	for _, s := range snapshots {
		for _, line := range Lines(t, s) {
			name, _, _ := strings.Cut(line, " ")
			name, _, _ = strings.Cut(name, "{")
			seen[name] = true
		}
	}
	wanted := map[string]bool{}
	for _, g := range admin.Groups {
		for _, m := range g.Metrics {
			wanted[m.Name] = wanted[m.Name] || g.Role == "" || g.Role == snapshots[0].Role
		}
	}
	for name, want := range wanted {
		if want != seen[name] {
			t.Errorf("role %s: metric %s present = %v, want %v", snapshots[0].Role, name, seen[name], want)
		}
	}
}

// since matches the time that /readyz adds to a failed check.
var since = regexp.MustCompile(`(?m) \(since [0-9:]+Z, \d+ s\)$`)

// Readiness returns the code and the text of /readyz, without the times of failed checks.
func Readiness(s *admin.Snapshot) (code int, text string) {
	code, text = get(s, "/readyz")
	return code, since.ReplaceAllString(text, "")
}

func get(s *admin.Snapshot, path string) (int, string) {
	frozen := *s // the Watcher may still read it after Close, when the test changes s
	watcher := admin.Watch(func() *admin.Snapshot { return &frozen })
	defer watcher.Close()
	w := httptest.NewRecorder()
	watcher.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	return w.Code, w.Body.String()
}
