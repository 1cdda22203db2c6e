package edgedir

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/test/testkit"
)

func TestMayBeReseeding(t *testing.T) {
	for _, c := range []struct {
		config string
		known  int
		want   bool
	}{
		{"", 0, true},
		{"", 24, true},
		{"", 25, false},
		{"[reseed]\nthreshold = 100\n", 99, true},
		{"[reseed]\nthreshold = 100\n", 100, false},
		{"reseed.threshold = 0\n", 0, false},
	} {
		edge := Edge{Dir: t.TempDir()}
		edge.setConfig(c.config)
		for i := range c.known {
			dir := filepath.Join(edge.Dir, NetDB, fmt.Sprint("r", i%3))
			testkit.Check(t, os.MkdirAll(dir, 0o700))
			testkit.WriteFile(t, filepath.Join(dir, fmt.Sprint("routerInfo-", i, ".dat")), "", 0o600)
		}
		if got := edge.MayBeReseeding(); got != c.want {
			t.Errorf("with %d routers and the configuration %q, MayBeReseeding = %v, want %v", c.known, c.config, got, c.want)
		}
	}
}
