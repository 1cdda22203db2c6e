package i2pd

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestEmptyRouterInfoEndsInAnError uses a router that never writes its router.info.
func TestEmptyRouterInfoEndsInAnError(t *testing.T) {
	i2cp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer i2cp.Close()
	dir := t.TempDir()
	r := &Router{Process: NewProcess("router", filepath.Join(dir, "out")), release: release{path: "true"}, dir: dir, i2cp: i2cp.Addr().(*net.TCPAddr).Port}
	if err := os.WriteFile(r.infoPath(), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	const want = "empty router.info in 3 runs"
	if err := r.makeIdentity(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("makeIdentity = %v, want an error with %q", err, want)
	}
}
