package docs

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
)

// TestCopiedManualLinks fails if the manual links to a file that packaging/manual.sh does not list.
func TestCopiedManualLinks(t *testing.T) {
	dir := t.TempDir()
	mustSucceed(t, exec.Command("../../packaging/manual.sh", dir))
	checkLinks(t, dir)
}

func TestPackageLinks(t *testing.T) {
	switches.SkipUnlessLong(t)
	dist, root := t.TempDir(), t.TempDir()
	build := exec.Command("../../packaging/build.sh")
	build.Env = append(os.Environ(), "VERSION=1", "COMMIT=1", "SOURCE_DATE_EPOCH=1", "COMPRESSION=none", "DIST="+dist)
	mustSucceed(t, build)

	deb := testkit.Must(filepath.Glob(filepath.Join(dist, "*.deb")))[0]
	mustSucceed(t, exec.Command("dpkg-deb", "--extract", deb, root))
	checkLinks(t, filepath.Join(root, "usr/share/doc/onelease"))
}

func mustSucceed(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, out)
	}
}
