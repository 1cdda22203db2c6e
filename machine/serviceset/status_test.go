package serviceset

import (
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/monitor/admin"
	"github.com/onelease/onelease/test/testkit/admintest"
)

func TestWatchChecks(t *testing.T) {
	soon := time.Unix(1_800_000_000, 0).UTC()
	for _, c := range []struct {
		name string
		add  func(s *admin.Snapshot)
		code int
		line string
	}{
		{"plugin", func(s *admin.Snapshot) {
			checkService(s, ServiceStatus{Name: "site", Kind: "plugin", Instances: []InstanceStatus{{State: "running"}, {State: "draining"}}})
		}, 200, "[+] service site: 1 running\n"},
		{"dead plugin", func(s *admin.Snapshot) {
			checkService(s, ServiceStatus{Name: "site", Kind: "plugin", NextStart: &soon, LastExit: &ExitStatus{Reason: "killed"}})
		}, 503, "[-] service site: no process is running, next start at 2027-01-15T08:00:00Z; last exit: killed\n"},
		{"built-in service without its target", func(s *admin.Snapshot) {
			checkService(s, ServiceStatus{Name: "proxy", Kind: "builtin", Error: "start the target"})
		}, 503, "[-] service proxy: start the target\n"},
	} {
		s := &admin.Snapshot{Role: admin.RoleBackend}
		c.add(s)
		if code, text := admintest.Readiness(s); code != c.code || !strings.Contains(text, c.line) {
			t.Errorf("%s: status %d, want %d with %q:\n%s", c.name, code, c.code, c.line, text)
		}
	}
}
