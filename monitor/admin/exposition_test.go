package admin_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/onelease/onelease/monitor/admin"
	_ "github.com/onelease/onelease/monitor/admin/diagnostics" // as in the commands
	"github.com/onelease/onelease/test/testkit/admintest"
)

// TestExposition checks that Prometheus parses the metrics, whatever a label contains.
func TestExposition(t *testing.T) {
	s := &admin.Snapshot{Role: admin.RoleBackend, Name: "a\"b\\c\nd\xff"}
	admin.Measure(s, "onelease_backend_router_load_ratio", 0.25, "r", "in")
	watcher := admin.Watch(func() *admin.Snapshot { return s })
	defer watcher.Close()
	w := httptest.NewRecorder()
	watcher.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	if _, err := promlint.New(w.Body).Lint(); err != nil {
		t.Errorf("parse /metrics: %v", err)
	}
	const want = `onelease_node_info{name="a\"b\\c\nd?",role="backend"} 1`
	if lines := admintest.Lines(t, s); lines[len(lines)-2] != want {
		t.Errorf("line before the last = %s, want %s", lines[len(lines)-2], want)
	}
}
