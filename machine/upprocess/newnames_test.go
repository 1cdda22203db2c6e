package upprocess

import (
	"testing"

	"github.com/onelease/onelease/internal/tomlconf"
	"github.com/onelease/onelease/test/testkit"
)

// TestJoinKeepsTheNamesOfRouters starts a new machine with the file that a cluster's machines share.
func TestJoinKeepsTheNamesOfRouters(t *testing.T) {
	for join, isAccepted := range map[string]bool{"token": true, "": false} {
		c := Default()
		testkit.Check(t, tomlconf.Decode([]byte(`own-router = [{ name = "-r", edge = "/var/lib/i2pd" }]`), &c))
		c.Dir = t.TempDir()
		c.Join = join
		if err := c.checkNewNames(); (err == nil) != isAccepted {
			t.Errorf("check with join = %q: %v, want accepted = %v", join, err, isAccepted)
		}
	}
}
