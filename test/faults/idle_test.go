package faults

import (
	"testing"
	"time"
)

// TestSettledClusterOpensNoConnections checks that idle machines spend no time on TLS handshakes.
func TestSettledClusterOpensNoConnections(t *testing.T) {
	runWeb(t, 100*time.Millisecond, func(c *webCluster) {
		time.Sleep(time.Minute)
		before := c.Dials.Load()
		time.Sleep(5 * time.Minute)
		// Raft adds a connection to its pool when a heartbeat first coincides with another request.
		if opened, followers := c.Dials.Load()-before, int64(len(c.Machines)-1); opened > followers {
			c.t.Errorf("the machines opened %d connections in five minutes, want at most %d", opened, followers)
		}
	})
}
