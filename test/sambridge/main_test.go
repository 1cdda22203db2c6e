package sambridge

import (
	"os"
	"testing"

	"github.com/onelease/onelease/test/i2pd"
)

// TestMain also lets the test binary run as a bridge in a child process; see startProcess.
func TestMain(m *testing.M) {
	if text := os.Getenv(envBridge); text != "" {
		os.Exit(bridgeMain(text))
	}
	os.Exit(i2pd.Main(m))
}
