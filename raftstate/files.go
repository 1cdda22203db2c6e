package raftstate

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/onelease/onelease/raftstate/ledger"
)

// files holds raft's persistent state.
type files struct {
	logs      raft.LogStore
	stable    raft.StableStore
	snapshots raft.SnapshotStore
	close     func() error
}

const dbName = ledger.RaftFile

// lockTimeout is how long a restarted node waits for the previous process to release the directory.
const lockTimeout = time.Second

func (c *Config) openFiles(logger hclog.Logger) (*files, error) {
	if c.InMemory {
		store := raft.NewInmemStore()
		noopClose := func() error { return nil }
		return &files{store, store, raft.NewInmemSnapshotStore(), noopClose}, nil
	}
	path := filepath.Join(c.Dir, dbName)
	if _, err := os.Stat(path); c.MustExist && errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s is missing, so the node %w", path, ErrNoState)
	}
	f, err := c.openRaw(logger)
	if err != nil {
		return nil, err
	}
	err = recoverFaults(c.Dir, func() error { return checkHistory(f.logs, f.stable, f.snapshots, c.maxVersion()) })
	if err == nil && c.MustExist && f.isBlank() {
		err = fmt.Errorf("%s is empty, so the node %w", path, ErrNoState)
	}
	if err != nil {
		f.close()
		return nil, err
	}
	return f, nil
}

// isBlank reports whether no node has used the files. One that still waits to be added has stored its ID.
func (f *files) isBlank() bool {
	id, _ := f.stable.Get(keyNode) // an error or an empty result if there is none
	exists, err := raft.HasExistingState(f.logs, f.stable, f.snapshots)
	return len(id) == 0 && !exists && err == nil
}

// openRaw opens the files of a directory without checking them.
func (c *Config) openRaw(logger hclog.Logger) (*files, error) {
	if _, err := os.Stat(filepath.Join(c.Dir, ledger.SoloFile)); err == nil {
		return nil, fmt.Errorf("%s is the state of a standalone balancer (%s): use another directory: %w", c.Dir, ledger.SoloFile, ErrNotMember)
	}
	// Raft would make this directory readable for everyone.
	if err := os.MkdirAll(filepath.Join(c.Dir, snapshotDir), 0o700); err != nil {
		return nil, openError(c.Dir, err)
	}
	db, err := openDB(filepath.Join(c.Dir, dbName), c.noSync)
	if err != nil {
		return nil, err
	}
	snapshots, err := openSnapshots(c.Dir, logger)
	if err != nil {
		db.Close()
		return nil, err
	}
	return &files{db, db, snapshots, db.Close}, nil
}

func openDB(path string, noSync bool) (db *raftboltdb.BoltStore, err error) {
	err = recoverFaults(path, func() error {
		db, err = raftboltdb.New(raftboltdb.Options{
			Path:        path,
			NoSync:      noSync,
			BoltOptions: &bbolt.Options{Timeout: lockTimeout},
		})
		return err
	})
	return db, err
}

// recoverFaults runs f, which reads files, and returns an error for path if they are damaged: bbolt
// panics on damaged pages, and faults if the end of a file is missing.
func recoverFaults(path string, f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = openError(path, fmt.Errorf("a page is unreadable: %v", p))
		}
	}()
	if err := f(); err != nil {
		return openError(path, err)
	}
	return nil
}

func openError(path string, err error) error {
	var pathErr *fs.PathError
	switch {
	case errors.Is(err, bolterrors.ErrTimeout):
		return fmt.Errorf("open %s: %w; stop the program that has it open, or use another directory", path, ledger.ErrLocked)
	case errors.Is(err, ledger.ErrVersion):
		return fmt.Errorf("open %s: %w; upgrade this program, or raise its MaxVersion", path, err)
	case errors.As(err, &pathErr) && !errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("open state: %w; make %s writable for the user that runs this program, or use another directory", err, path)
	}
	return fmt.Errorf("open %s: %w: %w", path, ledger.ErrCorrupt, err)
}

// snapshotDir is raft's directory for snapshots.
const snapshotDir = "snapshots"

// retainedSnapshots is the number of snapshots that are kept: the newest, and the one before it in
// case the newest is damaged.
const retainedSnapshots = 2

// privateSnapshots creates snapshots that only their owner can read. Raft leaves that to the umask.
type privateSnapshots struct {
	raft.SnapshotStore
	dir string
}

func openSnapshots(dir string, logger hclog.Logger) (raft.SnapshotStore, error) {
	store, err := raft.NewFileSnapshotStoreWithLogger(dir, retainedSnapshots, logger)
	if err != nil {
		return nil, fmt.Errorf("state directory %s: %w; make it writable for the user that runs this program", dir, err)
	}
	return privateSnapshots{store, filepath.Join(dir, snapshotDir)}, nil
}

// Create creates a snapshot, and restricts the modes of its files. Other users cannot read them in
// between, since the parent directory is private.
func (p privateSnapshots) Create(version raft.SnapshotVersion, index, term uint64,
	cluster raft.Configuration, clusterIndex uint64, transport raft.Transport) (raft.SnapshotSink, error) {
	sink, err := p.SnapshotStore.Create(version, index, term, cluster, clusterIndex, transport)
	if err != nil {
		return nil, err
	}
	tmpDir := filepath.Join(p.dir, sink.ID()+".tmp")
	err = os.Chmod(tmpDir, 0o700)
	for _, file := range []string{"meta.json", "state.bin"} {
		err = errors.Join(err, os.Chmod(filepath.Join(tmpDir, file), 0o600))
	}
	if err != nil {
		sink.Cancel()
		return nil, fmt.Errorf("make snapshot private: %w", err)
	}
	return sink, nil
}

// checkHistory detects files that are damaged, missing or replaced. Raft uses the newest readable
// snapshot and the log after it. Without this check, raft would panic on a gap between the snapshot
// and the log, silently lose the entries that only an unreadable snapshot held, and reuse terms if
// raft.db was replaced by an older copy.
func checkHistory(logs raft.LogStore, stable raft.StableStore, snapshots raft.SnapshotStore, maxVersion uint32) error {
	newest, readable, err := findSnapshots(snapshots, maxVersion)
	if err != nil {
		return err
	}
	last, err := checkLog(logs, readable.Index, maxVersion)
	if err != nil {
		return err
	}
	if max(last, readable.Index) < newest.Index {
		return fmt.Errorf("snapshot %s is unreadable, and the log ends before it", newest.ID)
	}
	term, err := stable.GetUint64([]byte("CurrentTerm"))
	if err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return err
	}
	if term < newest.Term {
		return fmt.Errorf("raft.db has term %d, but snapshot %s has a later one", term, newest.ID)
	}
	return nil
}

// checkLog reads the whole log, as raft will, and returns its last index. Only entries in the
// snapshot may be missing.
func checkLog(db raft.LogStore, snapshotIndex uint64, maxVersion uint32) (last uint64, err error) {
	first, err := db.FirstIndex()
	if err != nil {
		return 0, err
	}
	last, err = db.LastIndex()
	if err != nil {
		return 0, err
	}
	for i := min(first, snapshotIndex+1); i <= last; i++ {
		err := checkEntry(db, i, maxVersion)
		if err != nil && !(i <= snapshotIndex && errors.Is(err, raft.ErrLogNotFound)) {
			return 0, fmt.Errorf("log entry %d: %w", i, err)
		}
	}
	return last, nil
}

// checkEntry checks that a log entry is readable. It also detects commands of a newer version, at
// which the node would stop later.
func checkEntry(db raft.LogStore, index uint64, maxVersion uint32) error {
	entry := new(raft.Log)
	if err := db.GetLog(index, entry); err != nil || entry.Type != raft.LogCommand {
		return err
	}
	cmd, err := ledger.DecodeCommand(entry.Data)
	if err != nil {
		return err
	}
	if err := ledger.Validate(cmd); err != nil {
		return err
	}
	return checkVersion(cmd.GetVersion(), maxVersion)
}

func checkVersion(version, maxVersion uint32) error {
	if version > maxVersion {
		return fmt.Errorf("version %d, but this node reads up to %d: %w", version, maxVersion, ledger.ErrVersion)
	}
	return nil
}

// findSnapshots returns the newest snapshot, and the newest readable one, which raft will use.
// Without snapshots both are zero.
func findSnapshots(snapshots raft.SnapshotStore, maxVersion uint32) (newest, readable *raft.SnapshotMeta, err error) {
	metas, err := snapshots.List()
	if err != nil || len(metas) == 0 {
		return &raft.SnapshotMeta{}, &raft.SnapshotMeta{}, err
	}
	var errs []error
	for _, meta := range metas {
		err := checkSnapshot(snapshots, meta.ID, maxVersion)
		if err == nil {
			return metas[0], meta, nil
		}
		if errors.Is(err, ledger.ErrVersion) {
			return nil, nil, fmt.Errorf("snapshot %s: %w", meta.ID, err) // falling back to an older snapshot would be wrong
		}
		errs = append(errs, fmt.Errorf("snapshot %s: %w", meta.ID, err))
	}
	return nil, nil, errors.Join(errs...)
}

func checkSnapshot(snapshots raft.SnapshotStore, id string, maxVersion uint32) error {
	_, content, err := snapshots.Open(id)
	if err != nil {
		return err
	}
	defer content.Close()
	s, err := ledger.Read(content)
	if err != nil {
		return err
	}
	return checkVersion(s.Version, maxVersion)
}
