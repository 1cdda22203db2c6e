package released_test

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease/balancer/controlplane"
	"github.com/onelease/onelease/balancer/solo"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/internal/memconn"
	"github.com/onelease/onelease/machine/clustermember"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/released/releases"
	"github.com/onelease/onelease/test/switches"
	"github.com/onelease/onelease/test/testkit"
	"github.com/onelease/onelease/test/testkit/goldenfiles"
)

// TestOpenedDirectoriesNeedTheirState opens each state of each release once, and then loses it.
func TestOpenedDirectoriesNeedTheirState(t *testing.T) {
	t.Parallel()
	switches.SkipUnlessLong(t)
	for _, release := range releases.All() {
		testOpenedDirectories(t, release.String())
	}
}

func testOpenedDirectories(t *testing.T, release string) {
	root := filepath.Dir(goldenfiles.Unpack(t, release))
	for _, file := range testkit.Files(root) {
		name, isRaft := strings.CutSuffix(filepath.ToSlash(file), "/raft/raft.db")
		open, state, want := openBalancer, "raft", raftstate.ErrNoState
		switch _, err := nodedir.Read(filepath.Join(root, name)); {
		case filepath.Base(file) == ledger.SoloFile:
			name, open, state, want = filepath.Dir(file), openSingle, ledger.SoloFile, ledger.ErrCorrupt
		case !isRaft || err != nil:
			continue
		}

		dir := copyOf(t, name)
		if err := errors.Join(clustermember.Inspect(dir), open(t, dir)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		testkit.Check(t, os.RemoveAll(filepath.Join(dir, state)))
		if err := open(t, dir); !errors.Is(err, want) || clustermember.Inspect(dir) == nil {
			t.Errorf("%s without its state: open = %v, Inspect = %v; want %v and a damage", name, err, clustermember.Inspect(dir), want)
		}
	}
}

func openSingle(_ *testing.T, dir string) error {
	store, err := solo.Open(dir)
	if err != nil {
		return err
	}
	return store.Close()
}

func openBalancer(t *testing.T, dir string) error {
	closed := memconn.Listen("closed")
	closed.Close()
	dial := func(ctx context.Context, _ string) (net.Conn, error) { return closed.Dial(ctx) }
	node, err := controlplane.Start(controlplane.Config{Dir: dir, Listener: memconn.Listen("b1:7660"), Dial: dial, Logger: quiet(t)})
	if err == nil {
		node.Kill()
	}
	return err
}
