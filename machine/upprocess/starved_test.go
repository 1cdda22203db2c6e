package upprocess

import (
	"strings"
	"testing"
	"time"
)

func TestStarvedWarningAdvisesARestartOnlyInACluster(t *testing.T) {
	for _, inCluster := range []bool{false, true} {
		warning := starvedWarning(480*time.Millisecond, inCluster)
		if !strings.Contains(warning, "500ms") || strings.Contains(warning, "restart") != inCluster {
			t.Errorf("in a cluster: %v; warning = %q, want the delay, and a restart only in a cluster", inCluster, warning)
		}
	}
}
