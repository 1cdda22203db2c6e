package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/cleanertest"
)

// TestCommandsOutlastCleaners runs simnet, and a router whose --dir is in the temporary directory.
func TestCommandsOutlastCleaners(t *testing.T) {
	switches.SkipUnlessSlow(t)
	t.Parallel()
	tmp := testkit.SocketDir(t)
	network := filepath.Join(t.TempDir(), "network.toml")
	run := func(args ...string) {
		cmd := program(t, args...)
		cmd.Env = append(cmd.Env, "TMPDIR="+tmp)
		startCommand(t, cmd)
	}
	awaitFile := func(path string) {
		testkit.Until(t, path+" exists", func() bool { return userfile.Exists(path) })
	}

	run("simnet", "--network", network)
	awaitFile(network)
	simnetDir := testkit.Must(filepath.Glob(filepath.Join(tmp, "onelease-simnet-*")))[0]
	seed := filepath.Join(simnetDir, "seeds/routerInfo-0.dat")
	run("router", "--dir", filepath.Join(tmp, "router"), "--network", network)
	access := filepath.Join(tmp, "router/router.access")
	awaitFile(access)
	awaitFile(filepath.Join(tmp, "router/crashes"))

	cleanertest.Clean(t, tmp)
	for _, path := range []string{seed, access} {
		if !userfile.Exists(path) {
			t.Errorf("the cleaner has deleted %s", path)
		}
	}

	testkit.Check(t, os.Rename(simnetDir, filepath.Join(tmp, "gone")))
	awaitFile(seed)
}
