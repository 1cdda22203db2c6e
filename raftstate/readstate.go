package raftstate

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/onelease/onelease/internal/userfile"
	"github.com/onelease/onelease/raftstate/ledger"
)

// ReadState returns the state that the log in a node's directory leads to, counting entries that may not
// be committed. It works on a copy, so it changes nothing, and needs no leader. If the node is running and
// writes meanwhile, the error may be ErrCorrupt. So it is if raft.db has been emptied.
func ReadState(dir string) (*ledger.State, error) {
	copied, err := os.MkdirTemp("", "onelease-state-")
	if err != nil {
		return nil, fmt.Errorf("%w: %w", userfile.ErrTempDir, err)
	}
	defer os.RemoveAll(copied)

	replica := newReplica(ledger.Version)
	err = copyDir(copied, dir)
	if err == nil {
		err = recoverFaults(dir, func() error { return replay(copied, replica) })
	}
	if err = errors.Join(err, replica.failure()); err != nil {
		return nil, wrapError(err, "read the state in %s", dir)
	}
	return replica.state.Load(), nil
}

// copyDir fails for a symbolic link, through which root could be made to write another file.
func copyDir(to, from string) error {
	root, err := os.OpenRoot(from)
	if err != nil {
		return err
	}
	defer root.Close()

	withoutLinks := struct{ fs.FS }{root.FS()}
	return os.CopyFS(to, withoutLinks)
}

// replay applies the snapshot and the log in dir to r. It leaves dir unusable.
func replay(dir string, r *replica) error {
	c := &Config{ID: "reader", Dir: dir}
	logger := hclog.NewNullLogger()
	hadFile := userfile.Exists(filepath.Join(dir, dbName))
	f, err := c.openFiles(logger)
	if err != nil {
		return err
	}
	defer f.close()

	if hadFile && f.isBlank() {
		return fmt.Errorf("%s is empty", dbName)
	}
	if exists, err := raft.HasExistingState(f.logs, f.stable, f.snapshots); err != nil || !exists {
		return err
	}
	addr, transport := raft.NewInmemTransport("")
	self := raftConfiguration([]Member{{ID: c.ID, Addr: string(addr), Voter: true}})
	return raft.RecoverCluster(c.raftConfig(logger), r, f.logs, f.stable, f.snapshots, transport, self)
}
