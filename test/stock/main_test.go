// Package stock tests the whole of Onelease on networks of real i2pd and Java I2P routers, and
// benchmarks the whole packet path.
package stock

import (
	"os"
	"testing"

	"github.com/onelease/onelease/backend"
	"github.com/onelease/onelease/plugins/proxy"
	"github.com/onelease/onelease/test/i2pd"
)

// TestMain lets the test binary also act as the plugin of TestProxyPlugin.
func TestMain(m *testing.M) {
	if os.Getenv("ONELEASE_PLUGIN") != "" {
		backend.Serve(&proxy.Service{}, backend.ServeName("proxy"))
	}
	os.Exit(i2pd.Main(m))
}
