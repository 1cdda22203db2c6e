package plugin

import (
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onelease/onelease/internal/lib/confine"
	"github.com/onelease/onelease/internal/testkit"
)

func TestViewIsRenewedOnlyWhenNeeded(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name string) string { return testkit.WriteFile(t, filepath.Join(dir, name), "content ", 0o600) }
	key, nextKey := write("etc/key"), write("www/key")
	var hidden atomic.Pointer[[]string]
	hidden.Store(&[]string{key})
	r := start(t, Config{Path: program(t, "serial"), Hidden: func() []string { return *hidden.Load() }}, func(s *Supervisor) {
		s.timing.view = 10 * time.Millisecond
	})
	r.node.await(t, webPort).Close()
	pid := r.untilRunning()
	canRead := func(path string) bool { return r.get("/file?"+path) == "content ok" }

	later := write("etc/later")
	time.Sleep(20 * r.sup.timing.view)
	if !canRead(nextKey) || r.pid() != pid {
		t.Fatal("a new file that the plugin does not use has disturbed it")
	}
	for range 20 { // with Landlock, each response is an error
		canRead(later)
		time.Sleep(r.sup.timing.view)
	}
	if r.pid() != pid {
		t.Fatal("a response to a visitor has restarted the plugin")
	}
	if canRead(key) == confine.Supported() {
		t.Errorf("the key is readable = %v, with Landlock = %[1]v", confine.Supported())
	}

	hidden.Store(&[]string{key, nextKey})
	testkit.Until(t, "a new secret is hidden", func() bool { return r.get("/file?"+nextKey) == "ok" || !confine.Supported() })
	if restarts := r.sup.Stats().Restarts; restarts != 0 {
		t.Errorf("restarts = %d, want none that counts as a failure", restarts)
	}
}
