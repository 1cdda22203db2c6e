package edgedir_test

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease/i2p/router/edgedir"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/edgetest"
)

// TestReadDuringRewrite checks that Read succeeds while i2pd rewrites router.info, so that a router
// can start at the same time as its i2pd.
func TestReadDuringRewrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := edgetest.WriteDir(t, nil)
		path := filepath.Join(dir, "router.info")
		content := testkit.Must(os.ReadFile(path))
		testkit.Check(t, os.Truncate(path, 0))
		time.AfterFunc(250*time.Millisecond, func() { _ = os.WriteFile(path, content, 0o640) }) // a write error makes Read fail
		if _, err := edgedir.Read(dir); err != nil {
			t.Errorf("Read while i2pd rewrites router.info: %v, want no error", err)
		}
	})
}
