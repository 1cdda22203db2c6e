package machine_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onelease/onelease"
	"github.com/onelease/onelease/machine"
	"github.com/onelease/onelease/raftstate/ledger"
	"github.com/onelease/onelease/test/testkit"
)

// TestLinkedProgramNeedsItsState loses the state of a program without a cluster, and that of a first machine.
func TestLinkedProgramNeedsItsState(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "east", idleEdge(t))
	testkit.Check(t, testkit.Must(onelease.Start(p.site)).Close())

	state := filepath.Join(p.site.Dir, ledger.SoloFile)
	testkit.Check(t, os.Rename(state, state+".away"))
	node, err := onelease.Start(p.site)
	if err == nil {
		node.Close()
	}
	wantLostState(t, err, state)
	testkit.Check(t, os.Rename(state+".away", state))

	p.start()
	testkit.Check(t, p.Close())
	raft := filepath.Join(p.site.Dir, "raft")
	testkit.Check(t, os.RemoveAll(raft))
	m, err := machine.Start(p.site, p.options)
	if err == nil {
		m.Close()
	}
	wantLostState(t, err, raft)
}

func wantLostState(t *testing.T, err error, path string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), path) || !strings.Contains(err.Error(), "revoked clients and blocks") {
		t.Errorf("start without %s = %v, want an error that names it, and what would be lost", path, err)
	}
}
