package backend_test

import (
	"os/exec"
	"strings"
	"testing"
)

// TestImports checks that an application importing this package links neither the cluster (Raft,
// its database, the other roles) nor the Host and its protocols (streaming, SAM, the ratchet). gRPC and go-plugin
// are linked for Serve. The SAM bridge is not checked, because it hosts its own Destinations.
func TestImports(t *testing.T) {
	out, err := exec.Command("go", "list", "-buildvcs=false", "-deps", ".", "../plugins/echo/...", "../plugins/proxy/...", "../plugins/site/...", "../examples/plugin-counter").Output()
	if err != nil {
		t.Fatal(err)
	}
	deps := strings.Fields(string(out))
	if len(deps) < 50 {
		t.Fatalf("go list returned %d packages, want at least 50", len(deps))
	}
	for _, dep := range deps {
		for _, unwanted := range []string{
			"hashicorp/raft", "bbolt", "boltdb", "spf13/cobra", "prometheus", "eyedeekay/sam3",
			"onelease/balancer", "onelease/raftstate", "onelease/frontend", "onelease/cmd",
			"onelease/i2p/i2cp", "onelease/i2p/simnet",
			"onelease/backend/host", "onelease/i2p/streaming", "onelease/i2p/sam", "onelease/i2p/ratchet", "onelease/i2p/endpoint",
		} {
			if strings.Contains(dep, unwanted) {
				t.Errorf("backend depends on %s", dep)
			}
		}
	}
}
