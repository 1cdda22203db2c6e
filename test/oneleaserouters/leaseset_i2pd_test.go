package oneleaserouters

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/onelease/onelease/i2p/mimic"
	"github.com/onelease/onelease/test/i2pd"
)

// TestLeaseSet checks that a site on three routers has as many leases in the netDB, in total, as a
// site on i2pd.
func TestLeaseSet(t *testing.T) {
	w := newWorld(t, i2pd.Config{Version: i2pd.Newest, Routers: 8, Floodfills: 5})
	node := w.startSite(filepath.Join(t.TempDir(), "site"), 2, handler)
	site := node.Host().Destination().Hash()
	leases := 0
	for began := time.Now(); leases < mimic.Tunnels; time.Sleep(time.Second) {
		if time.Since(began) > 2*time.Minute {
			t.Fatalf("the netDB has %d leases, want %d", leases, mimic.Tunnels)
		}
		for _, ls := range w.net.LookupLeaseSet(t.Context(), site) {
			leases = max(leases, len(ls.Leases))
		}
	}
	if leases > mimic.Tunnels {
		t.Errorf("the netDB has %d leases, want %d", leases, mimic.Tunnels)
	}
}
