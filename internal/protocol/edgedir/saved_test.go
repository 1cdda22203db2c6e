package edgedir

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/internal/testkit"
)

func TestMayBeReseeding(t *testing.T) {
	for known, want := range map[int]bool{0: true, minRouters - 1: true, minRouters: false, 200: false} {
		edge := Edge{Dir: t.TempDir()}
		for i := range known {
			dir := filepath.Join(edge.Dir, NetDB, fmt.Sprint("r", i%3))
			testkit.Check(t, os.MkdirAll(dir, 0o700))
			testkit.WriteFile(t, filepath.Join(dir, fmt.Sprint("routerInfo-", i, ".dat")), "", 0o600)
		}
		if got := edge.MayBeReseeding(); got != want {
			t.Errorf("with %d routers, MayBeReseeding = %v, want %v", known, got, want)
		}
	}
}
