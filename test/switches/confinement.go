package switches

import (
	"testing"

	"github.com/onelease/onelease/internal/confine"
)

// SkipUnlessConfines marks a test that starts a plugin with the default settings. It skips the test on a machine where
// such a plugin does not start, as without Landlock.
func SkipUnlessConfines(tb testing.TB) {
	tb.Helper()
	if !confine.Works() {
		tb.Skip("runs a confined plugin, which needs Landlock and a supported architecture")
	}
}
