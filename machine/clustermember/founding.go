package clustermember

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/onelease/onelease/assembly"
	"github.com/onelease/onelease/cluster/nodedir"
	"github.com/onelease/onelease/internal/atomicfile"
	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/raftstate"
	"github.com/onelease/onelease/raftstate/ledger"
)

// A new directory with existing keys is either a first start, or a reinstalled machine whose cluster still runs.
// That cluster would keep calling its port. The new cluster is therefore provisional while it builds its tunnels:
//
//	provisional --no other cluster calls--> confirmed: it may publish
//	            --another cluster calls---> discarded by Close

// provisionalName is a file in the staging directory. It lists the files of a provisional cluster, one on each line.
const provisionalName = "provisional"

func (m *Machine) provisionalFile() string {
	return filepath.Join(m.cfg.Dir, stagingName, provisionalName)
}

func (m *Machine) isProvisional() bool { return userfile.Exists(m.provisionalFile()) }

// mayBeReinstalled reports whether the directory has no site's state, although some site has keys.
func (c *Config) mayBeReinstalled() bool {
	hasState := func(s Site) bool { return userfile.Exists(filepath.Join(s.Dir, ledger.SoloFile)) }
	hasKeys := func(s Site) bool { return s.Keys != nil || userfile.Exists(filepath.Join(s.Dir, assembly.KeysFile)) }
	return slices.ContainsFunc(c.Sites, hasKeys) && !slices.ContainsFunc(c.Sites, hasState)
}

// stageProvisional is like stageConversion, for a cluster that ConfirmFounding has yet to confirm.
func (m *Machine) stageProvisional(ctx context.Context, staging string) error {
	if err := m.stageConversion(ctx, staging); err != nil {
		return err
	}
	names, err := stagedNames(staging)
	if err != nil {
		return err
	}
	return atomicfile.Replace(m.provisionalFile(), []byte(strings.Join(names, "\n")), 0o600)
}

// maxCallInterval returns the longest time between two calls of a cluster to a lost member. A leader calls about
// once in a heartbeat, and a candidate at least once in two. A further second covers the handshake.
func (c *Config) maxCallInterval() time.Duration {
	return 2*cmp.Or(c.Preset, raftstate.WAN()).Heartbeat + time.Second
}

// ConfirmFounding fails if this machine has just founded a cluster, although another one has a member at its
// address. It waits for that cluster's call only if there may be one. Until it has succeeded, the caller must start
// nothing that publishes a LeaseSet: no backend, and no frontend of an I2CP router.
func (m *Machine) ConfirmFounding(ctx context.Context) error {
	if !m.isProvisional() {
		return nil
	}

	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-m.port.balancer.called:
	case <-time.After(time.Until(m.startedAt.Add(m.cfg.maxCallInterval()))):
	}
	if caller, at := m.port.balancer.lastForeignCall(); !at.IsZero() {
		m.mustDiscard = true
		return m.secondClusterError(caller)
	}

	if err := atomicfile.Remove(m.provisionalFile()); err != nil {
		return err
	}
	return m.removeLeftovers()
}

func (m *Machine) secondClusterError(caller string) error {
	return userfile.Mistake(fmt.Errorf(`a running cluster has a member at %s, and is calling it from %s.
A second cluster would take its visitors, and lack its sites' privacy, blocks and data. Nothing was published.
To join it, run on one of its machines:
    onelease cluster remove %s --dir DIR
    onelease cluster invite --dir DIR > token
and start this machine with --join token.
To found a new cluster all the same, stop the machines of the old one, or give --cluster another port`,
		m.cfg.Address, caller, cmp.Or(m.cfg.Name, "NAME")))
}

// discardProvisional removes the files of a stopped, provisional cluster, so that the directory can join another.
// It undoes commit step by step, so a start after a crash finds a state that prepareDir knows.
func (m *Machine) discardProvisional() error {
	list, err := os.ReadFile(m.provisionalFile())
	if err != nil {
		return err
	}
	if err := os.RemoveAll(membersDir(m.cfg.Dir)); err != nil {
		return err
	}

	staging := filepath.Join(m.cfg.Dir, stagingName)
	for _, name := range slices.Backward(strings.Fields(string(list))) {
		err := atomicfile.Move(filepath.Join(m.cfg.Dir, name), filepath.Join(staging, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	// Without this file, the rest cannot be taken for a complete join.
	if err := atomicfile.Remove(filepath.Join(staging, nodedir.FileName)); err != nil {
		return err
	}
	return m.removeLeftovers()
}
