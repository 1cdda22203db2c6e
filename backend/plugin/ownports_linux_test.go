package plugin

import (
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/logtest"
)

func TestReleaseWithOwnPort(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	for _, c := range []struct {
		habit  string
		pauses int
	}{
		{"tcp", 2},
		{"udp", 2},
		{"tcp optional", 2},
		{"tcp shared", 0},
		{"udp shared", 0},
		{"tcp random", 0},
		{"none", 0},
	} {
		t.Run(c.habit, func(t *testing.T) {
			t.Parallel()
			p, address, log := install(t, "ownport-1"), testkit.ReserveAddr(t), new(logtest.Buffer)
			config := Config{
				Path:          p.path,
				Dir:           t.TempDir(),
				Env:           []string{"HABIT=" + c.habit, "ADDRESS=" + address},
				AllowNetwork:  true,
				UnmanagedData: true,
				Probation:     100 * time.Millisecond,
				Logger:        slog.New(slog.NewTextHandler(log, nil)),
			}
			r := start(t, config, func(s *Supervisor) { s.timing.portGrace = 500 * time.Millisecond })
			r.untilRunning()
			r.node.await(t, webPort).Close()
			expectPauses := func(when string) {
				t.Helper()
				if got := strings.Count(log.String(), "stopping it before"); got != c.pauses {
					t.Errorf("pauses %s = %d, want %d", when, got, c.pauses)
				}
			}

			for _, version := range []string{"2", "1"} {
				p.put("ownport-" + version)
				testkit.Check(t, r.reloadUnderTraffic())
				r.expectPage("after a release", version)
			}
			expectPauses("after two releases")
			if c.habit == "tcp optional" {
				testkit.Must(net.Dial("tcp", address)).Close()
			}

			p.put("ownport-broken")
			if err := r.reloadUnderTraffic(); err == nil {
				t.Error("Reload of a broken version succeeded")
			}
			r.expectPage("after a refusal", "1")
			if c.pauses == 0 {
				expectPauses("after a refusal")
			}
		})
	}
}
